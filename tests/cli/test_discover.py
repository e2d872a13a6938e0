"""Test ``meshkit discover`` and ``meshkit federate --tag``."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from base.platforms import nodes
from fakes.federation import FakeFederation
from meshkit.cli import completion
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref

Meshkit = Callable[..., Any]


@pytest.fixture(autouse=True)
def kubeconfig(tmp_path: Path, world: FakeFederation) -> None:
    """Write a kubeconfig with both clusters and an unreachable cluster."""
    write(tmp_path, "aks", "eks", "gone")
    world.clusters["eks"].put({"kind": "Node", **nodes.EKS, "metadata": nodes.EKS["metadata"] | {"name": "eks-node"}})


@pytest.fixture(autouse=True)
def present(monkeypatch: pytest.MonkeyPatch, world: FakeFederation) -> None:
    """Replace the system clock with the fake clusters' clock."""
    monkeypatch.setattr("meshkit.clusters.backends.clock.SystemClock.now", lambda _: world.clock.now())


def write(tmp_path: Path, *contexts: str) -> None:
    content = {
        "contexts": [{"name": name, "context": {"cluster": name, "user": "u"}} for name in contexts],
        "clusters": [{"name": name, "cluster": {"server": f"https://{name}.example"}} for name in contexts],
        "users": [{"name": "u", "user": {}}],
    }
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(content))


def label(world: FakeFederation, cluster: str, **labels: str) -> None:
    world.clusters[cluster].patch(Ref("Namespace", "kube-system"), {"metadata": {"labels": labels}})


def test_table_shows_contexts_and_problems(meshkit: Meshkit, world: FakeFederation) -> None:
    label(world, "aks", env="prod")
    result = meshkit("discover")
    assert result.code == 0, result.err
    lines = [line.split() for line in result.out.splitlines()]
    assert lines[0] == ["CONTEXT", "CLOUD", "REGION", "KUBERNETES", "NODES", "FEDERATION", "JOINS", "TAGS"]
    assert lines[1] == ["aks", "meshkit", "lab", "-", "v1.34.4", "1", "-", "yes", "env=prod"]
    assert lines[2] == ["eks", "EKS", "eu-west-1", "v1.34.4", "1", "-", "yes", "-"]
    assert lines[3] == ["gone", "-", "-", "-", "-", "-", "no", "-"]
    assert result.out.splitlines()[4] == "! gone: there is no context gone"


def test_json_contains_tags_and_roles(meshkit: Meshkit, world: FakeFederation) -> None:
    meshkit("federate", "aks", "eks", "--chart", "light")
    found = json.loads(meshkit("discover", "-o", "json").out)
    assert [each["context"] for each in found] == ["aks", "eks", "gone"]
    assert found[0]["federation"] == {"name": "mesh", "datacenter": "aks", "primary": True}
    assert (found[1]["cloud"], found[1]["region"], found[1]["can_join"]) == ("eks", "eu-west-1", False)
    assert found[1]["zones"] == ["eu-west-1a"]
    assert found[1]["server"] == "https://eks.example"
    assert found[1]["tags"]["topology.kubernetes.io/zone"] == "eu-west-1a"
    assert found[2]["error"] == "there is no context gone"
    assert world.wan.values("eks")


@pytest.mark.parametrize(
    ("tags", "contexts"),
    [
        pytest.param(["env=prod"], ["aks", "gone"], id="a label; who is away may have it too"),
        pytest.param(["cloud=eks"], ["eks", "gone"], id="the cloud"),
        pytest.param(["env=prod", "cloud=eks"], ["gone"], id="both at once"),
        pytest.param(["env"], ["aks", "gone"], id="any value"),
    ],
)
def test_tags_select_clusters(meshkit: Meshkit, world: FakeFederation, tags: list[str], contexts: list[str]) -> None:
    label(world, "aks", env="prod")
    options = [word for tag in tags for word in ("--tag", tag)]
    assert [each["context"] for each in json.loads(meshkit("discover", *options, "-o", "json").out)] == contexts


