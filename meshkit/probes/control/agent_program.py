"""Declare the agent's program."""

from meshkit.pods.libraries import HTTP2
from meshkit.pods.program import INSIDE, Program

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
    module="meshkit.probes.agent.main",
    files=(
        INSIDE,
        "meshkit/__init__.py",
        "meshkit/errors.py",
        "meshkit/kubernetes.py",
        "meshkit/compatibility/*.py",
        "meshkit/files/formats.py",
        "meshkit/runtime/file_limit.py",
        "meshkit/redaction/*.py",
        "meshkit/probes/*.py",
        "meshkit/probes/agent/*.py",
        "meshkit/probes/agent/outages/*.py",
        "meshkit/probes/outages/*.py",
        "meshkit/probes/mechanisms/*.py",
        "meshkit/probes/nodes/*.py",
        "meshkit/protocols/*.py",
    ),
    libraries=(*HTTP2, "dns/*"),
    excluded=("meshkit/compatibility/command_line.py", *UNUSED_DNS),
)
