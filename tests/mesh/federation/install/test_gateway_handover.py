"""Test that old mesh gateways keep running until the load balancer has moved to the new ones."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes import workloads as fake_workloads
from fakes.balancer import is_endpoint
from fakes.federation import FakeFederation
from fakes.helm import FakeHelm
from meshkit.base.errors import DeadlineError
from meshkit.base.events import Note, Progress
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.consul_names import GATEWAY
from meshkit.mesh.federation import mesh_components, runner
from meshkit.mesh.federation.install import gateway_replacement, mesh_workloads
from meshkit.mesh.federation.install.gateway_handover import CONNECTIONS, DRAIN_S, PARTLY_USED_S, UNOBSERVED_S
from meshkit.mesh.federation.mesh_components import DRAINING_LABEL

DEPLOYMENT = Ref("Deployment", GATEWAY, "consul")
DELAY_S = 40.0


def restart(mesh: FakeFederation, timeout_s: float = 600.0) -> float:
    """Restart the primary's gateways, and return how long it took."""
    begin = mesh.clock.monotonic()
    mesh_workloads.restart(
        replace(mesh.context(), timeout_s=timeout_s),
        "test",
        mesh.federation.primary,
        mesh_components.GATEWAYS,
        "reason",
    )
    return mesh.clock.monotonic() - begin


def change_primary(mesh: FakeFederation, **settings: object) -> None:
    """Change the primary's settings, and run federate."""
    primary, secondary = mesh.federation.datacenters
    mesh.federation = replace(mesh.federation, datacenters=(replace(primary, **settings), secondary))
    runner.run(mesh.context())


def read_gateways(mesh: FakeFederation) -> dict[str, Manifest]:
    """Return the primary's gateways by UID."""
    return {pod["metadata"]["uid"]: pod for pod in mesh.clusters["aks"].every("Pod") if is_gateway(pod)}


def is_gateway(pod: Manifest) -> bool:
    return bool(pod["metadata"]["name"].startswith(GATEWAY))


def read_texts(mesh: FakeFederation, kind: type[Note | Progress]) -> set[str]:
    return {event.text for event in mesh.events if isinstance(event, kind)}


def delay(mesh: FakeFederation, *, new_s: float = 0.0, old_s: float = 0.0) -> None:
    """Make the load balancer use new pods only after ``new_s``, and keep the current ones for at least ``old_s``."""
    old, begin = read_gateways(mesh), mesh.clock.monotonic()

    def is_target(pod: Manifest) -> bool:
        passed_s = mesh.clock.monotonic() - begin
        if pod["metadata"]["uid"] in old:
            return is_endpoint(pod) or passed_s < old_s
        return is_endpoint(pod) and passed_s >= new_s

    mesh.clusters["aks"].balancer.is_target = is_target


@pytest.fixture(autouse=True)
def keep_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make upgrades keep the pause, as Helm keeps all fields that a chart doesn't set."""
    put = FakeHelm._put

    def merge(helm: FakeHelm, manifest: Manifest, values: Manifest) -> None:
        found = helm.cluster.find(DEPLOYMENT)
        if found and manifest["metadata"]["name"] == GATEWAY:
            manifest["spec"]["paused"] = found["spec"].get("paused")
            manifest["metadata"] = found["metadata"] | manifest["metadata"]
        put(helm, manifest, values)

    monkeypatch.setattr(FakeHelm, "_put", merge)


