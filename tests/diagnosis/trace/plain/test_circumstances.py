"""Test the causes that come from around a path, and the evidence that must not lead to them."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from fakes.plain_evidence import BACKEND, DROPPED, ENDPOINTS, GOOD, NOW, POD, SERVICE, create, create_pod
from meshkit.base.protocols.mongodb import PRIMARY
from meshkit.base.protocols.urls import MongoOptions
from meshkit.diagnosis.trace.common.pod_history import PathRestart, list_restarts
from meshkit.diagnosis.trace.plain.collect.dns_readings import find_forward
from meshkit.diagnosis.trace.plain.collect.proxy_log import parse_idle_limit
from meshkit.diagnosis.trace.plain.path_record import Forwarding, Origin, ReplicaSet, Upstream
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_path import Endpoint, Leg, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import NXDOMAIN, TIMEOUT, Lookup
from meshkit.report.trace_output import describe_verdict

COREFILE = """\
.:53 {
    health { lameduck 5s }
    kubernetes cluster.local in-addr.arpa {
        pods insecure
    }
    forward . /etc/resolv.conf
}
# old.example { forward . 10.0.0.9 }
corp.example:53 lab.example {
    hosts {
        10.0.0.7 own.corp.example
    }
    forward . 10.0.0.1 10.0.0.2:5353 tls://10.0.0.3 {
        except public.corp.example
    }
}
"""
RESOLVED = Lookup(["10.1.0.1"], names=["api"])
UNKNOWN = Lookup(error=NXDOMAIN, names=["api"])


def get_outcome(*attempts, **fields):
    found = diagnose(create(*attempts, **fields))
    return f"{found.verdict} {found.cause.code if found.cause else ''}".strip()


@pytest.mark.parametrize(
    ("hop", "reason", "minutes", "outcome"),
    [
        ("destination pod", "OOMKilled", 50, "degraded container_restarted"),
        ("destination pod", "OOMKilled", 70, "healthy"),
        ("dns", "Error", 5, "degraded container_restarted"),
        ("dns", "Error", 20, "healthy"),
        ("dns", "Unknown", 5, "healthy"),
        ("source pod", "Error", 5, "healthy"),
    ],
)
def test_only_recent_restart_of_server_degrades(hop, reason, minutes, outcome):
    ended = {"exitCode": 137, "reason": reason, "finishedAt": (NOW - timedelta(minutes=minutes)).isoformat()}
    pod = POD | {"status": {"containerStatuses": [{"name": "main", "lastState": {"terminated": ended}}]}}
    restarts = [PathRestart(each, hop, "aks", "aks") for each in list_restarts(pod, NOW)]
    assert get_outcome(GOOD, restarts=restarts) == outcome
    assert get_outcome(DROPPED, restarts=restarts) == "unknown"


@pytest.mark.parametrize(("state", "needs_previous"), [("running", True), ("waiting", False), ("terminated", False)])
def test_only_log_of_running_container_needs_previous(state, needs_previous):
    ended = {"exitCode": 1, "finishedAt": NOW.isoformat()}
    status = {"name": "main", "state": {state: ended}, "lastState": {"terminated": ended}}
    (restart,) = list_restarts(POD | {"status": {"containerStatuses": [status]}}, NOW)
    assert ("--previous" in restart.create_log_command("aks")) == needs_previous


def test_no_error_status_is_plainly_healthy():
    for status in range(400, 600):
        assert describe_verdict(diagnose(create(replace(GOOD, status=status)))) != "healthy"
    assert get_outcome(replace(GOOD, status=404), target=Target("api", 80, "http")) == "degraded request_rejected"


def test_stall_of_source_is_no_slow_response():
    assert get_outcome(*[replace(GOOD, response_s=2, stalled_s=1.5)] * 3) == "healthy"


def test_one_lost_packet_does_not_hide_slow_responses():
    slow = replace(GOOD, response_s=2)
    assert get_outcome(slow, slow, replace(slow, syn_retransmits=1)) == "degraded response_slow"


@pytest.mark.parametrize(("is_lost", "outcome"), [(True, "degraded dns_unreliable"), (False, "healthy")])
def test_single_retry_counts_only_if_query_was_lost(is_lost, outcome):
    retried = replace(RESOLVED, silent=["10.1.0.10"], has_lost_query=is_lost)
    assert get_outcome(GOOD, lookups=[RESOLVED, retried]) == outcome


@pytest.mark.parametrize(
    ("name", "servers"),
    [
        ("db.corp.example", [("10.0.0.1", 53), ("10.0.0.2", 5353)]),
        ("db.notcorp.example", []),
        ("db.old.example", []),
        ("own.corp.example", None),
        ("www.public.corp.example", None),
        ("web.shop.svc.cluster.local", None),
    ],
)
def test_longest_zone_decides_about_forwarding(name, servers):
    found = find_forward({"coredns": COREFILE}, name)
    assert (found and found.servers) == servers


@pytest.mark.parametrize(
    ("own", "first", "second", "outcome"),
    [
        (RESOLVED, RESOLVED, UNKNOWN, "degraded dns_upstream_failing"),
        (UNKNOWN, RESOLVED, UNKNOWN, "broken dns_upstream_failing"),
        (UNKNOWN, UNKNOWN, Lookup(error=TIMEOUT), "broken dns_name_unknown"),
        (RESOLVED, RESOLVED, Lookup(error=TIMEOUT), "healthy"),
        (RESOLVED, RESOLVED, Lookup(["10.1.0.2"]), "healthy"),
    ],
)
def test_upstream_server_is_blamed_only_for_its_effects(own, first, second, outcome):
    forwarding = Forwarding("api", "coredns", answers={"10.0.0.1": [first], "10.0.0.2": [second]})
    attempts = [] if own.error else [GOOD]
    assert get_outcome(*attempts, lookups=[own], forwarding=forwarding, first=Leg()) == outcome


@pytest.mark.parametrize(
    ("block", "limit_s"),
    [("keepalive 8;", 60), ("balancer_by_lua_block { a() } keepalive 8; keepalive_timeout 2m;", 120), ("server a;", 0)],
)
def test_idle_limit_comes_from_upstream_block(block, limit_s):
    assert parse_idle_limit(f"http {{ keepalive_timeout 75s; upstream app {{ {block} }} }}") == limit_s


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        ("upstream prematurely closed connection while reading response header", "degraded proxy_logged_errors"),
        ("connect() failed (111: Connection refused) while connecting to upstream", "healthy"),
    ],
)
def test_logged_error_degrades_only_if_it_may_last(error, outcome):
    upstream = Upstream("10.0.0.9", 80, idle_limit_s=65, proxy_idle_limit_s=60)
    assert get_outcome(GOOD, proxy_errors=[error], upstream=upstream) == outcome


def test_failing_endpoints_are_named_with_what_they_share():
    def create_endpoint(number, revision):
        pod = create_pod(f"api-{number}", **{"pod-template-hash": revision})
        return Endpoint(f"10.0.0.{number}", 80, node=f"aks-{number % 2}", pod=pod)

    direct = {create_endpoint(number, "new"): [DROPPED] * 3 for number in (1, 2)}
    found = diagnose(create(GOOD, DROPPED, direct=direct | {create_endpoint(3, "old"): [GOOD] * 3}))
    assert "pod api-1, pod api-2, all endpoints of revision new;" in found.differences[0]
    assert found.cause.fix.startswith("replace revision new")


@pytest.mark.parametrize(("failures", "is_named"), [(3, False), (10, True)])
def test_unreliable_endpoint_is_named_only_beyond_chance(failures, is_named):
    direct = {ENDPOINTS[0]: [GOOD] * 40, ENDPOINTS[1]: [DROPPED] * failures + [GOOD] * (40 - failures)}
    assert bool(diagnose(create(GOOD, DROPPED, direct=direct)).differences) == is_named


@pytest.mark.parametrize(("result", "outcome"), [(DROPPED, "broken blocked_between_nodes"), (GOOD, "unknown")])
def test_firewall_behind_ingress_needs_failure_from_controllers_node(result, outcome):
    route = Route("aks", "Ingress", SERVICE, "routes", backend=BACKEND)
    origins = {Origin("destination node", ""): [GOOD], Origin("proxy node", ""): [result]}
    assert get_outcome(replace(GOOD, status=504), route=route, second=Leg(BACKEND), origins=origins) == outcome


@pytest.mark.parametrize(
    ("options", "role", "verdict"),
    [
        (MongoOptions(replica_set="shop"), PRIMARY, "healthy"),
        (MongoOptions(replica_set="other"), PRIMARY, "broken"),
        (MongoOptions(), "the role secondary", "broken"),
        (MongoOptions(is_direct=True), "the role secondary", "healthy"),
    ],
)
def test_replica_set_needs_its_name_and_a_primary(options, role, verdict):
    answer = replace(GOOD, status=0, protocol="mongodb", reply=role, replica_set="shop", members=["api:1"])
    replica_set = ReplicaSet(options, ["api:1"], {"api:1": answer}, "api:1")
    assert diagnose(create(answer, replica_set=replica_set)).verdict == verdict
