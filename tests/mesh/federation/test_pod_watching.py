"""Test that all steps report pods that can't start, and stop waiting for them."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.federation import FakeFederation, officially
from fakes.kube import Rollout
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note, Progress, TaskFailed
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.pod_problems import RETRY_ANNOTATION, PodError
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.upgrade import datacenter_upgrades, upgrade_plan
from meshkit.mesh.federation.upgrade.upgrade_plan import UpgradeTarget

SHOWN_S = 15.0
ANSWER = "dial tcp: lookup registry.example: no such host"


def wait_for(reason: str, message: str, **status: Any) -> Rollout:
    """Return a rollout whose container waits for this reason."""
    state = {"waiting": {"reason": reason, "message": message}}
    container = {"name": "server", "ready": False, "state": state, **status}
    return Rollout(waits_for=lambda: reason, changes={"containerStatuses": [container]})


UNSCHEDULABLE = {"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available: Insufficient cpu"}
PROBLEMS = {
    "image": (wait_for("ErrImagePull", f"failed to do request: {ANSWER}"), ANSWER),
    "node": (
        Rollout(waits_for=lambda: "Unschedulable", changes={"conditions": [UNSCHEDULABLE], "containerStatuses": []}),
        "Insufficient cpu",
    ),
    "crash": (wait_for("CrashLoopBackOff", "", lastState={"terminated": {"exitCode": 1}}), "crashed with exit code 1"),
}

LIGHT = {
    ("aks", "consul-server"): "settings",
    ("eks", "consul-server"): "proxies",
    ("aks", "consul-mesh-gateway"): "proxies",
    ("eks", "consul-mesh-gateway"): "proxies",
    ("aks", "mesh-probe"): "proxies",
}
OFFICIAL = LIGHT | {
    ("aks", "consul-connect-injector"): "settings",
    ("eks", "consul-connect-injector"): "proxies",
    ("eks", "consul-server"): "settings",
}
PLACES = [("light", *item) for item in LIGHT.items()] + [("official", *item) for item in OFFICIAL.items()]


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_problems, "PENDING_S", 10.0)


@pytest.mark.parametrize("problem", PROBLEMS)
@pytest.mark.parametrize(("chart", "place", "step"), PLACES)
def test_step_reports_pod_and_reason(
    world: FakeFederation, chart: str, place: tuple[str, str], step: str, problem: str
) -> None:
    datacenter, workload = place
    if chart == "official":
        world.federation = officially(world.federation)
    broken, text = PROBLEMS[problem]
    world.wan.helms[datacenter].broken[workload] = broken
    with pytest.raises(MeshkitError) as raised:
        runner.run(world.context(timeout_s=SHOWN_S))
    assert isinstance(raised.value, PodError) is (problem != "crash")
    assert f"pod {workload}" in raised.value.message
    assert text in raised.value.message
    assert raised.value.scope == datacenter
    assert raised.value.hint
    failed = next(event for event in world.events if isinstance(event, TaskFailed))
    assert failed.task == step
    assert any(text in event.text for event in world.events if isinstance(event, Progress))


def test_wait_stops_soon_after_final_response(world: FakeFederation) -> None:
    """The wait continues for a few seconds, because a controller may still replace the pod."""
    world.wan.helms["aks"].broken["consul-server"] = PROBLEMS["image"][0]
    began = world.clock.slept_s
    with pytest.raises(PodError):
        runner.run(world.context())
    assert world.clock.slept_s - began < SHOWN_S


def test_lasting_problem_gets_one_note(world: FakeFederation) -> None:
    world.wan.helms["aks"].broken["consul-server"], text = PROBLEMS["crash"]
    with pytest.raises(MeshkitError, match="timed out"):
        runner.run(world.context(timeout_s=SHOWN_S))
    assert [event.scope for event in world.events if isinstance(event, Note) and text in event.text] == ["aks"]


def test_secondary_does_not_wait_for_gateway_of_primary_that_can_not_start(world: FakeFederation) -> None:
    world.wan.helms["aks"].broken["consul-mesh-gateway"] = PROBLEMS["image"][0]
    world.wan.helms["eks"].broken["consul-mesh-gateway"] = Rollout(waits_for=lambda: "PodInitializing")
    with pytest.raises(PodError, match=ANSWER):
        runner.run(world.context())


def test_refused_pods_are_retried_once_and_reported(world: FakeFederation) -> None:
    cluster, metadata = world.clusters["aks"], {"name": "web", "namespace": "consul", "labels": {"app": "web"}}
    job = cluster.put({"kind": "Job", "metadata": metadata})
    event = {"reason": "FailedCreate", "message": "pods is forbidden: exceeded quota: cpu"}
    cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": {"kind": "Job", **job["metadata"]}, **event})
    writes: list[Manifest] = []
    cluster.admission = lambda new, _: writes.append(new)
    with pytest.raises(PodError, match="aks: job/web can't create pods: exceeded quota: cpu"):
        world.context().wait("test", "aks", lambda: "not ready", timeout_s=SHOWN_S, pods={"aks": "app=web"})
    assert [list(new["metadata"]["annotations"]) for new in writes] == [[RETRY_ANNOTATION]]


def test_refusal_of_deployment_safeguards_has_hint(world: FakeFederation) -> None:
    cluster, metadata = world.clusters["aks"], {"name": "web", "namespace": "consul", "labels": {"app": "web"}}
    job = cluster.put({"kind": "Job", "metadata": metadata})
    message = (
        'admission webhook "validation.gatekeeper.sh" denied the request: '
        "[azurepolicy-k8sazurev2containerenforceprob-0e8a] Container <web> in your Pod <web> has no <livenessProbe>"
    )
    event = {"reason": "FailedCreate", "message": message}
    cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": {"kind": "Job", **job["metadata"]}, **event})
    with pytest.raises(PodError) as raised:
        world.context().wait("test", "aks", lambda: "not ready", timeout_s=SHOWN_S, pods={"aks": "app=web"})
    assert raised.value.hint.endswith("--excluded-ns consul")


def test_wait_continues_while_job_fills_quota(world, monkeypatch):
    monkeypatch.setattr(pod_problems, "PENDING_S", 2 * SHOWN_S)
    cluster, metadata = world.clusters["aks"], {"name": "web", "namespace": "consul", "labels": {"app": "web"}}
    job = cluster.put({"kind": "Job", "metadata": metadata})
    event = {"reason": "FailedCreate", "message": "pods is forbidden: exceeded quota: cpu"}
    cluster.put({"kind": "Event", "metadata": metadata, "involvedObject": {"kind": "Job", **job["metadata"]}, **event})
    cluster.put({"kind": "Pod", "metadata": {"name": "hook", "namespace": "consul", "labels": {"job-name": "hook"}}})
    with pytest.raises(MeshkitError, match="timed out"):
        world.context().wait("test", "aks", lambda: "not ready", timeout_s=SHOWN_S, pods={"aks": "app=web"})


def test_wait_continues_after_pod_is_replaced(world: FakeFederation) -> None:
    # After the user corrects an image, the old pods exist until their controller has replaced them.
    world.wan.helms["aks"].broken["consul-server"] = PROBLEMS["image"][0]
    world.clock.at(6, world.clusters["aks"].rollouts.clear)
    runner.run(world.context())


def test_wait_stops_after_repeated_crashes(world: FakeFederation) -> None:
    crashing = wait_for("CrashLoopBackOff", "", lastState={"terminated": {"exitCode": 1}}, restartCount=7)
    world.wan.helms["aks"].broken["consul-server"] = crashing
    (status,) = crashing.changes["containerStatuses"]
    world.clock.at(20, lambda: status.update(restartCount=12))
    with pytest.raises(PodError, match="crashed"):
        runner.run(world.context())
    assert 20 <= world.clock.slept_s < 20 + SHOWN_S


def test_upgrade_reports_pod_and_reason(mesh: FakeFederation) -> None:
    for helm in mesh.wan.helms.values():
        helm.broken["consul-server"] = PROBLEMS["image"][0]
    context = mesh.context()
    with pytest.raises(MeshkitError, match=ANSWER) as raised:
        datacenter_upgrades.upgrade_all(context, upgrade_plan.create_plan(context, UpgradeTarget("2.1.2")))
    assert "pod consul-server-0" in raised.value.message
