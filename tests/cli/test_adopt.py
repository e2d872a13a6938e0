"""Test ``meshkit federate --adopt`` with existing installations of the official chart."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from fakes import installations, snapshots
from fakes.consul import FakeConsul
from fakes.federation import FakeFederation, described, official_chart
from fakes.installations import CHART, Made, create_intermediate, install, values
from fakes.wan import MANAGEMENT
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner, server_certificates, shared_state
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationSecrets
from meshkit.mesh.pki.authority import find_series_end
from meshkit.mesh.pki.secret_types import GossipKey, Token

Meshkit = Callable[..., Any]


@pytest.fixture
def theirs() -> Made:
    return Made()


@pytest.fixture
def installed(world: FakeFederation, theirs: Made) -> FakeFederation:
    """Install Consul in both clusters, with the same CA and gossip key. Only aks has the CA key."""
    for name in ("aks", "eks"):
        given = values(name, meshGateway={"replicas": 2})
        own = theirs if name == "aks" else replace(theirs, bootstrap=Token.create())
        install(world.clusters[name], world.wan.helms[name], own, given, with_key=name == "aks")
        world.wan.store(name).tokens[own.bootstrap.reveal()] = {"AccessorID": name, "Policies": [{"Name": MANAGEMENT}]}
        world.wan.helms[name].repository["2.1.0"] = CHART
        world.wan.helms[name].installs.clear()
    return world


def interrupt(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> None:
    """Run ``meshkit federate --adopt``, and interrupt it when it calls the function ``name`` of ``owner``."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr(owner, name, interrupted)
        assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 130


def list_objects(world: FakeFederation) -> dict[str, list[str]]:
    """Return all objects and releases, except for pods."""
    return {
        name: [found for found in cluster.everything() if not found.startswith("Pod ")] + world.wan.helms[name].installs
        for name, cluster in world.clusters.items()
    }


def secrets(theirs: Made) -> list[str]:
    """Return the secret values of the installations."""
    return [theirs.gossip.reveal(), theirs.bootstrap.reveal(), *theirs.key_pem.splitlines()[1:-1]]


def test_adopt_keeps_ca_keys_and_values(meshkit: Meshkit, installed: FakeFederation, theirs: Made) -> None:
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 0, result.err
    assert result.out.startswith("federation mesh is ready after ")
    state = State("mesh")
    held, authority = state.secrets(), state.authority()
    assert held
    assert authority
    assert (held.gossip, held.tokens["bootstrap"]) == (theirs.gossip, theirs.bootstrap)
    assert authority.fingerprint == theirs.authority.fingerprint
    found = installed.wan.values("eks")
    assert found["connectInject"]["default"] is True
    assert found["meshGateway"]["replicas"] == 2
    assert found["global"]["federation"]["primaryDatacenter"] == "aks"
    assert not [secret for secret in secrets(theirs) if secret in result.out + result.err]


def test_adopt_first_saves_the_data_that_it_replaces(meshkit, installed, monkeypatch):
    installed.wan.store("eks").entries["service-defaults", "ledger"] = {"Kind": "service-defaults", "Name": "ledger"}
    interrupt(meshkit, monkeypatch, runner, "run")
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    assert ("service-defaults", "ledger") not in installed.wan.store("eks").entries
    folder = State("mesh").path / "backups"
    assert b"ledger" in snapshots.read((folder / "before-adoption-eks.snap").read_bytes())
    (backup,) = folder.glob("*.backup")
    assert "CA key: included" in meshkit("backup", "inspect", str(backup)).out


def test_adopt_changes_nothing_without_a_backup(meshkit, installed, monkeypatch):
    before = list_objects(installed)
    monkeypatch.setattr(FakeConsul, "snapshot", lambda _: b"half")
    assert "can't back up Consul's data" in meshkit("federate", "--adopt", "aks", "eks", "--yes").err
    assert (list_objects(installed), State("mesh").identity()) == (before, None)


@pytest.mark.usefixtures("installed")
def test_adopted_ca_stays_when_a_cluster_leaves(meshkit, theirs):
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    result = meshkit("leave", "eks", "--yes")
    assert (result.code, "meshkit did not create this CA" in result.err) == (1, True), result.err
    assert State("mesh").ca_certificate() == theirs.authority.certificate_pem
    assert "meshkit rotate ca" in meshkit("status").out


def test_adopted_servers_get_keeper_and_future_certificates_of_their_ca(meshkit, installed, theirs):
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    now = installed.clock.now()
    for dc in installed.federation.datacenters:
        cluster = installed.clusters[dc.name]
        assert cluster.get(Ref("Deployment", "mesh-keeper", "consul"))
        series = server_certificates.read_future(cluster, dc)
        assert find_series_end(series.dump(), theirs.authority.certificate_pem, now).year == now.year + 5
        assert json.loads(installed.wan.values(dc.name)["server"]["extraConfig"])["auto_reload_config"]


