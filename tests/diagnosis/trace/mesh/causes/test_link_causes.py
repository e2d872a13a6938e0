"""Test that a trace tells a NAT without free ports from a cut link, a firewall and a dead load balancer."""

import pytest

from fakes import changes
from fakes import evidence as seen
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement

EXHAUSTED = "nat_ports_exhausted"
UNANSWERED = changes.measurements(FORWARD=seen.TIMEOUT)


def find_cause(change=UNANSWERED, **source):
    return diagnose(seen.with_source(change(seen.healthy()), **source)).cause


@pytest.mark.parametrize(
    ("platform", "used_ports", "words"),
    [
        ("gke", 30, "gcloud compute routers nats"),
        ("aks", 900, "az aks update"),
        ("eks", 50_000, "aws ec2"),
        ("", 60, "NAT"),
    ],
)
def test_fix_belongs_to_the_cloud_of_the_source(platform, used_ports, words):
    cause = find_cause(platform=platform, used_ports=used_ports)
    assert cause.code == EXHAUSTED
    assert words in cause.fix


@pytest.mark.parametrize(
    ("platform", "used_ports", "names_nat"), [("gke", 8, True), ("aks", 60, True), ("eks", 900, False)]
)
def test_few_connections_suggest_a_firewall(platform, used_ports, names_nat):
    cause = find_cause(platform=platform, used_ports=used_ports)
    assert cause.code == "gateway_port_blocked"
    assert ("NAT" in cause.text) == names_nat


@pytest.mark.parametrize(("opening", "code"), [(0, EXHAUSTED), (55, "gateway_port_blocked")])
def test_counters_of_open_connections_replace_unreadable_sockets(opening, code):
    cluster = "cluster.aks.internal.domain.consul"
    totals = {f"{cluster}.upstream_cx_active": 60, f"{cluster}.upstream_rq_pending_active": opening}
    assert find_cause(lambda e: seen.with_proxy(UNANSWERED(e), "source gateway", totals=totals)).code == code


def test_only_the_node_of_the_gateway_can_lack_ports():
    assert find_cause(changes.measurements(END_TO_END=Measurement("timeout_tls")), used_ports=60).code == EXHAUSTED


def test_cut_link_breaks_open_connections_too():
    def cut(evidence):
        return seen.with_views(changes.cut(source=False, destination=False)(evidence), {"peers": None}, {})

    assert find_cause(cut, used_ports=60).code == "link_cut"


def test_dead_target_of_load_balancer_is_no_lack_of_ports():
    half = changes.measurements(FORWARD=Measurement("timeout_connect", sent=16, failed=8))
    assert find_cause(half, used_ports=60).code == "gateway_partly_reachable"


def test_internal_gateway_needs_no_nat():
    cause = find_cause(lambda e: seen.with_destination(UNANSWERED(e), is_gateway_internal=True), used_ports=60)
    assert cause.code == "gateway_port_blocked"
