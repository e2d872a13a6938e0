"""Test evidence that the lab can't produce, above all evidence that must not lead to a cause."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from meshkit.diagnosis.trace.common.container_readings import Sockets, parse_sockets
from meshkit.diagnosis.trace.engine.cause import render_page
from meshkit.diagnosis.trace.engine.hops import PLAIN_HOPS
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_exit
from meshkit.diagnosis.trace.plain.path_record import Exit, Inside, Variation
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg, PolicyCheck
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
    CLOSED,
    INVALID_HTTP,
    NO_ROUTE,
    NXDOMAIN,
    REFUSED,
    RESET,
    TIMEOUT,
    Attempt,
    Lookup,
)
from meshkit.diagnosis.trace.plain.service_meshes import choose_user

POD = {
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"nodeName": "node", "containers": [{"name": "main"}]},
    "status": {"podIP": "10.0.0.1"},
}
SIDECAR = {"name": "istio-proxy", "restartPolicy": "Always", "securityContext": {"runAsGroup": 65_532}}
MESHED = POD | {"spec": POD["spec"] | {"initContainers": [SIDECAR], "securityContext": {"runAsUser": 1337}}}
ENDPOINT = Endpoint("10.0.0.2", 80, pod=POD)
BACKEND = Backend("eks", "shop", "api", "pod address", 80, endpoints=[ENDPOINT], pods=[POD])
DENIED = Leg(BACKEND, ingress=PolicyCheck("denied", "no rule", denied=frozenset({ENDPOINT.address})))
GOOD, DROPPED = Attempt(ENDPOINT.address, "body", status=200), Attempt(ENDPOINT.address, error=TIMEOUT)
DEAF = {ENDPOINT: Inside(after=Sockets(frozenset(), frozenset(), {}))}


def judge(*attempts, **fields):
    evidence = PlainEvidence("path", "eks", POD, Target("api", 80), addresses=[ENDPOINT.address], first=Leg(BACKEND))
    return diagnose(replace(evidence, attempts=list(attempts), **fields))


def test_policy_that_is_not_enforced_is_only_noted():
    found = judge(GOOD, first=DENIED)
    assert (found.verdict, [each.code for each in found.other_findings]) == ("healthy", ["policy_not_enforced"])
    assert judge(replace(GOOD, status=500), first=DENIED).cause.code == "response_error"
    assert judge(replace(DROPPED, error=REFUSED), first=DENIED, inside=DEAF).cause.code == "destination_not_listening"


def test_missing_listener_does_not_explain_timeouts():
    assert judge(DROPPED, inside=DEAF).cause is None


def test_warning_does_not_explain_random_timeouts():
    found = judge(GOOD, DROPPED, GOOD, lookups=[Lookup([ENDPOINT.address], took_s=0.9)])
    assert (found.verdict, found.first_broken, found.cause) == ("degraded", "network", None)
    assert "conntrack" in found.candidates[0]


@pytest.mark.parametrize(("cidr", "code"), [("20.0.0.0/8", None), ("10.0.0.0/8", "source_range_excludes")])
def test_public_source_range_is_only_candidate_behind_nat(cidr, code):
    service = {"metadata": POD["metadata"], "spec": {"loadBalancerSourceRanges": [cidr]}}
    leg = Leg(replace(BACKEND, context="aks", entrance="load balancer", service=service))
    other = {Variation.OTHER_PORT: [GOOD]}
    found = judge(DROPPED, first=leg, addresses=["20.0.0.1"], node_addresses=["10.1.0.1"], variations=other)
    assert (found.first_broken, found.cause and found.cause.code) == ("load balancer", code)


def test_stand_in_without_sidecar_is_not_blamed_for_mtls():
    found = judge(Attempt("", "response", RESET), pod=MESHED, via="stand-in", strict_mtls="PeerAuthentication a/b")
    assert (found.verdict, found.cause) == ("unknown", None)
    assert "sidecar" in found.candidates[0]


def test_container_avoids_ids_that_bypass_sidecar():
    assert choose_user(MESHED) == 65_531


def test_pages_have_no_placeholders():
    assert [cause.code for cause in PLAIN_CAUSES if re.search(r"[{}]", render_page(cause, PLAIN_HOPS))] == []


def test_status_of_only_some_requests_degrades_unless_it_is_rate_limit():
    missing, limited = ([replace(GOOD, status=status)] * 3 for status in (404, 429))
    assert judge(GOOD, *missing).cause.code == "request_rejected"
    assert judge(*missing).verdict == judge(GOOD, *limited).verdict == "healthy"


def test_failing_pod_of_headless_service_is_not_blamed_on_dns():
    bad = [replace(GOOD, address="10.0.0.3", status=500)] * 3
    direct = {ENDPOINT: [GOOD] * 3, Endpoint("10.0.0.3", 80): bad}
    assert judge(GOOD, *bad, direct=direct, lookups=[Lookup([GOOD.address])]).cause.code == "endpoint_failing"


def test_headless_service_needs_target_port():
    backend = replace(BACKEND, service={"spec": {"clusterIP": "None"}}, service_port={"targetPort": 8080})
    inside = {ENDPOINT: Inside(after=Sockets(frozenset({("::", 8080)}), frozenset(), {}))}
    assert "connect to port 8080" in judge(replace(DROPPED, error=REFUSED), first=Leg(backend), inside=inside).cause.fix


def test_alias_of_address_needs_endpoint_slice():
    backend = replace(BACKEND, service={"spec": {"externalName": "10.1.1.1"}})
    assert "EndpointSlice" in judge(first=Leg(backend), lookups=[Lookup(error=NXDOMAIN, names=["api"])]).cause.fix


def test_dns_options_do_not_explain_silent_node_cache():
    pod = POD | {"spec": POD["spec"] | {"dnsPolicy": "ClusterFirst", "dnsConfig": {"options": [{"name": "ndots"}]}}}
    found = judge(pod=pod, lookups=[Lookup(error=TIMEOUT, names=["api"])], cluster_lookup=Lookup([GOOD.address]))
    assert (found.first_broken, found.cause) == ("dns", None)


@pytest.mark.parametrize(("host", "text"), [("web.api", "the subdomain api"), ("gone.api", "selects no pod")])
def test_missing_name_of_pod_is_explained(host, text):
    parent = replace(BACKEND, service={"spec": {"clusterIP": "None"}})
    found = judge(target=Target(host, 80), first=Leg(), parent=parent, lookups=[Lookup(error=NXDOMAIN, names=[host])])
    assert (found.cause.code, found.other_findings) == ("dns_pod_record_missing", ())
    assert text in found.cause.text


def test_stateful_set_with_other_service_name_is_named():
    metadata = POD["metadata"] | {"ownerReferences": [{"kind": "StatefulSet", "name": "db"}]}
    pod = {**POD, "metadata": metadata, "spec": POD["spec"] | {"hostname": "web", "subdomain": "db"}}
    parent = replace(BACKEND, service={"spec": {"clusterIP": "None"}}, pods=[pod])
    lookups = [Lookup(error=NXDOMAIN, names=["web.api"])]
    found = judge(target=Target("web.api", 80), first=Leg(), parent=parent, lookups=lookups)
    assert found.cause.text == "StatefulSet db has the serviceName db, not api"


def test_request_that_never_arrived_is_not_blamed_on_slow_application():
    found = judge(Attempt("", "response", TIMEOUT, unacknowledged=1), inside={ENDPOINT: Inside(error=TIMEOUT)})
    assert (found.first_broken, found.cause) == ("network", None)


@pytest.mark.parametrize(("error", "code"), [(INVALID_HTTP, "response_invalid"), (CLOSED, "response_aborted")])
@pytest.mark.parametrize(("working", "verdict"), [(0, "broken"), (4, "degraded")])
def test_broken_response_with_status_200_is_blamed_on_application(error, code, working, verdict):
    broken = replace(GOOD, error=error, protocol="http", is_answer=True)
    found = judge(*[GOOD] * working, *[broken] * 4)
    assert (found.verdict, found.first_broken, found.cause.code) == (verdict, "application", code)


@pytest.mark.parametrize(("labels", "code"), [({}, None), ({"meshkit.dev/proxy": "true"}, "response_aborted")])
def test_reset_comes_from_the_pod_only_if_that_is_the_proxy_of_an_exposure(labels, code):
    pod = POD | {"metadata": POD["metadata"] | {"labels": labels}}
    found = judge(*[Attempt(ENDPOINT.address, "response", RESET)] * 4, first=Leg(replace(BACKEND, pods=[pod])))
    assert (found.cause and found.cause.code) == code


def test_slow_tls_handshake_degrades():
    assert judge(*[replace(GOOD, connect_s=0.1, tls_s=2, response_s=0.1)] * 3).cause.code == "response_slow"
    assert judge(*[replace(GOOD, connect_s=0.39, tls_s=1.1, response_s=0.5)] * 3).verdict == "healthy"


@pytest.mark.parametrize(("resets", "hop"), [(0, "network"), (4, "destination pod")])
@pytest.mark.parametrize("working", [0, 8])
def test_resets_of_listening_pod_select_hop(resets, hop, working):
    table = f"local_address\n0: {'0' * 32}:0050 {'0' * 32}:0000 0A \nTcp: MaxConn OutRsts\nTcp: -1 "
    inside = {ENDPOINT: Inside(parse_sockets(f"{table}0"), parse_sockets(f"{table}{resets}"))}
    found = judge(*[GOOD] * working, *[replace(DROPPED, error=REFUSED)] * 4, inside=inside)
    assert (found.first_broken, found.cause) == (hop, None)


@pytest.mark.parametrize(
    ("kind", "started", "text"),
    [("initContainer", True, "not finished"), ("container", False, "startup probe"), ("container", True, "readiness")],
)
def test_running_container_has_reason_for_being_unready(kind, started, text):
    status = {"name": "main", "started": started, "state": {"running": {}}}
    pod = POD | {"spec": {"containers": [], f"{kind}s": [{"name": "main"}]}, "status": {f"{kind}Statuses": [status]}}
    backend = replace(BACKEND, service={"spec": {"selector": {"a": "b"}}}, endpoints=[], pods=[pod])
    assert text in judge(DROPPED, first=Leg(backend)).cause.text


@pytest.mark.parametrize(("received", "hop"), [(2896, "application"), (2440, "network")])
def test_body_that_stalls_at_same_byte_in_small_packets_points_to_application(received, hop):
    stalled = Attempt("", "body", TIMEOUT, 200, received=2896)
    small = {Variation.SMALL_PACKETS: [replace(stalled, received=received)]}
    found = judge(stalled, variations=small, inside={ENDPOINT: Inside(statuses={200})})
    assert (found.first_broken, found.cause) == (hop, None)


def test_dead_first_name_server_is_not_blamed_on_dns_pods():
    lookup = Lookup([GOOD.address], servers=["10.9.9.9", "10.1.0.10"], silent=["10.9.9.9"], took_s=1.1)
    found = judge(GOOD, lookups=[lookup] * 3)
    assert "first name server 10.9.9.9" in found.cause.fix
    assert found.other_findings == ()


@pytest.mark.parametrize(("last", "code"), [("*", "port_filtered"), (ENDPOINT.address, None)])
def test_port_that_load_balancer_forwards_is_not_filtered(last, code):
    leg = Leg(replace(BACKEND, context="aks", entrance="load balancer", service={"metadata": {}}))
    found = judge(DROPPED, first=leg, routers=["10.0.0.254", last], variations={Variation.OTHER_PORT: [GOOD]})
    assert (found.cause and found.cause.code) == code


def test_pod_without_route_to_name_server_is_not_blamed_on_firewall():
    found = judge(lookups=[Lookup(error=NO_ROUTE, names=["api"], servers=["10.1.0.10"])])
    assert (found.first_broken, found.cause.code) == ("dns", "no_route")


def test_route_is_missing_inside_cluster_only_if_pods_are_unreachable_too():
    failed, leg = replace(DROPPED, error=NO_ROUTE), Leg(replace(BACKEND, entrance="cluster IP"))
    assert judge(failed, first=leg, direct={ENDPOINT: [failed, DROPPED]}).cause.code == "no_route"
    assert judge(failed, first=leg, direct={ENDPOINT: [GOOD]}).cause.code == "service_not_forwarded"


@pytest.mark.parametrize(("error", "code"), [(NXDOMAIN, "dns_name_unknown"), ("SERVFAIL", "dns_server_error")])
def test_service_without_record_is_not_blamed_on_upstream_server(error, code):
    lookups = [Lookup(error="SERVFAIL", names=["api"])]
    assert judge(lookups=lookups, cluster_lookup=Lookup(error=error), is_cluster_name=True).cause.code == code


def test_reset_by_destination_pod_points_to_application():
    before, after = (Sockets(frozenset(), frozenset(), {"OutRsts": count}) for count in (0, 4))
    resets = [Attempt("", "response", RESET)] * 4
    assert judge(*resets, inside={ENDPOINT: Inside(before, after, {200})}).first_broken == "application"
    assert judge(*resets, inside={ENDPOINT: Inside(before, before, {200})}).first_broken == "network"


def test_exit_of_application_explains_missing_listener():
    exited = {"web": Exit("main", 137, "OOMKilled")}
    found = judge(replace(DROPPED, error=REFUSED), inside=DEAF, exited=exited)
    assert found.cause.code == "destination_terminated"
    assert "memory limit" in found.cause.fix
    assert judge(replace(GOOD, status=500), exited=exited).cause.code == "response_error"


def test_only_new_exit_of_serving_container_counts():
    def create_pod(name, state):
        ended = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
        return POD | {"status": {"containerStatuses": [{"name": name, state: ended}]}}

    assert str(find_exit(POD, create_pod("main", "state"), 80)) == "container main exited with code 137 (OOMKilled)"
    assert not find_exit(create_pod("main", "state"), create_pod("main", "lastState"), 80)
    assert not find_exit(POD, create_pod("logs", "state"), 80)


@pytest.mark.parametrize(("failed", "verdict"), [(1, "degraded"), (30, "broken")])
def test_single_success_does_not_make_a_path_work(failed, verdict):
    assert judge(GOOD, *[replace(GOOD, status=500)] * failed).verdict == verdict


@pytest.mark.parametrize(("results", "verdict"), [([GOOD], "passes"), ([], "unknown"), ([GOOD, DROPPED], "unknown")])
def test_pods_pass_only_if_each_endpoint_does(results, verdict):
    other = replace(ENDPOINT, address="10.0.0.3")
    direct = {other: [replace(each, address=other.address) for each in results]} if results else {}
    found = judge(GOOD, first=Leg(replace(BACKEND, endpoints=[ENDPOINT, other])), direct=direct)
    assert {each.hop: each.verdict for each in found.hops}["destination pod"] == verdict
    assert bool(found.limit) == (verdict == "unknown")
