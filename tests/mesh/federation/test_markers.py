"""Test the copy of the desired state for users who may not read Secrets."""

import json
from dataclasses import replace

import pytest

import released
from fakes.federation import FakeFederation, dump_for_release
from meshkit.base.errors import ForbiddenError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import markers, mesh_manifests, shared_state
from meshkit.mesh.federation.state_directory import State, find_unfinished
from meshkit.mesh.federation.state_files import GOSSIP, FederationIdentity
from meshkit.mesh.federation.steps import trust_step

MARKER = Ref("ConfigMap", mesh_manifests.FEDERATION_CONFIGMAP, "consul")
CANARY = "c4nary"
RELEASED_MARKER = """
import json, sys
from meshkit.federation import manifests
from meshkit.federation.state.state_directory import State
identity = State("mesh").identity()
print(json.dumps(manifests.create_marker(identity.federation, identity.federation.primary, identity.id, sys.argv[1])))
"""


@pytest.fixture
def world():
    made = FakeFederation()
    trust_step.act(made.context())
    return made


def load(world, name="other-machine"):
    """Return the state of a user who may not read Secrets."""
    for cluster in world.clusters.values():
        cluster.faults.forbid("get", "secrets")
    state = State(name)
    shared_state.refresh(state, world.state.identity(), lambda dc: world.clusters[dc.name], dict)
    shared_state.use_public_copy(state, world.state.identity(), lambda dc: world.clusters[dc.name])
    return state


def test_copy_has_only_listed_values(world):
    datacenter = replace(
        world.federation.primary,
        values={"global": {"image": "consul:1", "license": CANARY, "domain": {"key": CANARY}}},
        probe={"keeper": {"enabled": False, "token": CANARY}},
        gateway_annotations={"key": CANARY},
        api_server=f"https://ann:{CANARY}@aks.example",
    )
    federation = replace(world.federation, datacenters=(datacenter,), chart_repo=f"https://ann:{CANARY}@repo.example")
    text = markers.create_public_data(replace(world.state.identity(), federation=federation), ())[markers.STATE_KEY]
    assert CANARY not in text
    copied = FederationIdentity.parse(text.encode()).federation.primary
    assert (copied.values, copied.has_keeper) == ({"global": {"image": "consul:1"}}, False)


def test_copy_is_never_saved(world):
    state = load(world)
    assert state.identity() == world.state.identity()
    with pytest.raises(ForbiddenError), state.locked():
        pass
    with pytest.raises(ForbiddenError):
        state.save_identity(world.federation, generation=9)
    assert not state.path.exists()


def test_secondary_supplies_copy_while_primary_is_unreachable(world):
    world.clusters["aks"].faults.unreachable = True
    assert load(world).identity() == world.state.identity()


def test_newer_copy_replaces_outdated_state_directory(world):
    before = world.state.identity()
    world.federation = replace(world.federation, service_exports=True)
    shared_state.publish_everywhere(world.context())
    world.state.save_identity(before.federation, before.generation)
    assert load(world, "mesh").identity().federation.service_exports


def test_copy_has_unfinished_rotation(world):
    world.state.save_secrets(world.state.secrets().prepare([GOSSIP]))
    shared_state.publish(world.context())
    assert find_unfinished(load(world)) == ("gossip-key",)


def test_release_without_copy_removes_it(world, tmp_path_factory):
    (world.state.path / "federation.json").write_text(dump_for_release(world.state))
    primary = world.clusters["aks"]
    fingerprint = json.loads(primary.find(MARKER)["data"]["federation.json"])["ca_fingerprint"]
    release = released.extract("4a2324b73ee170df683548961c97a163fb22be78", tmp_path_factory.mktemp("release"))
    marker = json.loads(release.python(RELEASED_MARKER, fingerprint))
    assert mesh_manifests.needs_apply(marker, primary.find(MARKER))
    primary.apply(marker)
    with pytest.raises(ForbiddenError) as refused:
        load(world)
    assert refused.value.detail == shared_state.NO_COPY
