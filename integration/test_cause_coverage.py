"""Check that a test on real clusters provokes each cause of a trace. This needs no clusters, so CI always runs it."""

import re
from pathlib import Path

from partial.test_causes import FAULTS as PARTIAL_FAULTS
from plain.server_cases import CASES as SERVER_CASES
from plain.test_paths import CASES as PATH_CASES
from verdict.breaking.caller_faults import CALLER_FAULTS
from verdict.breaking.outages import OUTAGES
from verdict.breaking.threats import THREATS

from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES

FOLDER = Path(__file__).parent
NOT_IN_LAB = {
    "application_connections_failing": "by chance, the same fault can appear as application_refuses",
    "exposure_oom_kill": "the lab doesn't enforce memory limits",
    "proxies_certificate_expired": "Consul's shortest lifetime of a certificate is an hour",
    "proxies_cannot_renew": "integration/unattended/test_lost_primary.py stops the primary",
    "export_conflict": "it needs ServiceExports, and tests/cli/test_hidden_faults.py runs their controller",
    "proxies_handshakes_failing": "it needs several gateways",
    "proxies_connection_closed": "it needs a gateway at its limit, because a proxy names its own",
    "gateway_lacks_route": "a race within Consul causes it",
    "junction_not_ready": "tests/cli/test_site.py stops the junction",
    "site_lacks_offer": "tests/cli/test_site.py lets the junction report it",
    "site_cannot_listen": "tests/cli/test_site.py lets the junction report it",
}
SINGLE_TESTS = {
    "verdict/test_outages.py": {"members_outdated", "caller_not_exposed", "traffic_elsewhere"},
    "verdict/test_traces.py": {"exposure_slow", "jwt_rejected", "path_continues"},
    "verdict/test_hidden_faults.py": {"application_pod_avoided", "exposure_namespace_deleted", "proxies_relay_silent"},
    "verdict/test_named_causes.py": {"application_pod_differs"},
    "nodes/test_host_network.py": {"caller_node_denied"},
    "sites/test_guide.py": {"site_application_refuses", "site_offline", "site_denied"},
}
"""The causes of exposures that have a test of their own instead of a row in a table of faults, by file."""


def list_quoted_words(file):
    return set(re.findall(r'(\w+)"', file.read_text()))


def test_each_cause_of_an_exposure_has_a_breakage():
    breakages = [*OUTAGES.values(), *THREATS.values(), *CALLER_FAULTS.values()]
    tested = {code for each in breakages for code in (each.code, each.traced)} | PARTIAL_FAULTS.keys()
    for file, codes in SINGLE_TESTS.items():
        tested |= codes & list_quoted_words(FOLDER / file)
    assert {cause.code for cause in EXPOSURE_CAUSES} - tested == NOT_IN_LAB.keys()


def test_each_cause_without_a_mesh_has_a_case():
    tested = {name.split()[0] for hops in PATH_CASES.values() for cases in hops.values() for name in cases}
    tested |= {case.code for case in SERVER_CASES.values()}
    files = {*FOLDER.glob("plain/test_*.py"), FOLDER / "nodes/test_trace.py"} - {FOLDER / "plain/test_paths.py"}
    for file in files:
        tested |= list_quoted_words(file)
    assert {cause.code for cause in PLAIN_CAUSES} - tested == {"policy_not_enforced"}
