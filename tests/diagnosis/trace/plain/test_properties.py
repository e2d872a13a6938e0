"""Test rules that hold for all evidence: hops agree with their texts, and less evidence gives no more certainty."""

from __future__ import annotations

import re
from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from meshkit.diagnosis.trace.common.container_readings import Sockets
from meshkit.diagnosis.trace.plain.path_record import Inside, Origin
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg, PolicyCheck, Route
from meshkit.diagnosis.trace.plain.pod import trace_messages
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Lookup
from meshkit.report import trace_output

POD = {
    "metadata": {"name": "web", "namespace": "shop"},
    "spec": {"nodeName": "node", "containers": [{"name": "main"}]},
    "status": {"podIP": "10.0.0.1", "hostIP": "10.9.0.1", "phase": "Running"},
}
MESHED = POD | {"spec": POD["spec"] | {"containers": [{"name": "main"}, {"name": "istio-proxy"}]}}
PORT = {"port": 80, "targetPort": 80, "protocol": "TCP"}
SERVICE = {"metadata": POD["metadata"], "spec": {"clusterIP": "10.1.0.1", "selector": {"a": "b"}, "ports": [PORT]}}
ENDPOINT = Endpoint("10.0.0.2", 80, pod=POD)
UNREADABLE = PolicyCheck("unknown", "can't read the NetworkPolicies")
CONTRADICTION = re.compile(r"no rule|has no |does not exist|not tested|not resolved|no response|can't|\b0 of|refused")

opened = Attempt("10.1.0.1", "response", connect_s=0.001)
responses = st.sampled_from([200, 302, 401, 403, 404, 500, 502]).map(
    lambda status: replace(opened, status=status, protocol="http", is_answer=True, needs_login=status == 401)
)
results = responses | st.sampled_from(
    [
        opened,
        *(Attempt("10.1.0.1", error=each) for each in (trace_messages.TIMEOUT, trace_messages.REFUSED)),
        *(
            replace(opened, error=each)
            for each in (trace_messages.TIMEOUT, trace_messages.CLOSED, trace_messages.NOT_HTTP)
        ),
        *(
            replace(opened, protocol="redis", is_answer=True, received=9, marker=each)
            for each in ("", trace_messages.REFUSAL, trace_messages.DOUBTFUL_REFUSAL)
        ),
    ]
)
rounds = st.lists(results, max_size=2).map(lambda kinds: kinds * 3)
policies = st.sampled_from(
    [
        PolicyCheck(),
        PolicyCheck("allowed", "rule 1 allows the port"),
        PolicyCheck("denied", "no rule allows the port", denied=frozenset({ENDPOINT.address})),
        UNREADABLE,
    ]
)
backends = st.builds(
    lambda entrance, endpoints: Backend("eks", "shop", "api", entrance, 80, SERVICE, PORT, endpoints, [POD]),
    st.sampled_from(["cluster IP", "load balancer"]),
    st.sampled_from([[ENDPOINT], [], None]),
)
legs = st.builds(Leg, backends, policies, policies)
tables = st.sampled_from([None, *(Sockets(frozenset({("::", port)}), frozenset(), {}) for port in (80, 81))])
insides = st.builds(
    lambda table, answer: Inside(table, table, {answer.status} if answer else set(), "", answer, "http"),
    tables,
    st.none() | responses,
)


@st.composite
def evidences(draw):
    evidence = PlainEvidence("path", "eks", draw(st.sampled_from([POD, MESHED])), Target("api", 80, "http"))
    evidence.scheme = "http"
    evidence.addresses = ["10.1.0.1"]
    evidence.lookups = [Lookup(evidence.addresses, names=["api"])]
    evidence.attempts = draw(rounds)
    evidence.first = draw(legs)
    if draw(st.booleans()):
        evidence.second = draw(legs)
        problem, text = draw(st.sampled_from([("", "handles the request"), ("unmatched", "has no rule for the host")]))
        evidence.route = Route("eks", "Ingress", SERVICE, text, problem, evidence.second.backend)
    if evidence.attempts and evidence.backend.ready:
        evidence.inside = {ENDPOINT: draw(insides)}
        evidence.origins = {Origin("node", "a pod on another node"): draw(rounds)}
    return evidence


def hide_policies(evidence):
    def hide(leg):
        return leg and Leg(leg.backend, UNREADABLE, UNREADABLE)

    return replace(evidence, first=hide(evidence.first), second=hide(evidence.second))


def hide_answers(evidence):
    inside = {endpoint: Inside(each.before, each.after) for endpoint, each in evidence.inside.items()}
    return replace(evidence, inside=inside)


LOSSES = [
    hide_policies,
    hide_answers,
    lambda evidence: replace(evidence, inside={}),
    lambda evidence: replace(evidence, origins={}),
]
thoroughly = settings(max_examples=5 * settings().max_examples)


@thoroughly
@given(evidences())
def test_passed_hop_agrees_with_its_text(evidence):
    found = diagnose(evidence)
    assert [each for each in found.hops if each.verdict == "passes" and CONTRADICTION.search(each.detail)] == []


@thoroughly
@given(evidences())
def test_application_passes_only_if_it_answered(evidence):
    found = diagnose(evidence)
    passed = {each.hop for each in found.hops if each.verdict == "passes"}
    is_plainly_healthy = trace_output.describe_verdict(found) == "healthy"
    if "application" in passed or is_plainly_healthy:
        assert found.tested == "application"
        assert any(each.is_answer and each.ok for each in evidence.attempts)
    if found.tested == "proxy":
        assert "destination pod" not in passed
    if found.verdict == "healthy":
        assert not any(each.marker or each.error or each.status in (403, 500, 502) for each in evidence.attempts)


@thoroughly
@given(evidences(), st.sampled_from(LOSSES))
def test_less_evidence_gives_no_more_certainty(evidence, lose):
    before = diagnose(evidence)
    after = diagnose(lose(evidence))
    if before.verdict == "unknown":
        assert after.verdict == "unknown"
    if (after.verdict, after.tested) == ("healthy", "application"):
        assert (before.verdict, before.tested) == ("healthy", "application")


@given(evidences())
def test_objects_alone_are_never_healthy(evidence):
    assert diagnose(replace(evidence, attempts=[], inside={}, origins={})).verdict in ("broken", "unknown")


def test_sidecar_does_not_hide_ingress_controller_without_ready_pods():
    controller = Backend("eks", "ingress", "controller", "cluster IP", 80, SERVICE, PORT, [], [POD])
    application = Backend("eks", "shop", "api", "cluster IP", 80, SERVICE, PORT, [ENDPOINT], [POD])
    evidence = PlainEvidence("path", "eks", MESHED, Target("api", 80, "http"))
    evidence.attempts = [opened] * 3
    evidence.first, evidence.second = Leg(controller), Leg(application)
    evidence.route = Route("eks", "Ingress", SERVICE, "handles the request", "", application)

    found = diagnose(evidence)

    assert (found.verdict, found.cause.code) == ("broken", "destination_not_ready")
    assert "-n ingress " in found.cause.fix
