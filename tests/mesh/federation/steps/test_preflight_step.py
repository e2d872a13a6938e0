"""Test the preflight checks, which run before anything changes."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import preflight_step
from meshkit.mesh.pki import certs

GOOD = ClusterFacts(
    "aks", "v1.34.4", uid="one", skew_s=0.0, context="aks", storage_class="standard", may_have_load_balancer=True
)
OTHER = replace(GOOD, datacenter="eks", uid="two")
SECRETS = Permission("create", "secrets", "", "consul")
REVIEWS = Permission("list", "statefulsets", "apps")


def find_problems(*clusters: ClusterFacts, state: State | None = None) -> list[str]:
    """Return the messages of all problems, and check that each has a hint."""
    problems = list(preflight_step.find_problems({c.datacenter: c for c in clusters}, state or State("mesh")))
    assert all(problem.hint for problem in problems)
    return [problem.message for problem in problems]


@pytest.mark.parametrize(
    ("changes", "lines"),
    [
        pytest.param({}, [], id="no problem"),
        pytest.param({"version": "v1.25.0"}, [], id="oldest supported version"),
        pytest.param({"version": "v1.24.17"}, ["aks: Kubernetes v1.24.17 is not supported"], id="unsupported version"),
        pytest.param({"version": "v2.0.1"}, [], id="new major version"),
        pytest.param({"version": "v1.30.9-gke.100"}, [], id="version with a suffix"),
        pytest.param({"version": "unheard-of"}, [], id="unknown version"),
        pytest.param(
            {"refused": (SECRETS,)},
            ["aks: no permission to create secrets in namespace consul"],
            id="missing permission in a namespace",
        ),
        pytest.param(
            {"refused": (SECRETS, REVIEWS)},
            [
                "aks: no permission to create secrets in namespace consul",
                "aks: no permission to list statefulsets.apps",
            ],
            id="several missing permissions",
        ),
        pytest.param(
            {"refused": (SECRETS,), "storage_class": ""},
            ["aks: no permission to create secrets in namespace consul"],
            id="unreadable StorageClass",
        ),
        pytest.param(
            {"storage_class": ""},
            ["aks: the cluster has no default StorageClass for the servers' volumes"],
            id="no default StorageClass",
        ),
        pytest.param({"namespace_phase": "Active"}, [], id="existing namespace"),
        pytest.param(
            {"namespace_phase": "Terminating"},
            ["aks: the namespace is being deleted"],
            id="terminating namespace",
        ),
        pytest.param(
            {"foreign_consul": ("default/consul-server",)},
            ["aks: the cluster has a Consul installation that is not from meshkit: StatefulSet default/consul-server"],
            id="foreign Consul",
        ),
        pytest.param({"may_have_load_balancer": False}, [], id="no load balancer"),
    ],
)
def test_checks_of_one_cluster(changes: dict[str, object], lines: list[str]) -> None:
    assert find_problems(replace(GOOD, **changes), OTHER) == lines


def test_permission_hint_contains_command() -> None:
    (problem,) = preflight_step.find_problems({"aks": replace(GOOD, refused=(SECRETS,))}, State("mesh"))
    assert "kubectl --context aks auth can-i create secrets -n consul" in problem.hint


@pytest.mark.parametrize(
    ("skews", "lines"),
    [
        pytest.param((0, 30), [], id="largest accepted difference"),
        pytest.param((-15, 15), [], id="clocks on both sides of this machine's"),
        pytest.param((-15.5, 15.5), ["the clock of aks is 31 s behind that of eks"], id="too large difference"),
        pytest.param((90, 0), ["the clock of eks is 90 s behind that of aks"], id="first clock ahead"),
        pytest.param((500, 500), [], id="wrong clock of this machine"),
    ],
)
def test_clocks_are_compared_with_each_other(skews: tuple[float, float], lines: list[str]) -> None:
    assert find_problems(replace(GOOD, skew_s=skews[0]), replace(OTHER, skew_s=skews[1])) == lines


def test_one_wrong_clock_causes_one_problem() -> None:
    gke = replace(GOOD, datacenter="gke", uid="three", skew_s=-120)
    assert find_problems(GOOD, replace(OTHER, skew_s=1), gke) == ["the clock of gke is 121 s behind that of eks"]


def test_contexts_of_same_cluster_are_rejected() -> None:
    assert find_problems(GOOD, replace(OTHER, uid="one")) == ["datacenters aks and eks are in the same cluster"]


def test_clusters_without_uid_are_not_the_same() -> None:
    assert find_problems(replace(GOOD, uid=""), replace(OTHER, uid="")) == []


def create_marker(mesh: FakeFederation, **changes: str) -> Marker:
    """Return the federation's marker for aks, with changes."""
    identity, authority = mesh.state.identity(), mesh.state.authority()
    assert identity
    assert authority
    return replace(Marker(identity.id, "mesh", "aks", authority.fingerprint), **changes)