@pytest.fixture
def outdated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the pods of a paused Deployment outdated."""
    status = fake_workloads.status

    def report(manifest: Manifest, reason: str) -> Manifest:
        return status(manifest, reason) | ({"updatedReplicas": 0} if manifest["spec"].get("paused") else {})

    monkeypatch.setattr(fake_workloads, "status", report)


def test_fast_load_balancer_adds_no_wait(mesh: FakeFederation) -> None:
    (old,) = read_gateways(mesh)
    assert DRAIN_S <= restart(mesh) < 2 * DRAIN_S
    assert old not in read_gateways(mesh)
    assert read_texts(mesh, Note) == set()


@pytest.mark.parametrize("chart", ["mesh", "official"])
def test_old_pod_serves_until_load_balancer_uses_new_pod(request: pytest.FixtureRequest, chart: str) -> None:
    mesh = request.getfixturevalue(chart)
    (old,) = read_gateways(mesh)
    delay(mesh, new_s=2 * DELAY_S)
    with pytest.raises(DeadlineError, match="load balancer doesn't use the new mesh gateway yet") as raised:
        restart(mesh, DELAY_S)
    assert is_endpoint(read_gateways(mesh)[old])
    assert raised.value.hint.endswith(f"-n consul delete pod {read_gateways(mesh)[old]['metadata']['name']}")
    runner.run(mesh.context())
    assert old not in read_gateways(mesh)


def test_old_pod_runs_until_load_balancer_has_removed_it(mesh: FakeFederation) -> None:
    delay(mesh, old_s=40)
    assert restart(mesh) > 40
    assert "load balancer still uses the old mesh gateway" in read_texts(mesh, Progress)


@pytest.mark.parametrize(("delays", "ports"), [({}, 12), ({"new_s": 100}, 36), ({"old_s": 100}, 44)])
def test_replacement_leaves_ports_of_small_nat_free(mesh: FakeFederation, delays: dict[str, float], ports: int) -> None:
    delay(mesh, **delays)
    restart(mesh)
    assert 0 < CONNECTIONS * mesh.clusters["aks"].balancer.rounds <= ports


def test_replacement_continues_if_no_connection_arrives(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].balancer.is_target = lambda _: False
    assert UNOBSERVED_S <= restart(mesh) < 2 * UNOBSERVED_S
    (note,) = read_texts(mesh, Note)
    assert note.endswith("test connections from other datacenters reach no mesh gateway")


def test_replacement_continues_without_permission_to_connect(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.forbid("create", "pods/exec")
    assert restart(mesh) < UNOBSERVED_S
    (note,) = read_texts(mesh, Note)
    assert "pods/exec" in note


def test_replacement_continues_if_load_balancer_never_uses_some_pods(mesh: FakeFederation) -> None:
    change_primary(mesh, gateways=2)
    mesh.clusters["aks"].balancer.is_target = lambda pod: is_endpoint(pod) and "4-0" in pod["metadata"]["name"]
    assert restart(mesh) >= PARTLY_USED_S
    assert "the load balancer uses only 1 of 2 mesh gateways" in read_texts(mesh, Note)


@pytest.mark.parametrize(
    "action", [restart, lambda mesh: change_primary(mesh, gateways=2)], ids=["rotation", "changed values"]
)
@pytest.mark.usefixtures("outdated")
def test_kubernetes_replaces_pods_without_permission_to_change_them(
    mesh: FakeFederation, action: Callable[[FakeFederation], object]
) -> None:
    before = mesh.clusters["aks"].find(DEPLOYMENT)
    mesh.clusters["aks"].faults.forbid("patch", "pods")
    action(mesh)
    assert before["spec"] != mesh.clusters["aks"].find(DEPLOYMENT)["spec"]
    assert not gateway_replacement.is_interrupted(mesh.context(), mesh.federation.primary)


@pytest.mark.usefixtures("outdated")
def test_changed_values_keep_old_pod_until_load_balancer_uses_new_pods(mesh: FakeFederation) -> None:
    (old,) = read_gateways(mesh)
    delay(mesh, new_s=DELAY_S)
    begin = mesh.clock.monotonic()
    change_primary(mesh, values={"global": {"logLevel": "debug"}})
    assert mesh.clock.monotonic() - begin > DELAY_S
    assert old not in read_gateways(mesh)


def test_unchanged_pods_stay(mesh: FakeFederation) -> None:
    before = read_gateways(mesh)
    change_primary(mesh, values={"server": {"annotations": "changed: 'yes'"}})
    assert read_gateways(mesh).keys() == before.keys()
    assert not mesh.clusters["aks"].find(DEPLOYMENT)["spec"].get("paused")


@pytest.mark.usefixtures("outdated")
def test_next_run_resumes_paused_deployment(mesh: FakeFederation) -> None:
    cluster, strategy = mesh.clusters["aks"], {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    cluster.patch(DEPLOYMENT, {"spec": {"strategy": strategy}})
    gateway_replacement.pause_rollout(mesh.context(), mesh.federation.primary)
    runner.run(mesh.context())
    spec = cluster.find(DEPLOYMENT)["spec"]
    assert (spec.get("paused"), spec["strategy"]["rollingUpdate"]) == (None, strategy["rollingUpdate"])
    assert not any(DRAINING_LABEL in pod["metadata"]["labels"] for pod in read_gateways(mesh).values())


def test_pause_of_user_stays(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].patch(DEPLOYMENT, {"spec": {"paused": True}})
    change_primary(mesh, values={"server": {"annotations": "changed: 'yes'"}})
    assert mesh.clusters["aks"].find(DEPLOYMENT)["spec"]["paused"]
