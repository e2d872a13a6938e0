"""Test how the clusters and state directories share the federation's state."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation, described
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.files.formats import NewerVersionError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.federation import runner, shared_state
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationIdentity
from meshkit.mesh.federation.steps import trust_step

SECRET = Ref("Secret", "meshkit-state", "consul")
Elsewhere = Callable[[], State]


@pytest.fixture
def elsewhere(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Elsewhere:
    """Return a function that opens the state on another machine, which has only the kubeconfig contexts."""
    known = mesh.state.identity()
    assert known

    def load() -> State:
        with monkeypatch.context() as patched:
            patched.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
            state = State("mesh")
        shared_state.refresh(state, known, open_cluster(mesh), dict)
        return state

    return load


def open_cluster(mesh: FakeFederation) -> Callable[[Datacenter], Kube]:
    return lambda dc: mesh.clusters[dc.context]


def change(mesh: FakeFederation, **options: Any) -> None:
    mesh.federation = described(**options)
    trust_step.act(mesh.context())


def generation(state: State) -> int:
    identity = state.identity()
    assert identity
    return identity.generation


def edit(mesh: FakeFederation, datacenter: str, **changes: object) -> None:
    """Change the desired state in a cluster."""
    found = mesh.clusters[datacenter].find(SECRET)
    assert found
    content = json.loads(base64.b64decode(found["data"]["federation.json"])) | changes
    data = {"federation.json": base64.b64encode(json.dumps(content).encode()).decode()}
    mesh.clusters[datacenter].patch(SECRET, {"data": data})


def test_each_change_increments_generation(mesh: FakeFederation) -> None:
    assert generation(mesh.state) == 1
    runner.run(mesh.context())
    assert generation(mesh.state) == 1
    change(mesh, gateways=2)
    assert generation(mesh.state) == 2


def test_another_machine_gets_all_but_the_private_keys(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    there = elsewhere()
    assert there.identity() == mesh.state.identity()
    assert there.secrets() == mesh.state.secrets()
    assert there.ca_certificate() == mesh.state.ca_certificate()
    assert not there.has_ca_key()
    with pytest.raises(MeshkitError, match="signing a certificate needs the CA key") as raised:
        there.authority()
    assert "meshkit ca import" in raised.value.hint
    assert not there.path.exists()
    with there.locked():
        assert {file.name for file in there.path.iterdir()} >= {"federation.json", "secrets.json", "authority.pem"}


def test_secondaries_have_no_tokens(mesh: FakeFederation) -> None:
    names = {name: set((cluster.find(SECRET) or {})["data"]) for name, cluster in mesh.clusters.items()}
    assert names == {"aks": {"federation.json", "secrets.json", "authority.pem"}, "eks": {"federation.json"}}


def test_newer_settings_replace_older_ones(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    with elsewhere().locked():
        pass
    change(mesh, gateways=2)
    identity = elsewhere().identity()
    assert identity
    assert [dc.gateways for dc in identity.federation.datacenters] == [2, 2]


def test_settings_that_no_cluster_has_yet_are_kept(mesh: FakeFederation) -> None:
    """If a run is killed before it stores new settings in a cluster, the next run continues with these settings."""
    wanted = mesh.state.save_identity(described(gateways=2))
    state = mesh.state
    shared_state.refresh(state, wanted, open_cluster(mesh), dict)
    assert state.identity() == wanted


def test_outdated_run_cannot_store_its_settings(mesh: FakeFederation) -> None:
    outdated = mesh.state.identity()
    change(mesh, gateways=2)
    assert outdated
    mesh.state.save_identity(outdated.federation, outdated.generation)
    mesh.federation = described(servers=3)
    with pytest.raises(MeshkitError, match="another run changed the federation") as raised:
        shared_state.publish(mesh.context())
    assert raised.value.hint == "run the command again"


def test_simultaneous_changes_are_not_overwritten(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """If another run stores its settings after this run has read the old settings, this run fails."""
    read = shared_state.read

    def read_and_interrupt(kube: Kube, namespace: str) -> shared_state.Copy | None:
        found = read(kube, namespace)
        edit(mesh, "aks", generation=2)
        return found

    monkeypatch.setattr(shared_state, "read", read_and_interrupt)
    mesh.federation = described(gateways=2)
    with pytest.raises(MeshkitError, match="another run changed the federation"):
        shared_state.publish(mesh.context())


def test_lost_primary_leaves_newest_copy(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    mesh.add_cluster("gke")
    mesh.grow(("aks", "eks", "gke"))
    runner.run(mesh.context())
    edit(mesh, "gke", generation=9)
    mesh.clusters["aks"].faults.unreachable = True
    known = mesh.state.identity()
    assert known
    shared_state.refresh(state := elsewhere(), known, open_cluster(mesh), dict)
    assert generation(state) == 9
    with state.locked():
        assert [file.name for file in state.path.iterdir()] == ["lock"], "an administrator of gke can change its copy"


def test_contexts_of_new_datacenters_are_searched(mesh: FakeFederation) -> None:
    known = mesh.state.identity()
    assert known
    mesh.add_cluster("gke")
    mesh.grow(("aks", "eks", "gke"))
    trust_step.act(mesh.context())
    mesh.state.save_identity(known.federation, known.generation)
    state = mesh.state
    shared_state.refresh(state, known, open_cluster(mesh), lambda: {"gke": "my-gke", "aks": "other"})
    identity = state.identity()
    assert identity
    assert [dc.context for dc in identity.federation.datacenters] == ["aks", "eks", "my-gke"]


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        pytest.param("new-aks", "new-aks", id="new cluster"),
        pytest.param("eks", "aks", id="a secondary that pretends to be the primary"),
    ],
)
def test_recovered_primary_is_searched(mesh: FakeFederation, found: str, expected: str) -> None:
    # Another machine has recovered the primary in a new cluster.
    known = mesh.state.identity()
    assert known
    clusters = {"eks": mesh.clusters["eks"], "new-aks": mesh.clusters["aks"]}
    for name in mesh.clusters:
        edit(mesh, name, generation=9)

    def open_cluster(datacenter: Datacenter) -> Kube:
        if datacenter.context not in clusters:
            raise UnreachableError("the cluster no longer exists")
        return clusters[datacenter.context]

    state = mesh.state
    shared_state.refresh(state, known, open_cluster, lambda: {"aks": found, "eks": "eks"})
    identity = state.identity()
    assert identity
    assert [dc.context for dc in identity.federation.datacenters] == [expected, "eks"]
    assert state.is_confirmed is (found == expected)


def test_state_directory_without_generation_is_migrated(mesh: FakeFederation) -> None:
    # The first versions of meshkit stored the desired state only in the state directory.
    for cluster in mesh.clusters.values():
        cluster.remove(SECRET)
    path = mesh.state.path / "federation.json"
    content = json.loads(path.read_text())
    del content["generation"]
    path.write_text(json.dumps(content))
    before = mesh.state.identity()
    assert before
    state = mesh.state
    shared_state.refresh(state, before, open_cluster(mesh), dict)
    assert state.identity() == before
    runner.run(mesh.context())
    assert generation(mesh.state) == 2
    assert all(cluster.find(SECRET) for cluster in mesh.clusters.values())


def test_unpublished_federation_gives_way_to_another(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    """Two operators can create the federation at the same moment.

    The second operator continues with the CA of the first operator.
    """
    there = elsewhere()
    with there.locked():
        lost = replace(FederationIdentity("11111111-1111-4111-8111-111111111111", described()), generation=0)
        (there.path / "federation.json").write_bytes(lost.dump())
        (there.path / "authority.pem").write_bytes(b"-----BEGIN PRIVATE KEY-----")
    again = elsewhere()
    assert again.identity() == mesh.state.identity()
    assert again.ca_certificate() == mesh.state.ca_certificate()


def test_other_federation_with_same_name_is_kept(mesh: FakeFederation) -> None:
    ours = mesh.state.identity()
    edit(mesh, "aks", id="11111111-1111-4111-8111-111111111111", generation=7)
    assert ours
    state = mesh.state
    shared_state.refresh(state, ours, open_cluster(mesh), dict)
    assert state.identity() == ours


@pytest.mark.parametrize("unreachable", [False, True], ids=["in the primary", "in a copy"])
def test_newer_format_is_refused(mesh: FakeFederation, *, unreachable: bool) -> None:
    known = mesh.state.identity()
    assert known
    edit(mesh, "eks" if unreachable else "aks", future=1)
    mesh.clusters["aks"].faults.unreachable = unreachable
    with pytest.raises(NewerVersionError, match=r"a newer version of meshkit changed the federation \(.* unknown key"):
        shared_state.refresh(mesh.state, known, open_cluster(mesh), dict)


def test_damaged_copy_is_reported(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].patch(SECRET, {"data": {"federation.json": "e30="}})
    with pytest.raises(MeshkitError, match="aks: Secret meshkit-state is damaged") as raised:
        shared_state.read(mesh.clusters["aks"], "consul")
    assert "delete secret meshkit-state" in raised.value.hint


def test_shared_ca_key_is_encrypted(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    exported = mesh.state.export_ca(b"secret")
    assert b"BEGIN PRIVATE KEY" not in exported
    shared_state.share_ca_key(mesh.context(), exported)
    there = elsewhere()
    assert there.has_ca_key()
    with pytest.raises(MeshkitError, match="the CA key is encrypted"):
        there.authority()
    assert there.export_ca(b"secret")


def test_renewed_certificate_of_another_machine_is_used(mesh: FakeFederation, elsewhere: Elsewhere) -> None:
    there = elsewhere()
    assert trust_step.plan(mesh.context(state=there)) == ()
    assert there.server_certificate("eks") == mesh.state.server_certificate("eks")
    mesh.clock.advance(300 * 86_400)
    trust_step.act(mesh.context())
    assert trust_step.plan(mesh.context(state=there)) == ()
    assert there.server_certificate("eks") == mesh.state.server_certificate("eks")


def test_stored_state_loses_value_that_chart_refuses(mesh: FakeFederation) -> None:
    known = mesh.state.identity()
    assert known
    stored = json.loads(known.dump())
    stored["datacenters"][0]["probe"] = {"networkPolicies": {"enabled": True, "apiServerCIDRs": ["10.0.0.0/16"]}}

    found = FederationIdentity.parse(json.dumps(stored).encode())

    assert found.federation.datacenters[0].probe == {"networkPolicies": {"enabled": True}}