@pytest.mark.parametrize(
    ("changes", "line"),
    [
        pytest.param({}, "", id="same federation"),
        pytest.param(
            {"federation_id": "another", "federation": "shop"},
            "aks: the cluster belongs to another federation named shop",
            id="another federation",
        ),
        pytest.param(
            {"ca_fingerprint": "another"},
            "aks: the cluster's CA differs from the CA in ",
            id="another CA",
        ),
        pytest.param(
            {"datacenter": "azure"},
            "aks: the cluster is already in the federation as datacenter azure",
            id="another name",
        ),
    ],
)
def test_cluster_must_match_federation(mesh: FakeFederation, changes: dict[str, str], line: str) -> None:
    found = find_problems(replace(GOOD, marker=create_marker(mesh, **changes)), OTHER, state=mesh.state)
    assert len(found) == bool(line)
    assert not line or found[0].startswith(line)


@pytest.mark.parametrize("lost", ["federation.json", "authority.pem", "secrets.json"])
def test_incomplete_state_directory_is_an_error(mesh: FakeFederation, lost: str) -> None:
    (mesh.state.path / lost).unlink()
    before = {name: cluster.everything() for name, cluster in mesh.clusters.items()}
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(mesh.context())
    assert len(raised.value.errors) == 2
    for problem in raised.value.errors:
        assert "whose state directory is missing or incomplete" in problem.message
        assert str(mesh.state.path) in problem.hint
        assert "backup" in problem.hint
    assert {name: cluster.everything() for name, cluster in mesh.clusters.items()} == before
    assert not (mesh.state.path / lost).exists()


def test_outdated_state_directory_is_an_error(mesh: FakeFederation) -> None:
    mesh.federation = replace(mesh.federation, datacenters=mesh.federation.datacenters[:1])
    mesh.state.save_identity(mesh.federation)
    with pytest.raises(MeshkitError, match=r"the cluster lists datacenters that .* doesn't contain: eks") as raised:
        preflight_step.plan(mesh.context())
    assert "restore the newest backup" in raised.value.hint


def test_installation_in_another_namespace_is_an_error(mesh: FakeFederation) -> None:
    mesh.federation = replace(
        mesh.federation, datacenters=tuple(replace(dc, namespace="other") for dc in mesh.federation.datacenters)
    )
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(mesh.context())
    for problem in raised.value.errors:
        assert "meshkit already installed Consul in namespace consul" in problem.message
        assert problem.hint.endswith("--consul-namespace consul")


def test_hint_contains_option_for_other_federation(mesh: FakeFederation) -> None:
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(replace(mesh.context(), state=State("prod")))
    assert [problem.hint for problem in raised.value.errors] == ["choose that federation: --federation mesh"] * 2


@pytest.mark.parametrize(
    ("wanted", "line"),
    [
        pytest.param("", "aks: the cluster has no default StorageClass for the servers' volumes", id="no default"),
        pytest.param("fast", "aks: the cluster has no StorageClass fast for the servers' volumes", id="another class"),
    ],
)
def test_missing_storage_class_is_named(wanted: str, line: str) -> None:
    assert find_problems(replace(GOOD, storage_class="", wanted_storage_class=wanted)) == [line]


