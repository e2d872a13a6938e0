"""Test ``federate`` with the official chart."""

from __future__ import annotations

import base64
import json

import pytest

from fakes.federation import FakeFederation, officially
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import SERVER_API, SERVER_SETTINGS, TOKENS
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.state_directory import State


@pytest.fixture
def world() -> FakeFederation:
    """Return two new clusters and a federation with the official chart."""
    made = FakeFederation()
    made.federation = officially(made.federation)
    return made


def test_second_run_changes_nothing(world: FakeFederation) -> None:
    runner.run(world.context())
    again = {step.name: step.changes for step in runner.run(world.context())}
    assert {name for name, changes in again.items() if changes} == {"verify"}
    assert [helm.installs for helm in world.wan.helms.values()] == [["consul", "mesh-probe"]] * 2


def test_meshkit_creates_only_probe_token(world: FakeFederation) -> None:
    runner.run(world.context())
    held = world.state.secrets()
    assert held is not None
    known = {name for name, token in held.tokens.items() if token.reveal() in world.wan.store("eks").tokens}
    assert known == {"bootstrap", "replication", "probe"}


def test_cluster_has_only_tokens_that_its_chart_needs(world: FakeFederation) -> None:
    runner.run(world.context())
    for name, cluster in world.clusters.items():
        secrets = {secret["metadata"]["name"] for secret in cluster.list("Secret", "consul")}
        tokens = {"replication", "probe"} | ({"bootstrap"} if name == "aks" else set())
        assert secrets & set(TOKENS.values()) == {TOKENS[token] for token in tokens}
        service = cluster.find(Ref("Service", SERVER_API, "consul"))
        settings = cluster.find(Ref("ConfigMap", SERVER_SETTINGS, "consul"))
        assert service
        assert settings
        assert json.loads(settings["data"]["meshkit.json"])["advertise_addr_wan"] == service["spec"]["clusterIP"]


def test_marker_contains_chart(world: FakeFederation) -> None:
    runner.run(world.context())
    kube = {dc.context: world.clusters[dc.name] for dc in world.federation.datacenters}
    found = federation_lookup.discover(kube, "consul").federation
    assert (found.official, found.chart_version) == (True, "2.1.0")
    marker = world.clusters["eks"].find(Ref("ConfigMap", FEDERATION_CONFIGMAP, "consul"))
    assert marker is not None
    assert json.loads(marker["data"]["federation.json"])["chart"] == "hashicorp"
    identity = State("mesh").identity()
    assert identity is not None
    assert identity.federation == world.federation


def test_values_contain_no_secrets(world: FakeFederation) -> None:
    runner.run(world.context())
    held = world.state.secrets()
    assert held is not None
    secrets = [token.reveal() for token in held.tokens.values()] + [held.gossip.reveal()]
    for helm in world.wan.helms.values():
        text = json.dumps([helm.values(name, "consul") for name in ("consul", "mesh-probe")])
        assert not [
            secret for secret in secrets if secret in text or base64.b64encode(secret.encode()).decode() in text
        ]
