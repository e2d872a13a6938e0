"""Declare the agent's program."""

from meshkit.clusters.concurrent_calls import Once
from meshkit.clusters.programs.pod_program import HTTP2_LIBRARIES, RUNTIME, Program
from meshkit.probes.control import agent_names

UNUSED_DNS = (
    "dns/*async*",
    "dns/_ddr.py",
    "dns/_trio_backend.py",
    "dns/btree*",
    "dns/dnssec.py",
    "dns/dnssecalgs/*",
    "dns/e164.py",
    "dns/nameserver.py",
    "dns/query.py",
    "dns/quic/*",
    "dns/resolver.py",
    "dns/transaction.py",
    "dns/versioned.py",
    "dns/win32util.py",
    "dns/xfr.py",
    "dns/zone.py",
    "dns/zonefile.py",
)
"""dnspython's clients, zones and signatures. The agent only creates and parses messages."""

AGENT = Program(
    name="agent",
    module="meshkit.probes.pod.agent_commands",
    files=(
        RUNTIME,
        "meshkit/__init__.py",
        "meshkit/base/errors.py",
        "meshkit/base/kubernetes.py",
        "meshkit/base/files/formats.py",
        "meshkit/base/model/thresholds.py",
        "meshkit/base/process/file_limit.py",
        "meshkit/base/redaction.py",
        "meshkit/base/secret_patterns.py",
        "meshkit/probes/*.py",
        "meshkit/probes/pod/*.py",
        "meshkit/probes/pod/outages/*.py",
        "meshkit/probes/outages/*.py",
        "meshkit/probes/mechanisms/*.py",
        "meshkit/probes/evaluation/*.py",
        "meshkit/probes/transport/*.py",
        "meshkit/probes/nodes/*.py",
        "meshkit/base/protocols/*.py",
    ),
    libraries=(*HTTP2_LIBRARIES, "dns/*"),
    excluded=UNUSED_DNS,
)


@Once
def get_archive_name() -> str:
    """Return the name of the ConfigMap with the agent's program from this version of meshkit."""
    return agent_names.agent_archive(AGENT.digest)
