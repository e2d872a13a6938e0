"""Test the requests that a trace plans, with an agent that only records them."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.diagnosis.trace.plain.collect import experiments, first_request
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt


class RecordingAgent(Agent):
    """Responds slowly with one status, and adds up the pauses."""

    def __init__(self, status):
        self.status, self.paused_s = status, 0

    def run(self, tasks, pauses_s=()):
        self.paused_s += sum(pauses_s)
        return [Attempt(task.address, "body", status=self.status, response_s=0.5) for task in tasks]


def measure(status, replicas=1, scheme="http"):
    endpoints = [Endpoint(f"10.0.0.{number}", 80) for number in range(replicas)]
    leg = Leg(Backend("eks", "shop", "api", "cluster IP", 80, {"spec": {}}, endpoints=endpoints))
    evidence = PlainEvidence("path", "eks", {}, Target("api", 80), via="stand-in", addresses=["10.1.0.1"], first=leg)
    evidence.scheme = scheme
    first_request.send_first(evidence, agent := RecordingAgent(status))
    experiments.measure(evidence, agent, SimpleNamespace(around=nullcontext))
    return evidence, agent.paused_s


@pytest.mark.parametrize("status", [200, 500])
def test_more_endpoints_add_no_pauses(status):
    evidence, paused_s = measure(status, 32)
    assert len(evidence.direct) == 32
    assert paused_s == pytest.approx(measure(status)[1])


class FastAgent(RecordingAgent):
    """Responds so fast that the trace sends all its requests."""

    def run(self, tasks, pauses_s=()):
        return [replace(each, response_s=0.001) for each in super().run(tasks, pauses_s)]


def create_import(protocol):
    service = {"spec": {"selector": PROXY_LABELS}}
    return Backend("eks", "shop", "api", "cluster IP", 80, service, {"appProtocol": protocol}, endpoints=[])


@pytest.mark.parametrize(
    ("backend", "address", "repeats"),
    [
        (None, "192.88.99.1", experiments.NAT_REPEATS),  # public, but no longer in use (RFC 7526)
        (None, "10.1.0.1", experiments.REPEATS),
        (create_import("tcp"), "10.1.0.1", experiments.NAT_REPEATS),
        (create_import("http"), "10.1.0.1", experiments.REPEATS),
    ],
)
def test_connections_that_take_nat_ports_are_few(backend, address, repeats):
    evidence = PlainEvidence(
        "path", "eks", {}, Target("api", 80), via="stand-in", addresses=[address], first=Leg(backend)
    )
    evidence.scheme = "http"
    first_request.send_first(evidence, agent := FastAgent(200))
    experiments.measure(evidence, agent, SimpleNamespace(around=nullcontext))
    assert len(evidence.attempts) == 1 + repeats


@pytest.mark.parametrize(("scheme", "replicas", "count"), [("ssh", 1, 1), ("ssh", 3, 4), ("mysql", 1, 2)])
def test_server_that_counts_connections_gets_one_for_each_endpoint(scheme, replicas, count):
    evidence = measure(0, replicas, scheme)[0]
    assert len(evidence.all_attempts) + sum(map(len, evidence.variations.values())) == count
    assert "block" in evidence.unavailable["failures that come and go"]


@pytest.mark.parametrize(
    ("locations", "has_cookie", "last", "is_looping", "is_complete"),
    [
        ({"/": "/a?token=canary"}, False, "http://api/a", False, True),
        ({"/": "https://api/b"}, False, "https://api/b", False, True),
        ({"/": "http://login.example/"}, False, "http://api", False, False),
        ({"/": "http://user:canary@api/"}, False, "http://api", False, False),
        ({"/": "http://["}, False, "http://api", False, False),
        ({"/": "/a", "/a": "/"}, False, "http://api/a", True, True),
        ({"/": "/a", "/a": "/"}, True, "http://api/a", False, False),
    ],
)
def test_redirects_are_followed_on_same_host(locations, has_cookie, last, is_looping, is_complete):
    def begin(target):
        location = locations.get(target.path, "")
        attempt = Attempt("", "body", status=302 if location else 200, location=location, sets_cookie=has_cookie)
        return PlainEvidence("path", "eks", {}, target, scheme=target.scheme, attempts=[attempt])

    found = first_request.follow_redirects(begin(Target("api", 80, "http")), begin)
    assert (str(found.target), found.is_looping, not found.unavailable) == (last, is_looping, is_complete)


@pytest.mark.parametrize(
    ("port", "name", "scheme"),
    [
        (8080, "a", "http"),
        (8080, "grpc", "grpc"),
        (3000, "api", "https"),
        (3000, "a", ""),
        (1, "tcp-postgresql", "postgres"),
        (1, "grpc-web", "http"),
        (1, "tcp-a", "tcp"),
    ],
)
def test_port_of_pod_selects_scheme(port, name, scheme):
    probe = {"httpGet": {"port": "api", "scheme": "HTTPS"}}
    pod = {"spec": {"containers": [{"ports": [{"name": name, "containerPort": port}], "livenessProbe": probe}]}}
    leg = Leg(Backend("eks", "shop", "api", "node port", 80, endpoints=[Endpoint("10.0.0.1", port, pod=pod)]))
    assert first_request.choose_scheme(PlainEvidence("path", "eks", {}, Target("node", 30_080), first=leg)) == scheme