def test_missing_contexts_are_usage_error(meshkit: Meshkit, tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").unlink()
    result = meshkit("discover")
    assert (result.code, result.out) == (2, "")
    assert "found no kubeconfig context" in result.err


def test_federate_joins_clusters_with_tag(meshkit: Meshkit, world: FakeFederation) -> None:
    label(world, "aks", env="prod")
    label(world, "eks", env="prod")
    result = meshkit("federate", "--tag", "env=prod", "--yes", "--chart", "light")
    assert result.code == 0, result.err
    assert [dc.name for dc in world.federation.datacenters] == ["aks", "eks"]
    assert "gone: skipped, because its tags are unknown: there is no context gone" in result.err
    assert "eks.example" in result.err
    assert result.out.startswith("federation mesh is ready")


@pytest.mark.parametrize(
    ("chart", "can_join"),
    [
        pytest.param([], True, id="the default"),
        pytest.param(["--chart", "official"], False, id="another that is chosen"),
        pytest.param(["--chart-version", "2.1.0"], False, id="what only the official one has"),
    ],
)
def test_federate_checks_permissions_for_selected_chart(
    meshkit: Meshkit, world: FakeFederation, chart: list[str], *, can_join: bool
) -> None:
    for cluster in world.clusters:
        label(world, cluster, env="prod")
    world.clusters["eks"].faults.forbid("create", "customresourcedefinitions")
    result = meshkit("federate", "--tag", "env=prod", "--dry-run", *chart)
    assert (result.code == 0) is can_join
    assert ("eks: no permission to create customresourcedefinitions" in result.err) is not can_join


def test_federate_by_tag_requires_confirmation(meshkit: Meshkit, world: FakeFederation) -> None:
    label(world, "aks", env="prod")
    label(world, "eks", env="prod")
    result = meshkit("federate", "--tag", "env=prod", "--chart", "light")
    assert result.code == 2
    assert "--yes" in result.err
    assert not world.state.path.exists()


def test_federate_asks_if_only_a_part_of_a_context_was_named(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, "team-aks", "team-eks")
    clusters = {f"team-{name}": cluster for name, cluster in world.clusters.items()}
    monkeypatch.setattr(clients, "open_clusters", lambda dcs: {dc.name: clusters[dc.context] for dc in dcs})
    result = meshkit("federate", "aks", "eks", "--chart", "light")
    assert result.code == 2
    assert "team-aks" in result.err
    assert "--yes" in result.err
    assert not world.state.path.exists()
    assert meshkit("federate", "aks", "eks", "--chart", "light", "--yes").code == 0
    assert meshkit("federate", "aks", "eks").code == 0  # the datacenters are members now


def test_dry_run_by_tag_requires_no_confirmation(meshkit: Meshkit, world: FakeFederation) -> None:
    label(world, "aks", env="prod")
    label(world, "eks", env="prod")
    result = meshkit("federate", "--tag", "env=prod", "--dry-run", "--chart", "light")
    assert result.code == 0
    assert "+ eks: create Helm release consul" in result.out


def test_existing_datacenters_need_no_tag(meshkit: Meshkit, world: FakeFederation, tmp_path: Path) -> None:
    meshkit("federate", "aks", "eks", "--chart", "light")
    world.add_cluster("gke")
    write(tmp_path, "aks", "eks", "gke")
    label(world, "gke", env="new")
    result = meshkit("federate", "--tag", "env=new", "--yes")
    assert result.code == 0, result.err
    assert [dc.name for dc in world.federation.datacenters] == ["aks", "eks", "gke"]


def test_second_context_of_cluster_is_skipped(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clusters = dict(world.clusters) | {"aks-admin": world.clusters["aks"], "a-eks": world.clusters["eks"]}
    monkeypatch.setattr(clients, "open_unasked", clusters.__getitem__)
    for cluster in world.clusters:
        label(world, cluster, env="prod")
    write(tmp_path, "aks", "aks-admin", "eks")
    result = meshkit("federate", "--tag", "env=prod", "--yes", "--chart", "light")
    assert result.code == 0, result.err
    assert "aks-admin: skipped, because context aks uses the same cluster" in result.err
    assert [dc.context for dc in world.federation.datacenters] == ["aks", "eks"]
    write(tmp_path, "a-eks", "aks", "aks-admin", "eks")
    again = meshkit("federate", "--tag", "env=prod", "--yes")
    assert again.code == 0, again.err
    assert "a-eks: skipped, because context eks uses the same cluster" in again.err
    assert [dc.context for dc in world.federation.datacenters] == ["aks", "eks"]


def test_selected_cluster_that_cannot_join_is_error(meshkit: Meshkit, world: FakeFederation) -> None:
    for cluster in ("aks", "eks"):
        label(world, cluster, env="prod")
    world.clusters["eks"].gitversion = "v1.24.1"
    result = meshkit("federate", "--tag", "env=prod", "--yes")
    assert result.code == 1
    assert "1 of the 2 clusters with these tags can't join mesh" in result.err
    assert "eks: Kubernetes v1.24.1 is not supported" in result.err


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        pytest.param(["--tag", "env=none", "--yes"], "no cluster has the tags env=none", id="nothing has it"),
        pytest.param(["--tag", "=x"], 'invalid tag "=x"', id="a tag without a name"),
        pytest.param(["--tag", "env=prod", "aks"], "--tag can't be combined", id="with clusters"),
        pytest.param(["--tag", "env=prod", "-f", "mesh.yaml"], "--tag can't be combined", id="with a file"),
        pytest.param(["--tag", "env=prod", "--adopt"], "--adopt can't be combined", id="to adopt"),
    ],
)
def test_invalid_arguments_are_refused(meshkit: Meshkit, arguments: list[str], error: str) -> None:
    result = meshkit("federate", *arguments)
    assert result.code == 2
    assert error in result.err
    assert result.out == ""


def test_timeout_must_be_positive(meshkit: Meshkit) -> None:
    assert meshkit("discover", "--timeout", "0").code == 2


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize(("variable", "folder"), [("MESHKIT_CONFIG_DIR", "."), ("XDG_CONFIG_HOME", "meshkit")])
def test_tags_yaml_selects_clusters(
    meshkit: Meshkit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, folder: str
) -> None:
    contexts = [{"name": name, "context": {"cluster": name}} for name in ("aks", "eks")]
    (tmp_path / "kubeconfig").write_text(json.dumps({"contexts": contexts}))
    monkeypatch.delenv("MESHKIT_CONFIG_DIR")
    monkeypatch.setenv(variable, str(tmp_path))
    path = tmp_path / folder / "tags.yaml"
    path.parent.mkdir(exist_ok=True)
    path.write_text("eks: {team: payments, region: moon}\n")
    (found,) = json.loads(meshkit("discover", "--tag", "team=payments", "-o", "json").out)
    assert (found["context"], found["tags"]["region"]) == ("eks", "moon")
    assert completion.tags("te") == ["team=payments"]
    path.write_text("eks:\n  team: [a]\n")
    assert "tags.yaml:2: eks.team: expected a string" in meshkit("discover").err
    assert completion.tags("te") == []
