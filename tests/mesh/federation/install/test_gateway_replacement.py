"""Test replacing the pods of the official chart's mesh gateway."""

from __future__ import annotations

from typing import Any

import pytest

from fakes import workloads
from fakes.federation import FakeFederation
from fakes.kube import Rollout
from fakes.workloads import SERVER_ADDRESS
from meshkit.base.errors import DeadlineError
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.procedures import Step
from meshkit.mesh.consul.consul_names import ENDPOINTS_CONTROLLER, LOCAL_AUTH_METHOD, auth_method
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official.gateway_registration import CONTROLLER_LABEL
from meshkit.mesh.federation.install import gateway_replacement
from meshkit.mesh.federation.rotation.secret_replacement import CHECK

PROXIES = next(step for step in runner.STEPS if step.name == "proxies")


def replace_pods(mesh: FakeFederation) -> None:
    gateway_replacement.replace_pods(mesh.context(), "test", mesh.federation.primary, "reason")


def read_pods(mesh: FakeFederation) -> dict[str, Manifest]:
    """Return the metadata of the primary's gateways by UID."""
    found = (pod["metadata"] for pod in mesh.clusters["aks"].every("Pod"))
    return {meta["uid"]: meta for meta in found if "gateway" in meta["name"]}


def register(mesh: FakeFederation, pod: str) -> list[Manifest]:
    """Register a pod as the primary's only gateway, and return the gateways' entries in the catalog."""
    service = {"ID": pod, "Service": "mesh-gateway", "Address": SERVER_ADDRESS, "Port": 1, "Meta": {"pod-name": pod}}
    entry = {"Node": {"Node": "node-virtual", "Address": "", "Meta": {}}, "Service": service, "Checks": []}
    return mesh.wan.store("aks").health.setdefault(("mesh-gateway", False), [entry])


def test_pods_are_replaced_once_for_each_reason(official: FakeFederation) -> None:
    (old,) = read_pods(official)
    replace_pods(official)
    assert old not in read_pods(official)
    slept = official.clock.slept_s
    replace_pods(official)
    assert official.clock.slept_s == slept


def test_tokens_of_deleted_pods_are_deleted(official: FakeFederation) -> None:
    (meta,) = read_pods(official).values()
    logins = {
        "deleted": (LOCAL_AUTH_METHOD, "mesh-gateway", "gone"),
        "new": (LOCAL_AUTH_METHOD, "mesh-gateway", f"{meta['name']}-new"),
        "injector": (LOCAL_AUTH_METHOD, "connect-injector", "gone"),
        "elsewhere": (auth_method("eks"), "mesh-gateway", "gone"),
    }
    tokens = official.wan.store("aks").tokens
    for name, (method, component, pod) in logins.items():
        description = f'token created via login: {{"component":"{component}","pod":"consul/{pod}"}}'
        tokens[name] = {"AccessorID": name, "AuthMethod": method, "Description": description}
    replace_pods(official)
    assert logins.keys() - tokens.keys() == {"deleted"}


def test_old_pod_gets_all_requests_until_new_pod_is_ready(official: FakeFederation) -> None:
    ((old, meta),) = read_pods(official).items()
    entries = register(official, meta["name"])
    cluster = official.clusters["aks"]

    def schedule() -> None:
        for pod in cluster.every("Pod"):
            cluster.put(pod | {"spec": pod["spec"] | {"nodeName": "node"}})

    cluster.controllers.append(schedule)
    cluster.rollouts["Deployment", "consul", "consul-mesh-gateway"] = Rollout(polls=10**6)
    with pytest.raises(DeadlineError):
        replace_pods(official)
    assert read_pods(official)[old]["labels"]["component"] == "mesh-gateway"
    new = f"{meta['name']}-new"
    assert [(each["Service"]["Meta"]["pod-name"], each["Service"]["Address"]) for each in entries] == [
        (meta["name"], SERVER_ADDRESS),
        (new, SERVER_ADDRESS),
    ]


def test_old_pod_runs_until_it_has_left_the_catalog(official: FakeFederation) -> None:
    ((old, meta),) = read_pods(official).items()
    entries = register(official, meta["name"])
    with pytest.raises(DeadlineError, match="Consul still sends requests"):
        replace_pods(official)
    assert "component" not in read_pods(official)[old]["labels"]
    entries[0]["Checks"] = [{"Status": "critical"}]
    replace_pods(official)
    assert entries == []
    assert old not in read_pods(official)


def interrupt(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> tuple[Ref, Ref]:
    """Interrupt a replacement while the new pod lacks the controller's label. Return the old and the new pod."""
    cluster, key = mesh.clusters["aks"], ("Deployment", "consul", "consul-mesh-gateway")
    labels = {"spec": {"template": {"metadata": {"labels": {CONTROLLER_LABEL: ENDPOINTS_CONTROLLER}}}}}
    cluster.patch(Ref(key[0], key[2], key[1]), labels)
    cluster.settle(*key)
    (meta,) = read_pods(mesh).values()
    entries, create = register(mesh, meta["name"]), workloads.pod

    def keep_labels(manifest: Manifest, name: str, *arguments: Any) -> Manifest:
        """Keep the labels of existing pods, which the fake would reset."""
        pod = create(manifest, name, *arguments)
        pod["metadata"]["labels"] = (cluster.held(Ref("Pod", name, "consul")) or pod)["metadata"]["labels"]
        return pod | {"spec": pod["spec"] | {"nodeName": "node"}}

    monkeypatch.setattr(workloads, "pod", keep_labels)
    before, cluster.rollouts[key] = cluster.rollouts[key], Rollout(polls=10**6)
    with pytest.raises(DeadlineError):
        replace_pods(mesh)
    cluster.rollouts[key] = before
    entries.clear()
    del mesh.wan.store("aks").health["mesh-gateway", False]
    assert read_managed(mesh) == {meta["name"]: True, f"{meta['name']}-new": False}
    old, new = Ref("Pod", meta["name"], "consul"), Ref("Pod", f"{meta['name']}-new", "consul")
    # The fake gives the new pod the old pod's name as soon as this name is free.
    names = workloads.pod_names
    monkeypatch.setattr(workloads, "pod_names", lambda each: [new.name if n == old.name else n for n in names(each)])
    return old, new


def read_managed(mesh: FakeFederation) -> dict[str, bool]:
    """Return whether each of the primary's gateways has the controller's label."""
    return {meta["name"]: CONTROLLER_LABEL in meta["labels"] for meta in read_pods(mesh).values()}


def test_new_pod_gets_label_of_controller_back(official: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    _, new = interrupt(official, monkeypatch)
    before = read_pods(official)
    gateway_replacement.finish_interrupted(official.context(), "test", official.federation.primary)
    assert read_managed(official) == {new.name: True}
    assert read_pods(official).keys() < before.keys()


@pytest.mark.parametrize("step", [CHECK, PROXIES], ids=["rotate", "federate"])
@pytest.mark.parametrize("old_pod", ["running", "evicted", "deleted"])
def test_next_command_finishes_interrupted_replacement(
    official: FakeFederation, monkeypatch: pytest.MonkeyPatch, step: Step, old_pod: str
) -> None:
    cluster = official.clusters["aks"]
    old, new = interrupt(official, monkeypatch)
    if old_pod == "evicted":
        cluster.patch(old, {"status": {"phase": "Failed"}})
    elif old_pod == "deleted":
        cluster.delete(old)
    runner.run(official.context(), [step])
    cluster.settle("Deployment", "consul", "")
    assert read_managed(official) == {new.name: True}