def test_dry_run_shows_plan_without_secrets(meshkit: Meshkit, installed: FakeFederation, theirs: Made) -> None:
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "--dry-run")
    assert result.code == 0, result.err
    assert "adoption creates federation mesh: aks (primary), eks" in result.out
    assert "aks: meshkit copies the CA key from secret consul-ca-key" in result.out
    assert "eks: the primary's ACL tokens, policies, config entries and intentions replace" in result.out
    assert list_objects(installed) == before
    assert not installed.state.path.exists()
    assert not [secret for secret in secrets(theirs) if secret in result.out]


def test_adopt_requires_confirmation(meshkit: Meshkit, installed: FakeFederation) -> None:
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks")
    assert result.code == 2
    assert "adoption creates federation mesh" in result.err
    assert list_objects(installed) == before


def test_adopt_reports_all_differences(meshkit: Meshkit, installed: FakeFederation) -> None:
    other = Made()
    install(installed.clusters["eks"], installed.wan.helms["eks"], other, values("aks"))
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "meshkit: error: can't adopt these installations as one federation; no changes were made" in result.err
    for text in (
        "2 clusters use the datacenter name aks",
        "the installations have different CAs",
        "the installations have different gossip keys",
    ):
        assert text in result.err
    assert "✘  ca " in result.err
    assert list_objects(installed) == before
    found = json.loads(meshkit("federate", "--adopt", "aks", "eks", "--dry-run", "--output", "json").out)
    assert found["possible"] is False
    assert {fact["fact"] for fact in found["facts"] if fact["differs"]} == {"datacenter", "ca", "gossip key"}


def test_intermediate_ca_is_refused(meshkit: Meshkit, world: FakeFederation) -> None:
    theirs = Made(create_intermediate())
    for name in ("aks", "eks"):
        install(world.clusters[name], world.wan.helms[name], theirs, values(name))
    before = list_objects(world)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "aks and eks: the CA is an intermediate" in result.err
    assert list_objects(world) == before
    assert not world.state.path.exists()


def test_unreachable_repository_needs_local_chart(meshkit: Meshkit, installed: FakeFederation) -> None:
    for helm in installed.wan.helms.values():
        helm.repository.clear()
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "preflight found 2 problems and changed nothing" in result.err
    assert list_objects(installed) == before
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes", "--chart", str(CHART)).code == 0
    assert installed.federation.chart_path == str(CHART)


def test_plan_lists_value_that_the_chart_ignores(meshkit, world, theirs, monkeypatch, tmp_path):
    chart = official_chart(tmp_path, "1.9.11", "1.22.7")  # meshkit knows the keys of this version
    monkeypatch.setattr(installations, "CHART", chart)
    for name, extra in {"aks": {}, "eks": {"controller": {"enabled": True}}}.items():
        install(world.clusters[name], world.wan.helms[name], theirs, values(name, **extra), with_key=name == "aks")
        world.wan.helms[name].repository["1.9.11"] = chart
    result = meshkit("federate", "--adopt", "aks", "eks", "--dry-run")
    assert result.code == 0, result.err
    assert "eks: meshkit removes controller from the release" in result.out


def test_preflight_problem_is_refused_before_changes(meshkit: Meshkit, installed: FakeFederation) -> None:
    installed.clusters["eks"].gitversion = "v1.20.0"
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "eks: Kubernetes v1.20.0 is not supported" in result.err
    assert list_objects(installed) == before
    assert not installed.state.path.exists()


@pytest.mark.parametrize(
    "place",
    [
        pytest.param((State, "save_authority"), id="before the CA"),
        pytest.param((State, "save_secrets"), id="before the secrets"),
        pytest.param((shared_state, "publish_everywhere"), id="before the markers"),
        pytest.param((runner, "run"), id="after the markers"),
    ],
)
def test_adopt_continues_after_interruption(
    meshkit: Meshkit, installed: FakeFederation, theirs: Made, monkeypatch: pytest.MonkeyPatch, place: tuple[Any, str]
) -> None:
    interrupt(meshkit, monkeypatch, *place)
    marked = installed.clusters["eks"].find(Ref("ConfigMap", "meshkit-federation", "consul"))
    assert bool(marked) is (place[0] is runner)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 0, result.err
    authority, held = State("mesh").authority(), State("mesh").secrets()
    assert authority
    assert authority.fingerprint == theirs.authority.fingerprint
    assert held
    assert (held.gossip, held.tokens["bootstrap"]) == (theirs.gossip, theirs.bootstrap)


