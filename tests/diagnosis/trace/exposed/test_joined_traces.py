"""Test which of two traces explains a path through an imported Service."""

from dataclasses import replace

import pytest

from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import PATH, PLAIN_HOPS
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult, PathService
from meshkit.diagnosis.trace.exposed.joined_traces import Handover, join, stop_at_import

HANDOVER = Handover(PathService("aks", "web", "api", 80), "eks/shop", "read the log in eks")
PROXY_LOG = "read the application's log: kubectl --context aks -n web logs meshkit-proxy-1"


def create(hops, verdict, code="", hop=None, fix="fix"):
    cause = Finding(code, hop, "aks", "", "text", fix, "error" if verdict == "broken" else "warning") if code else None
    results = tuple(HopResult(each, verdict if each == hop else "passes", None, "") for each in hops)
    return Diagnosis("route", verdict, results, hop, cause, (), (), (), 1.0)


ANSWERED = create(PLAIN_HOPS, "healthy")
CONNECTED = replace(ANSWERED, tested="connection")
ABORTED = create(PLAIN_HOPS, "broken", "response_aborted", "application", PROXY_LOG)
ABORTED = replace(ABORTED, cause=replace(ABORTED.cause, subject="api:80"))
BLOCKED = create(PLAIN_HOPS, "broken", "egress_policy_denies", "egress policy")
EXPIRED = create(PLAIN_HOPS, "broken", "tls_expired", "application")
WORKING = create(PATH, "healthy")
FLAKY = create(PLAIN_HOPS, "degraded", "intermittent", "application")
GUARDED = replace(WORKING, other_findings=(Finding("jwt_required", "destination sidecar", "eks", "", "", "", "note"),))
DOWN = create(PATH, "broken", "application_no_pods", "service")
FAILING = replace(create(PATH, "broken", "requests_failing", "service"), has_failing_callers=True)
KILLED = create(PATH, "degraded", "exposure_oom_kill", "service")


@pytest.mark.parametrize(
    ("near", "far", "verdict", "code"),
    [
        (ANSWERED, WORKING, "healthy", None),
        (ANSWERED, KILLED, "degraded", "exposure_oom_kill"),
        (ANSWERED, DOWN, "degraded", "application_no_pods"),
        (ANSWERED, FAILING, "broken", "requests_failing"),
        (ANSWERED, create(PATH, "broken", "caller_egress_denied", "lookup"), "degraded", "caller_egress_denied"),
        (CONNECTED, DOWN, "broken", "application_no_pods"),
        (CONNECTED, create(PATH, "unknown"), "unknown", None),
        (ABORTED, DOWN, "broken", "application_no_pods"),
        (ABORTED, WORKING, "broken", "response_aborted"),
        (BLOCKED, DOWN, "broken", "egress_policy_denies"),
        (FLAKY, GUARDED, "degraded", "intermittent"),
        (EXPIRED, KILLED, "broken", "tls_expired"),
    ],
)
def test_join_has_first_cause_and_hops_of_both_clusters(near, far, verdict, code):
    found = join(near, far, HANDOVER)
    hops = [each.hop for each in found.hops]

    assert (found.verdict, found.cause and found.cause.code) == (verdict, code)
    assert {"source pod", *PATH} <= set(hops)
    assert len(set(hops)) == len(hops)
    assert PROXY_LOG not in str(found)


@pytest.mark.parametrize(
    ("near", "codes"),
    [
        (ABORTED, ["path_continues"]),
        (EXPIRED, ["tls_expired", "path_continues"]),
        (ANSWERED, [None, "path_continues"]),
    ],
)
def test_user_without_access_keeps_verdict_and_learns_of_import(near, codes):
    found = stop_at_import(near, HANDOVER, "permission denied")

    assert found.verdict == near.verdict
    assert [each and each.code for each in (found.cause, *found.other_findings)] == codes
    assert found.unavailable == (("the path to eks/shop", "permission denied"),)
    assert PROXY_LOG not in str(found)


@pytest.mark.parametrize(
    ("verdict", "near", "far"),
    [
        ("degraded", ("response_slow", "application"), ("network_slow", "network")),
        ("broken", ("ingress_policy_denies", "ingress policy"), ("caller_not_exposed", "lookup")),
        ("broken", ("egress_policy_denies", "egress policy"), ("caller_egress_denied", "lookup")),
    ],
)
def test_one_fault_is_one_finding(verdict, near, far):
    assert join(create(PLAIN_HOPS, verdict, *near), create(PATH, verdict, *far), HANDOVER).other_findings == ()
