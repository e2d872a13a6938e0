"""Test the example Roles for exposures, and the error for a user without them."""

import json
from pathlib import Path

import pytest
import yaml

from fakes import saved_federations
from fakes.federation import officially
from fakes.proxies import FakeProxies
from meshkit.mesh.federation import runner
from meshkit.services.expose import exposer_permissions

EXAMPLE = Path(__file__).parents[2] / "docs/operations/examples/exposer.yaml"
EXPOSE = "expose eks/shop/backend aks/shop/backend --to aks/web"


@pytest.fixture
def federated(world):
    saved_federations.federate(world)
    FakeProxies(world)
    return world


def forbid(world, verb, resource):
    for cluster in world.clusters.values():
        cluster.faults.forbid(verb, resource)


def test_example_has_listed_rules():
    roles = [each["rules"] for each in yaml.safe_load_all(EXAMPLE.read_text()) if "rules" in each]
    found = [
        tuple(
            exposer_permissions.Rule(
                tuple(each["verbs"]), tuple(each["resources"]), *each["apiGroups"], tuple(each.get("resourceNames", ()))
            )
            for each in rules
        )
        for rules in roles
    ]
    assert found == list(exposer_permissions.SCOPES.values())


def test_rules_are_enough_for_official_chart(world, meshkit, monkeypatch):
    world.federation = officially(world.federation)
    runner.run(world.context())
    FakeProxies(world)
    rules = [rule for rules in exposer_permissions.SCOPES.values() for rule in rules]
    allowed = {(verb, resource) for rule in rules for verb in rule.verbs for resource in rule.resources}
    used = set()

    def record(verb, resource):
        used.add((verb, resource))
        return True

    for cluster in world.clusters.values():
        monkeypatch.setattr(cluster.faults, "allows", record)
    for line in (EXPOSE, f"{EXPOSE} --to eks/web", "expose list", "drain eks", "expose delete backend --yes"):
        assert meshkit(*line.split()).code == 0
    assert used - allowed == {("get", "version")}  # all users may read it
    assert ("create", "serviceintentions") in used


@pytest.mark.parametrize("line", [EXPOSE, "expose delete backend --yes", "drain eks", "shift backend aks=1"])
def test_missing_permission_shows_all_permissions(federated, meshkit, line):
    assert meshkit(*EXPOSE.split()).code == 0
    forbid(federated, "get", "configmaps")
    result = meshkit(*line.split())
    assert result.code == 1
    assert "cannot get resource configmaps" in result.err
    assert all(str(rule) in result.err for rules in exposer_permissions.SCOPES.values() for rule in rules)
    assert result.err.count("hint: ") == 1


def test_hidden_federation_shows_all_permissions(federated, meshkit, monkeypatch, tmp_path):
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other machine"))
    (tmp_path / "kubeconfig").write_text(json.dumps({"contexts": [{"name": "aks", "context": {}}]}))
    forbid(federated, "get", "configmaps")
    said = meshkit("drain", "eks").err
    assert "you may not read Consul's namespace in aks" in said
    assert "get, patch: secrets named meshkit-state" in said


@pytest.mark.usefixtures("federated")
def test_other_error_shows_no_permissions(meshkit):
    result = meshkit("drain", "eks", "unknown")
    assert (result.code, "permissions" in result.err) == (2, False)