def test_destroy_refuses_unmarked_installations(
    meshkit: Meshkit, installed: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupt(meshkit, monkeypatch, shared_state, "publish_everywhere")
    before = list_objects(installed)
    result = meshkit("destroy", "--yes")
    assert result.code == 1
    text = "aks: the cluster has a Consul installation without a marker of federation mesh: Helm release consul"
    assert text in result.err
    assert "leave the cluster unchanged: add --skip eks" in result.err
    assert list_objects(installed) == before
    assert meshkit("destroy", "--skip", "aks", "--skip", "eks", "--yes").code == 0
    assert list_objects(installed) == before
    assert not installed.state.path.exists()


@pytest.mark.parametrize("order", [("aks", "eks"), ("eks", "aks")], ids=["as before", "the other way round"])
def test_second_run_uses_stored_values(meshkit: Meshkit, installed: FakeFederation, order: tuple[str, str]) -> None:
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    before = {name: installed.wan.values(name) for name in order}
    upgraded = {name: list(helm.installs) for name, helm in installed.wan.helms.items()}
    noted = State("mesh").identity()
    assert meshkit("federate", "--adopt", *order, "--yes").code == 0
    assert {name: installed.wan.values(name) for name in order} == before
    assert {name: helm.installs for name, helm in installed.wan.helms.items()} == upgraded
    assert State("mesh").identity() == noted


def test_second_run_keeps_primary(meshkit: Meshkit, installed: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    interrupt(meshkit, monkeypatch, shared_state, "publish_everywhere")
    refused = meshkit("federate", "--adopt", "eks", "aks", "--primary", "eks", "--yes")
    assert refused.code == 2
    assert "the primary is aks and can't be changed to eks" in refused.err
    assert meshkit("federate", "--adopt", "eks", "aks", "--yes").code == 0
    assert installed.federation.primary.name == "aks"


def test_adopting_another_cluster_keeps_existing_ones(
    meshkit: Meshkit, installed: FakeFederation, theirs: Made
) -> None:
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    gke = installed.add_cluster("gke")
    install(gke, installed.wan.helms["gke"], theirs, values("gke"))
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "gke", "--yes")
    assert result.code == 1
    assert "aks: Consul already belongs to federation mesh" in result.err
    assert list_objects(installed) == before


def test_adopted_federation_has_nothing_to_change(meshkit: Meshkit, installed: FakeFederation) -> None:
    assert meshkit("federate", "--adopt", "aks", "eks", "--yes").code == 0
    assert meshkit("federate", "aks", "eks", "--dry-run").out.splitlines()[-1] == "nothing to change"
    assert installed.federation.primary.name == "aks"


def test_adopt_refuses_name_of_other_federation(meshkit: Meshkit, installed: FakeFederation) -> None:
    State("mesh").save_identity(installed.federation)
    State("mesh").save_authority(Made().authority)
    State("mesh").save_secrets(FederationSecrets(GossipKey.create(), {}))
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "contains a federation with another CA" in result.err


def test_state_without_ca_belongs_to_same_clusters_only(meshkit: Meshkit, installed: FakeFederation) -> None:
    State("mesh").save_identity(described(("aks", "gke")))
    before = list_objects(installed)
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 1
    assert "contains a federation of other clusters" in result.err
    assert list_objects(installed) == before


@pytest.mark.usefixtures("installed")
@pytest.mark.parametrize(
    ("arguments", "code", "says"),
    [
        pytest.param(["aks"], 2, "--adopt needs at least two different contexts", id="one context"),
        pytest.param(["aks", "aks"], 2, "two different contexts", id="the same twice"),
        pytest.param(
            ["aks", "eks", "--servers", "3"], 2, "--adopt can't be combined", id="an option that changes them"
        ),
        pytest.param(["-f", "mesh.yaml"], 2, "--adopt can't be combined", id="a file"),
        pytest.param(["aks", "eks", "--gitops"], 2, "--adopt can't be combined", id="with gitops"),
        pytest.param(["aks", "eks", "--canary", "eks"], 2, "--adopt can't be combined", id="with a canary"),
        pytest.param(["aks", "eks", "--parallel", "2"], 2, "--adopt can't be combined", id="several at a time"),
        pytest.param(["aks", "eks", "--share-ca-key"], 2, "--adopt can't be combined", id="with a shared CA key"),
        pytest.param(
            ["aks", "eks", "--chart", "light"], 2, "only installations of the official chart", id="the light chart"
        ),
        pytest.param(["aks", "eks", "--chart", "nowhere"], 2, "nowhere", id="a chart that is not there"),
        pytest.param(["aks", "eks", "--chart-version", "1.9.7"], 2, "is older than the installed", id="an old chart"),
        pytest.param(["aks", "eks", "--primary", "gke"], 2, "no datacenter is named gke", id="an unknown primary"),
    ],
)
def test_invalid_arguments_are_refused(meshkit: Meshkit, arguments: list[str], code: int, says: str) -> None:
    result = meshkit("federate", "--adopt", *arguments)
    assert (result.code, result.out) == (code, ""), result.err
    assert says in result.err
    assert "hint: " in result.err


@pytest.mark.usefixtures("installed")
def test_federate_suggests_adopt(meshkit: Meshkit) -> None:
    result = meshkit("federate", "aks", "eks", "--chart", "light")
    assert result.code == 1
    assert "let meshkit manage it: meshkit federate --adopt" in result.err
