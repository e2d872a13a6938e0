"""Test slow phases, failing pods and recent restarts on a path to an exposed port."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fakes.exposed_evidence import FAST, FIRST, SECOND, SLOW, WORKING
from fakes.restarted_pods import create_restarted
from meshkit.clusters.backends.client_protocols import Reply
from meshkit.diagnosis.trace.exposed.causes import exposed_application_causes
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence
from meshkit.diagnosis.trace.follow_ups.exposed_follow_ups import explain_tls


def detect(**changes):
    evidence = replace(WORKING, **changes)
    causes = (*exposed_application_causes.FAILURES, *exposed_application_causes.DEGRADATION)
    return [(cause.code, each.hop or cause.hop, each.text) for cause in causes for each in cause.detect(evidence)]


@pytest.mark.parametrize(
    ("repeated", "direct", "hops"),
    [
        (FAST, FAST, []),
        (SLOW | {"lookup_s": 1.9}, FAST, ["lookup"]),
        (SLOW | {"connect_s": 1.0}, FAST, ["source sidecar"]),
        (SLOW, FAST, ["destination sidecar"]),
        (SLOW, SLOW, ["service"]),
        (SLOW, SLOW | {"status": 0}, ["service"]),
        (SLOW, SLOW | {"status": 0, "error": "client timed out"}, ["service"]),
    ],
)
def test_slow_request_names_its_phase(repeated, direct, hops):
    assert [hop for _, hop, _ in detect(answer=SLOW, repeated=repeated, direct={FIRST: direct})] == hops


@pytest.mark.parametrize(
    ("answer", "expected"), [(SLOW, "exposure_slow"), (FAST | {"status": 500}, "application_errors")]
)
def test_pod_that_request_missed_is_named_with_its_node(answer, expected):
    ((code, _, text),) = detect(direct={FIRST: FAST, SECOND: answer})

    assert code == expected
    assert text.endswith("1 of 2 pods: api-2; only the affected pod has node node-of-api-2")


def test_only_memory_kill_in_trace_is_finding():
    killed = {"aks": [create_restarted()]}

    assert detect() == []
    assert [each[:2] for each in detect(gateway_pods=killed)] == [("exposure_oom_kill", "source gateway")]
    assert detect(gateway_pods=killed, answer=None) == []


@pytest.mark.parametrize(("reply", "has_fix"), [(b"\x16\x03\x03", True), (b"HTTP/1.1 400", False), (b"", False)])
def test_only_pod_that_answers_client_hello_needs_tls(reply, has_fix):
    def send(pod, _namespace, port, payload, _timeout_s):
        assert (pod, port, payload[:2]) == ("api-2", 80, b"\x16\x03")
        return Reply(reply, ended=True, took_s=0.0)

    evidence = replace(WORKING, direct={SECOND: FAST | {"error": "client closed"}})
    subject = SimpleNamespace(evidence=evidence, kube=SimpleNamespace(loopback_send=send))

    assert bool(explain_tls(subject).fix) == has_fix


def test_answer_of_other_datacenter_hides_no_errors(monkeypatch):
    monkeypatch.setattr(ExposedEvidence, "receivers", ["aks", "eks"])

    assert detect(direct={FIRST: FAST | {"status": 500}}) == [
        ("application_errors", "service", "api in eks returned HTTP status 500")
    ]


@pytest.mark.parametrize(("first", "second", "is_named"), [(200, 401, True), (302, 403, True), (404, 401, False)])
def test_only_pod_that_rejects_an_accepted_request_differs(first, second, is_named):
    found = detect(direct={FIRST: FAST | {"status": first}, SECOND: FAST | {"status": second}})
    assert [(code, "pod api-2 answered" in text) for code, _, text in found] == [
        ("application_pod_differs", True)
    ] * is_named
