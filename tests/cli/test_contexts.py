"""Test how command-line arguments refer to kubeconfig contexts."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from meshkit.base.errors import UsageError
from meshkit.cli import completion
from meshkit.clusters import context_names
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments

ARN = "arn:aws:eks:eu-west-1:123456789012:cluster/prod"
GKE = "gke_shop-123_europe-west1-b_prod"
SERVERS = {
    "shop-aks": "https://shop-1a2b.hcp.westeurope.azmk8s.io:443",
    ARN: "https://AB12.gr7.eu-west-1.eks.amazonaws.com",
    GKE: "https://203.0.113.9",
    "kind-dev": "https://127.0.0.1:6443",
    "aks-test": "https://192.0.2.1:6443",
}


def write(path: Path, servers: dict[str, str]) -> str:
    clusters = [{"name": f"c-{name}", "cluster": {"server": server}} for name, server in servers.items()]
    named = [{"name": name, "context": {"cluster": f"c-{name}", "user": "u"}} for name in servers]
    path.write_text(yaml.safe_dump({"clusters": clusters, "contexts": named, "users": [{"name": "u", "user": {}}]}))
    return str(path)


@pytest.fixture(autouse=True)
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write the default kubeconfig of these tests."""
    monkeypatch.setenv("KUBECONFIG", write(tmp_path / "kubeconfig", SERVERS))


@pytest.mark.parametrize(
    ("word", "context"),
    [
        pytest.param("shop-aks", "shop-aks", id="a whole context"),
        pytest.param(ARN, ARN, id="an ARN"),
        pytest.param("aks", "shop-aks", id="the only AKS, though another context has the word in its name"),
        pytest.param("eks", ARN, id="the only EKS"),
        pytest.param("EKS", ARN, id="in capitals"),
        pytest.param("gke", GKE, id="the only GKE"),
        pytest.param("kind", "kind-dev", id="the only kind"),
        pytest.param("eu-west-1", ARN, id="a part of one"),
        pytest.param("europe-west1-b", GKE, id="a zone"),
        pytest.param("123456789012", ARN, id="an account"),
        pytest.param("aks-test", "aks-test", id="a whole context before any part"),
        pytest.param("nowhere", "nowhere", id="what fits none is left for whoever opens it"),
        pytest.param("de", "de", id="two letters are no part"),
        pytest.param("", "", id="nothing"),
    ],
)
def test_context_is_found_by_name_platform_or_part(word: str, context: str) -> None:
    assert context_names.find_context(word) == context


@pytest.mark.parametrize(
    ("word", "named"),
    [
        pytest.param("prod", f"{ARN}, {GKE}", id="two clusters of one name"),
        pytest.param("west", f"{ARN}, {GKE}", id="two contexts with one part"),
    ],
)
def test_ambiguous_word_is_refused(word: str, named: str) -> None:
    with pytest.raises(UsageError, match="matches 2 contexts") as caught:
        context_names.find_context(word)
    assert caught.value.message.endswith(named)
    assert caught.value.hint


def test_platform_with_two_clusters_is_ambiguous(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other = ARN.replace("prod", "stage")
    monkeypatch.setenv("KUBECONFIG", write(tmp_path / "config", SERVERS | {other: "https://192.0.2.2"}))
    with pytest.raises(UsageError, match=f'"eks" matches 2 contexts: {ARN}, {other}'):
        context_names.find_context("eks")


def find_datacenters(clusters: list[str], members: dict[str, str] | None = None) -> dict[str, str]:
    """Return the contexts by datacenter, as ``meshkit federate`` finds them."""
    found = from_arguments(clusters, find_context=context_names.find_context, members=members, known=["mesh"])
    return {dc.name: dc.context for dc in found.datacenters}


@pytest.mark.parametrize(
    ("clusters", "found"),
    [
        pytest.param(["shop-aks", "kind-dev"], {"shop-aks": "shop-aks", "kind-dev": "kind-dev"}, id="full names"),
        pytest.param(["aks", "eks"], {"aks": "shop-aks", "eks": ARN}, id="platforms"),
        pytest.param(["EKS"], {"prod": ARN}, id="a word that is no valid name"),
        pytest.param(["live=eks"], {"live": ARN}, id="NAME=CONTEXT"),
    ],
)
def test_datacenter_name(clusters: list[str], found: dict[str, str]) -> None:
    assert find_datacenters(clusters) == found


@pytest.mark.parametrize("word", ["eks", ARN, "eu-west-1"])
def test_existing_datacenter_keeps_name(word: str) -> None:
    assert find_datacenters([word], {ARN: "shop", "kind-dev": "dev"}) == {"shop": ARN, "dev": "kind-dev"}


def test_all_kubeconfig_files_are_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = write(tmp_path / "first", {"one": "https://192.0.2.1"})
    second = write(tmp_path / "second", {"one": "https://192.0.2.9", "two": "https://192.0.2.2"})
    broken = tmp_path / "broken"
    broken.write_text("contexts: [")
    odd = tmp_path / "odd"
    odd.write_text("contexts: {a: b}\nclusters: [1, {name: 2}]\nusers: 5\n")
    tagged = tmp_path / "tagged"
    tagged.write_text("contexts: !!int")
    everything = [first, "", str(broken), str(tmp_path / "missing"), str(odd), str(tagged), second]
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(everything))
    found = read_contexts()
    assert [(entry.name, entry.server, entry.file) for entry in found] == [
        ("one", "https://192.0.2.1", first),
        ("two", "https://192.0.2.2", second),
    ]
    assert completion.contexts("t") == ["two"]


def test_init_writes_full_context_names(meshkit: Callable[..., Any]) -> None:
    result = meshkit("init", "aks", "eks")
    assert result.code == 0
    assert f'  eks:\n    context: "{ARN}"' in result.out


def test_ambiguous_argument_is_usage_error(meshkit: Callable[..., Any]) -> None:
    result = meshkit("federate", "aks", "prod")
    assert result.code == 2
    assert f'error: "prod" matches 2 contexts: {ARN}, {GKE}' in result.err


def test_completion_of_tags() -> None:
    assert completion.tags("cloud=a") == ["cloud=aks", "cloud=aws", "cloud=azure"]