def test_problems_of_all_clusters_are_reported_together(world: FakeFederation, tmp_path: Path) -> None:
    gke = world.add_cluster("gke")
    world.grow(("aks", "eks", "gke"))
    world.clusters["aks"].faults.unreachable = True
    world.clusters["eks"].faults.forbid("create", "secrets")
    gke.remove(Ref("StorageClass", "standard"))
    gke.gitversion = "v1.20.1"
    before = [world.clusters[name].everything() for name in ("aks", "eks", "gke")]
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(world.context())
    assert [error.message for error in raised.value.errors] == [
        "aks: can't connect to the API server",
        "eks: no permission to create secrets in namespace consul",
        "gke: Kubernetes v1.20.1 is not supported",
        "gke: the cluster has no default StorageClass for the servers' volumes",
    ]
    assert raised.value.message == "preflight found 4 problems and changed nothing"
    assert raised.value.hint
    assert [world.clusters[name].everything() for name in ("aks", "eks", "gke")] == before
    assert not world.state.path.exists()
    assert list(tmp_path.iterdir()) == []


def test_single_problem_is_not_wrapped(world: FakeFederation) -> None:
    world.clusters["eks"].faults.hang_s = 10
    with pytest.raises(UnreachableError, match=r"^eks: the API server did not respond within 10 s$"):
        preflight_step.plan(world.context())


def test_terminating_namespace_is_an_error(world: FakeFederation) -> None:
    world.clusters["eks"].put({"kind": "Namespace", "metadata": {"name": "consul"}})
    world.clusters["eks"].terminate("consul")
    with pytest.raises(MeshkitError, match="eks: the namespace is being deleted"):
        preflight_step.plan(world.context())


def test_foreign_consul_is_an_error(world: FakeFederation) -> None:
    labels = {"app": "consul", "component": "server"}
    spec = {"replicas": 1, "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "consul"}]}}}
    for namespace in ("consul", "shop"):
        metadata = {"name": "consul-server", "namespace": namespace, "labels": labels}
        world.clusters["aks"].put({"kind": "StatefulSet", "metadata": metadata, "spec": spec})
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(world.context())
    places = [error.message.rpartition(" ")[2] for error in raised.value.errors]
    assert places == ["consul/consul-server", "shop/consul-server"]


def test_existing_federation_passes(mesh: FakeFederation) -> None:
    assert preflight_step.plan(mesh.context()) == ()


def test_missing_load_balancer_is_only_noted(world: FakeFederation) -> None:
    status = {"allocatable": {"cpu": "2", "memory": "4Gi"}}
    world.clusters["eks"].put({"kind": "Node", "metadata": {"name": "eks-node"}, "spec": {}, "status": status})
    assert preflight_step.check_clusters(world.context(), has_consul=False) == ()
    notes = [event for event in world.events if isinstance(event, Note)]
    assert [note.scope for note in notes] == ["eks"]
    assert "may have no load balancer" in notes[0].text


def test_invalid_marker_is_an_error(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].patch(Ref("ConfigMap", "meshkit-federation", "consul"), {"data": {"federation.json": "{"}})
    with pytest.raises(MeshkitError, match="aks: ConfigMap meshkit-federation is invalid") as raised:
        preflight_step.plan(mesh.context())
    assert "kubectl --context aks" in raised.value.hint


def test_another_ca_is_an_error(mesh: FakeFederation) -> None:
    (mesh.state.path / "authority.pem").unlink()
    mesh.state.ensure_authority(certs.load_profile("ca"), mesh.clock.now())
    with pytest.raises(CombinedError) as raised:
        preflight_step.plan(mesh.context())
    assert all("the cluster's CA differs" in error.message for error in raised.value.errors)


def test_missing_helm_is_an_error(world: FakeFederation) -> None:

    def missing(name: str) -> NoReturn:
        raise UsageError(f"helm is not installed, asked for {name}")

    with pytest.raises(UsageError, match="helm is not installed"):
        preflight_step.plan(replace(world.context(), helm=missing))
    assert not world.state.path.exists()


def test_unsupported_downgrade_is_refused(mesh: FakeFederation) -> None:
    aks, eks = mesh.federation.datacenters
    older = replace(eks, values={"global": {"image": "hashicorp/consul:1.21.5"}})
    mesh.federation = replace(mesh.federation, datacenters=(aks, older))
    with pytest.raises(UsageError, match=r"eks: can't downgrade Consul from 2\.1\.1 to 1\.21\.5"):
        preflight_step.plan(mesh.context())
