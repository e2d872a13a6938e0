"""Test selecting clusters by contexts and tags."""

from __future__ import annotations

from pathlib import Path

import pytest

from base.platforms import nodes
from fakes.backends import replace_backends
from fakes.federation import FakeFederation
from fakes.kubeconfig import write_kubeconfig
from meshkit.base.errors import UnreachableError, UsageError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster_selection import Selection, select


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeFederation:
    """Return the clusters aks with env=prod and eks with env=test."""
    made = replace_backends(monkeypatch)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("MESHKIT_CONFIG_DIR", str(tmp_path))
    for name, node, env in (("aks", nodes.AKS, "prod"), ("eks", nodes.EKS, "test")):
        made.clusters[name].put({"kind": "Node", **node, "metadata": node["metadata"] | {"name": f"{name}-node"}})
        made.clusters[name].patch(Ref("Namespace", "kube-system"), {"metadata": {"labels": {"env": env}}})
    write_kubeconfig(made, tmp_path)
    return made


def get_names(found: Selection) -> list[str]:
    return [each.name for each in found.clusters]


@pytest.mark.usefixtures("world")
def test_named_clusters_have_all_tags() -> None:
    eks, aks = select(["eks", "azure=aks", "eks"], namespace="shop").clusters
    assert (aks.name, aks.context, aks.namespace, aks.platform) == ("azure", "aks", "shop", "aks")
    assert eks.tags.items() >= {"cloud": "eks", "region": "eu-west-1", "env": "test"}.items()


@pytest.mark.usefixtures("world")
def test_tags_narrow_the_contexts() -> None:
    assert get_names(select(tags=["env"])) == ["aks", "eks"]
    assert get_names(select(tags=["env", "cloud=eks"])) == ["eks"]
    assert get_names(select(["aks"], ["env"])) == ["aks"]


@pytest.mark.usefixtures("world")
@pytest.mark.parametrize(
    ("contexts", "tags", "text", "detail"),
    [
        ([], ["env=prd"], "no cluster has the tags env=prd", "values of env: prod, test"),
        (["gke"], [], "the kubeconfig has no context 'gke'", ""),
        ([""], [], "the kubeconfig has no context ''", ""),
        (["A_=aks"], [], "invalid cluster name 'A_'", ""),
        (["eks=aks", "eks"], [], "the contexts aks and eks both have the name eks", ""),
    ],
)
def test_invalid_selection_is_refused(contexts: list[str], tags: list[str], text: str, detail: str) -> None:
    with pytest.raises(UsageError) as raised:
        select(contexts, tags)
    assert (raised.value.text, raised.value.detail) == (text, detail)


def test_unreachable_cluster_is_reported(
    world: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def fail() -> str:
        raise UnreachableError("connection refused")

    monkeypatch.setattr(world.clusters["eks"], "version", fail)
    with pytest.raises(UnreachableError, match="eks: connection refused"):
        select(["aks", "eks"]).require_reachable()
    found = select(tags=["env=prod"])
    found.require_reachable()
    assert found.describe_skipped() == ["eks: skipped, because its tags are unknown: connection refused"]
    (tmp_path / "tags.yaml").write_text("eks: {env: test}")
    assert select(tags=["env=prod"]).unreachable == ()
    assert [each.is_selected for each in select(tags=["env=test"]).unreachable] == [True]


def test_user_without_cluster_rights_can_select(world: FakeFederation, tmp_path: Path) -> None:
    for cluster in world.clusters.values():
        cluster.faults.forbid("list", "nodes")
        cluster.faults.forbid("get", "namespaces")
    assert get_names(select(["aks", "eks"])) == ["aks", "eks"]
    with pytest.raises(UsageError) as raised:
        select(tags=["env=prod"])
    assert "tags.yaml" in raised.value.hint
    (tmp_path / "tags.yaml").write_text("eks: {env: prod}")
    assert get_names(select(tags=["env=prod"])) == ["eks"]


def test_second_context_of_a_cluster_is_skipped(world: FakeFederation, tmp_path: Path) -> None:
    world.clusters["aks-admin"] = world.clusters["aks"]
    write_kubeconfig(world, tmp_path)
    found = select(tags=["env=prod"])
    assert (get_names(found), found.duplicates) == (["aks"], {"aks-admin": "aks"})


def test_200_clusters_with_one_name_get_stable_names(world: FakeFederation, tmp_path: Path) -> None:
    for account in range(200):
        world.add_cluster(f"arn:aws:eks:eu-west-1:{account:012}:cluster/prod")
    write_kubeconfig(world, tmp_path)
    found = select()
    assert len(set(get_names(found))) == 202
    last = found.clusters[-1]
    assert select([last.context]).clusters == select([last.name]).clusters == (last,)
