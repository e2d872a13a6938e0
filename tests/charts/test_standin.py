"""Test the replacement for the official chart, which other tests use, with the real Helm."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from charts.rendering import ADDRESSES
from fakes.federation import OFFICIAL, described, officially
from linux_only import find_lab_tool
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.deploy import helm_releases
from meshkit.mesh.federation.charts.official import value_checks
from meshkit.mesh.federation.datacenter_values import consul_values
from meshkit.mesh.federation.preflight import chart_checks

FEDERATION = officially(described())
EKS = FEDERATION.secondaries[0]


@pytest.fixture(scope="module")
def helm() -> HelmClient:
    """Return the real Helm. These tests contact no cluster."""
    return HelmClient("eks", executable=str(find_lab_tool("helm")))


def values(**theirs: Any) -> dict[str, Any]:
    """Return the Helm values that meshkit sets for the secondary, merged with a user's values."""
    return merge_values(consul_values(FEDERATION, EKS, ADDRESSES), theirs)


def test_replacement_has_keys_of_official_chart() -> None:
    given = yaml.safe_load((OFFICIAL / "values.yaml").read_text())
    assert not list(value_checks.find_unknown_keys(given, "1.9.11"))


def test_chart_accepts_values_from_meshkit(helm: HelmClient) -> None:
    helm.template("consul", "consul", OFFICIAL, values())


def test_failed_rule_names_key(helm: HelmClient) -> None:
    theirs = {"global": {"tls": {"enabled": False}}}
    with pytest.raises(MeshkitError) as raised:
        helm.template("consul", "consul", OFFICIAL, values(**theirs))
    told = chart_checks.create_chart_error(replace(EKS, values=theirs), raised.value)
    assert told.message == (
        "eks: the chart rejects its values: If global.federation.enabled is true, global.tls.enabled must be true "
        "because federation is only supported with TLS enabled"
    )
    assert told.hint == "correct datacenters.eks.values.global.tls.enabled"


@pytest.fixture
def repository(helm: HelmClient, tmp_path: Path) -> Iterator[str]:
    """Run a local chart repository with the replacement."""
    place = tmp_path / "repository"
    place.mkdir()
    for command in (["package", str(OFFICIAL), "--destination", str(place)], ["repo", "index", str(place)]):
        helm._run(helm._command.run(command))
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(_Quiet, directory=str(place)))
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()
    thread.join()


class _Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        """Disable the request log."""


def test_pull_returns_usable_archive(helm: HelmClient, repository: str, tmp_path: Path) -> None:
    path = helm.pull(repository, "consul", "2.1.0", tmp_path)
    assert path.is_file()
    helm.template("consul", "consul", path, values())
    (published,) = yaml.safe_load((tmp_path / "repository/index.yaml").read_text())["entries"]["consul"]
    assert helm_releases.compute_digest(path).hex() == published["digest"]


def test_missing_version_is_reported(helm: HelmClient, repository: str, tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match="has no chart consul"):
        helm.pull(repository, "consul", "9.9.9", tmp_path)
    assert [path for path in tmp_path.iterdir() if path.name != "repository"] == []


@pytest.mark.parametrize("repository", ["http://127.0.0.1:1", "oci://127.0.0.1:1/charts"], ids=["index", "registry"])
def test_unreachable_repository_is_reported(helm: HelmClient, repository: str, tmp_path: Path) -> None:
    """Unreachable HTTP and OCI repositories are reported in the same way. The test also works without a network."""
    with pytest.raises(UnreachableError, match=f"can't reach the chart repository {repository}") as raised:
        helm.pull(repository, "consul", "2.1.0", tmp_path)
    assert "--chart PATH" in raised.value.hint
