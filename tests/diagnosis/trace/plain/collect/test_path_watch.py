"""Test a watch with a virtual clock, and with an agent that follows a script."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from fakes.kube import FakeCluster
from fakes.plain_cluster import put_pod, put_service
from fakes.plain_evidence import DROPPED, GOOD, NOW, create
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.path_watch import Watch
from meshkit.diagnosis.trace.plain.collect.service_backends import read_backend
from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions
from meshkit.diagnosis.trace.plain.plain_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.plain_path import Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import Request

LABELS = {"app": "api"}
OLD_ADDRESS = "10.0.0.2"


class Scene:
    """The clock and the agent of a watch. Each round takes a second. ``odd`` has the first result of some rounds."""

    def __init__(self, odd=(), old_pod=GOOD):
        self.rounds = []
        self.kube = FakeCluster("aks")
        self._odd = dict(odd)
        self._old_pod = old_pod
        service = put_service(self.kube, "api", put_pod(self.kube, "old", OLD_ADDRESS, LABELS), LABELS)
        self._backend = read_backend(Objects(self.kube, "shop", {}), service, "cluster IP", 80)

    def monotonic(self):
        return len(self.rounds)

    def now(self):
        return NOW + timedelta(seconds=self.monotonic())

    def run(self, tasks, _pauses_s):
        self.rounds.append(len(tasks))
        first, *others = [self._old_pod if each.address == OLD_ADDRESS else GOOD for each in tasks]
        return [self._odd.get(len(self.rounds), first), *others]

    def replace_pod(self):
        self.kube.remove(Ref("Pod", "old", "shop"))
        put_service(self.kube, "api", put_pod(self.kube, "new", "10.0.0.3", LABELS), LABELS)

    def watch(self):
        evidence = create(GOOD, first=Leg(self._backend), request=Request("10.1.0.1", 80))
        evidence.options = TraceOptions(watch_s=10)
        evidence.direct = {self._backend.ready[0]: [GOOD]}
        session = SimpleNamespace(clock=self, kube={"aks": self.kube}, observe=lambda _: None)
        return diagnose(Watch(session, self, evidence).run(lambda last, seen: replace(last, attempts=[*seen, GOOD])))


def test_quiet_watch_reports_all_its_requests():
    found = Scene().watch()
    assert (found.verdict, found.watch) == ("healthy", ("12:00:00 to 12:00:10 UTC: HTTP status 200 (51 of 51)",))
    assert "(51 of 51)" in found.hops[-1].detail


@pytest.mark.parametrize(
    ("change", "code", "rounds"),
    [
        ({"response_s": 3}, "response_slow", 10),
        ({"syn_retransmits": 1}, "handshakes_lost", 10),
        ({"status": 404}, "request_rejected", 4),
        ({"status": 500}, "response_error", 4),
    ],
)
def test_single_bad_request_degrades_watch(change, code, rounds):
    scene = Scene({4: replace(GOOD, **change)})
    found = scene.watch()
    assert (found.verdict, found.cause.code, len(scene.rounds)) == ("degraded", code, rounds)


@pytest.mark.parametrize(("old_pod", "code"), [(DROPPED, "rollout_without_delay"), (GOOD, None)])
def test_rollout_gets_more_requests_and_is_fine_if_old_pod_keeps_serving(old_pod, code):
    scene = Scene(old_pod=old_pod)
    scene.replace_pod()
    found = scene.watch()
    assert (found.cause and found.cause.code) == code
    assert found.watch[-1].endswith("pod old was deleted")
    assert scene.rounds[-1] == 25
