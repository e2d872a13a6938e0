"""Test creating a federation from command-line arguments."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments


def test_first_cluster_is_default_primary() -> None:
    federation = from_arguments(["aks", "eks", "gke"])
    assert [dc.name for dc in federation.datacenters] == ["aks", "eks", "gke"]
    assert federation.primary.name == "aks"


def test_primary_selects_other_cluster() -> None:
    federation = from_arguments(["aks", "eks"], primary="eks")
    assert [(dc.name, dc.primary) for dc in federation.datacenters] == [("aks", False), ("eks", True)]


def test_options_apply_to_all_datacenters() -> None:
    federation = from_arguments(["aks", "eks"], servers=3, gateways=2, namespace="mesh", federation="shop")
    assert federation.name == "shop"
    assert {(dc.servers, dc.gateways, dc.namespace) for dc in federation.datacenters} == {(3, 2, "mesh")}


def test_name_before_context_is_used() -> None:
    federation = from_arguments(["prod=arn:aws:eks:eu-west-1:1:cluster/x", "b=user=me@host"])
    assert [(dc.name, dc.context) for dc in federation.datacenters] == [
        ("prod", "arn:aws:eks:eu-west-1:1:cluster/x"),
        ("b", "user=me@host"),
    ]


def test_chart_path_becomes_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "chart").mkdir()
    (tmp_path / "chart" / "Chart.yaml").write_text("{name: consul, version: 1.9.11}")
    monkeypatch.chdir(tmp_path)
    assert from_arguments(["a", "b"], chart="chart").chart_path == str(tmp_path / "chart")


def test_existing_federation_may_have_one_cluster() -> None:
    assert [dc.name for dc in from_arguments(["aks"], known=["mesh"]).datacenters] == ["aks"]
    for known, clusters in ((["shop"], ["aks"]), (["mesh"], [])):
        with pytest.raises(UsageError, match="at least two clusters"):
            from_arguments(clusters, known=known)


WRONG: dict[str, tuple[list[str], dict[str, Any], str, str]] = {
    "no cluster": ([], {}, "at least two clusters, not 0", "meshkit discover"),
    "a single cluster": (["aks"], {}, "at least two clusters, not 1", "meshkit discover"),
    "the same cluster twice": (["aks", "aks"], {}, "cluster aks is given twice", "duplicate"),
    "one context under two names": (["a=x", "b=x"], {}, "datacenter a already uses context x", "different cluster"),
    "one name for two contexts": (["a=x", "a=y"], {}, "contexts x and y have the same datacenter name, a", "a-2=y"),
    "two contexts whose clusters share a name": (
        ["me@prod", "you@prod"],
        {},
        "contexts me@prod and you@prod have the same datacenter name, prod",
        "prod-2=you@prod",
    ),
    "a name with dots": (["prod.eu=x", "b"], {}, 'invalid name "prod.eu"', "use the name prod-eu"),
    "a name in upper case": (["AKS=x", "b"], {}, 'invalid name "AKS"', "use the name aks"),
    "a name with an underscore": (["a_b=x", "b"], {}, 'invalid name "a_b"', "use the name a-b"),
    "a name that is too long": (["a" * 41 + "=x", "b"], {}, "at most 40", "use the name"),
    "an empty name": (["=x", "b", "c"], {}, '"=x": expected CONTEXT or NAME=CONTEXT', "aks=my-context"),
    "an empty context": (["a=", "b", "c"], {}, '"a=": expected CONTEXT or NAME=CONTEXT', "aks=my-context"),
    "an unknown primary": (["a", "b"], {"primary": "c"}, '--primary: there is no datacenter "c"', "a, b"),
    "two servers": (["a", "b"], {"servers": 2}, "--servers: expected 1, 3 or 5, not 2", ""),
    "no gateway": (["a", "b"], {"gateways": 0}, "--gateways: expected a whole number from 1 to 20, not 0", ""),
    "too many gateways": (["a", "b"], {"gateways": 21}, "--gateways: expected a whole number from 1 to 20", ""),
    "a namespace that is no label": (
        ["a", "b"],
        {"namespace": "My_NS"},
        "--consul-namespace: expected a namespace",
        "",
    ),
    "a namespace that is too long": (["a", "b"], {"namespace": "n" * 64}, "at most 63", ""),
    "a federation that is no label": (["a", "b"], {"federation": "../x"}, "--federation: expected a name", ""),
    "a federation without a name": (["a", "b"], {"federation": ""}, "--federation: expected a name", ""),
    "a chart that is not there": (
        ["a", "b"],
        {"chart": "/no/chart"},
        "--chart: expected light, official, or the directory",
        "",
    ),
    "the home of nobody as a chart": (["a", "b"], {"chart": "~nobody-at-all/x"}, "--chart: expected light", ""),
    "a version that is not known": (
        ["a", "b"],
        {"chart_version": "1.2.0"},
        "--chart-version: meshkit does not support",
        "1.9.0 to",
    ),
    "a repository that is no URL": (
        ["a", "b"],
        {"chart_repo": "hashicorp"},
        "--chart-repo: expected a URL",
        "use a URL such as",
    ),
    "a repository without TLS": (
        ["a", "b"],
        {"chart_repo": "http://charts.example.com"},
        "--chart-repo: expected a URL that begins with https:// or oci://",
        "use a URL such as",
    ),
    "a repository that looks local": (
        ["a", "b"],
        {"chart_repo": "http://localhost.example.com"},
        "--chart-repo: expected a URL that begins with https:// or oci://",
        "",
    ),
    "a context that moves the cursor": (["a", "b=\x1b[2J"], {}, "expected a kubeconfig context", ""),
}


@pytest.mark.parametrize(("clusters", "options", "message", "hint"), WRONG.values(), ids=WRONG.keys())
def test_invalid_argument_is_usage_error(clusters: list[str], options: dict[str, Any], message: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(clusters, **options)
    assert message in caught.value.message
    assert hint in caught.value.hint
    assert caught.value.hint
    assert caught.value.exit_code == 2
    assert not caught.value.detail


def test_all_problems_are_reported() -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(["A=x", "b"], servers=4, primary="c")
    assert caught.value.message == "arguments: 3 problems"
    assert [line.partition(":")[0] for line in caught.value.detail.splitlines()] == [
        "--servers",
        'invalid name "A"',
        "--primary",
    ]


def test_error_contains_no_terminal_escapes() -> None:
    with pytest.raises(UsageError) as caught:
        from_arguments(["\x1b[2J=x", "b"])
    assert caught.value.message.isprintable()


@pytest.mark.parametrize(
    "repository", ["https://charts.example.com/x", "oci://r.example.com:5000/c", "http://127.0.0.1:8080"]
)
def test_repository_with_tls_or_on_this_machine_is_valid(repository: str) -> None:
    assert from_arguments(["a", "b"], chart_repo=repository).chart_repo == repository


def test_argument_in_another_encoding_is_refused() -> None:
    with pytest.raises(UsageError, match="the locale's encoding"):
        from_arguments(["a", "Z\udcfcrich"])
