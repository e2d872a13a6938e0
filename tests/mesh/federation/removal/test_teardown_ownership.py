"""Test that meshkit deletes only installations that belong to the federation."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

import pytest

from fakes import plans
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation, officially
from fakes.installations import Made, install, values
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.removal import teardown

MARKER = Ref("ConfigMap", "meshkit-federation", "consul")
SERVER = {"app": "consul", "component": "server"}


def destroy(world: FakeFederation) -> None:
    teardown.remove_datacenters(
        plans.for_removal(world.context()), world.federation.datacenters, lambda dc: f"--skip {dc.name}"
    )


def everything(world: FakeFederation) -> dict[str, list[str]]:
    """Return the objects in all clusters except for pods, which the fake re-creates."""
    return {
        name: [found for found in cluster.everything() if not found.startswith("Pod ")]
        for name, cluster in world.clusters.items()
    }


def change_marker(world: FakeFederation, **changes: str) -> None:
    """Change fields of the marker in eks."""
    found = world.clusters["eks"].find(MARKER)
    assert found
    described = json.loads(found["data"]["federation.json"]) | changes
    world.clusters["eks"].put(found | {"data": {"federation.json": json.dumps(described)}})


def replace_consul(world: FakeFederation) -> None:
    """Delete the marker and install another Consul next to Secrets of meshkit."""
    world.clusters["eks"].remove(MARKER)
    world.wan.helms["eks"].uninstall("consul", "consul")
    install(world.clusters["eks"], world.wan.helms["eks"], Made(), values("eks"))


def only(world: FakeFederation, kind: str, name: str, namespace: str) -> None:
    """Replace eks with a cluster that contains only this object of a Consul installation."""
    bare = FakeCluster("eks", world.clock)
    for each in ("consul", "other"):
        bare.put({"kind": "Namespace", "metadata": {"name": each}})
    spec = {"replicas": 1, "template": {"metadata": {"labels": SERVER}, "spec": {"containers": []}}}
    bare.put({"kind": kind, "metadata": {"name": name, "namespace": namespace, "labels": SERVER}, "spec": spec})
    world.clusters["eks"] = bare
    world.wan.helms["eks"].uninstall("consul", "consul")


NOBODY_KNOWS = "eks: the cluster has a Consul installation without a marker of federation mesh: "


@pytest.mark.parametrize(
    ("spoil", "says"),
    [
        pytest.param(
            lambda world: change_marker(world, id="00000000-0000-0000-0000-000000000000", name="shop"),
            "eks: the cluster belongs to another federation, shop",
            id="marker of another federation",
        ),
        pytest.param(
            lambda world: change_marker(world, datacenter="aks"),
            "eks: the cluster belongs to datacenter aks of this federation",
            id="marker of another datacenter",
        ),
        pytest.param(
            replace_consul,
            f"{NOBODY_KNOWS}Helm release consul, StatefulSet consul/consul-server, "
            "persistentvolumeclaim/data-consul-consul-server-0",
            id="another Consul in the same namespace",
        ),
        pytest.param(
            lambda world: only(world, "StatefulSet", "consul-server", "other"),
            f"{NOBODY_KNOWS}StatefulSet other/consul-server",
            id="another Consul in another namespace",
        ),
        pytest.param(
            lambda world: only(world, "PersistentVolumeClaim", "data-0", "consul"),
            f"{NOBODY_KNOWS}persistentvolumeclaim/data-0",
            id="only data",
        ),
    ],
)
def test_foreign_consul_is_kept_everywhere(
    mesh: FakeFederation, spoil: Callable[[FakeFederation], None], says: str
) -> None:
    """The federation's other installations are kept too. The hint contains the option that skips this cluster."""
    spoil(mesh)
    before = everything(mesh)
    with pytest.raises(MeshkitError) as raised:
        destroy(mesh)
    assert raised.value.message == says
    assert raised.value.hint.endswith("leave the cluster unchanged: --skip eks")
    assert everything(mesh) == before
    teardown.remove_datacenters(plans.for_removal(mesh.context()), (mesh.federation.primary,), str)
    assert everything(mesh) == before | {"aks": FakeCluster("aks").everything()}


def test_release_of_meshkit_needs_no_marker(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(MARKER)
    destroy(mesh)
    assert mesh.clusters["eks"].everything() == FakeCluster("eks").everything()


def test_destroy_works_without_state_directory(mesh: FakeFederation) -> None:
    mesh.state.remove()
    change_marker(mesh, name="shop")
    with pytest.raises(MeshkitError, match="eks: the cluster belongs to another federation, shop"):
        destroy(mesh)
    change_marker(mesh, name="mesh")
    destroy(mesh)
    assert mesh.clusters["eks"].everything() == FakeCluster("eks").everything()


def test_unchecked_cluster_is_kept(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster that was unreachable during the check stays unchanged, even if it responds later."""
    eks = mesh.clusters["eks"]
    plain, before, silent = eks.get, eks.everything(), iter([True])

    def get(ref: Ref) -> Manifest | None:
        if next(silent, False):
            raise UnreachableError("can't connect to the API server", scope="eks")
        return plain(ref)

    context = plans.for_removal(mesh.context())
    monkeypatch.setattr(eks, "get", get)
    with pytest.raises(UnreachableError) as raised:
        teardown.remove_datacenters(context, context.clusters, lambda dc: f"--skip {dc.name}")
    assert raised.value.hint == "check the connection, or skip the cluster if it no longer exists: --skip eks"
    assert eks.everything() == before
    assert mesh.clusters["aks"].everything() == FakeCluster("aks").everything()


@pytest.mark.long
@pytest.mark.parametrize("describe", [lambda light: light, officially], ids=["light", "official"])
def test_federation_is_removable_after_interruption_at_any_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, describe: Callable[[Federation], Federation]
) -> None:

    def run(place: int) -> tuple[FakeFederation, Killer]:
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / str(place)))
        world, killer = FakeFederation(), Killer(place, "after")
        world.federation = describe(world.federation)
        with pytest.raises(Killed) if place else nullcontext():
            runner.run(world.context(killer=killer))
        return world, killer

    writes = run(0)[1].writes
    assert writes > 20
    for place in range(1, writes + 1):
        world, _ = run(place)
        teardown.destroy_federation(plans.for_removal(world.context()), world.federation.datacenters)
        for name, cluster in world.clusters.items():
            assert cluster.everything() == FakeCluster(name).everything(), f"write {place}"
        assert not world.state.path.exists(), f"write {place}"
