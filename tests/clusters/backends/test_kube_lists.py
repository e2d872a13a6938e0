"""Test paged and compressed lists. The contract tests run them with a real API server."""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from fakes.servers import CertificateFiles, kubeconfig, serve_https
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.clusters.backends.kube import KubeClient
from meshkit.clusters.backends.kube_lists import keep_fields

EXPIRED = {"kind": "Status", "code": 410, "message": "The provided continue parameter is too old"}


def page(name: str, token: str = "") -> dict[str, Any]:
    return {"metadata": {"continue": token}, "items": [{"metadata": {"name": name}}]}


@contextmanager
def serving(folder: Path, *pages: dict[str, Any]) -> Iterator[tuple[KubeClient, list[dict[str, str]]]]:
    """Serve compressed responses in this order. Yield a client, and the parameters and headers of its requests."""
    requests: list[dict[str, str]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = pages[len(requests)]
            requests.append(dict(parse_qsl(urlsplit(self.path).query)) | dict(self.headers))
            self.send_response(answer.get("code", 200))
            self.send_header("Content-Encoding", "gzip")
            self.send_header("Content-Length", str(len(body := gzip.compress(json.dumps(answer).encode()))))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            """Disable the request log."""

    authority = CertificateFiles(folder)
    with serve_https(Handler, authority.issue("server")) as url:
        yield KubeClient("aks", kubeconfig(folder / "kubeconfig", url, authority.certificate, token="t")), requests


def test_list_requests_compressed_pages_with_selector(tmp_path: Path) -> None:
    empty = {"metadata": {"continue": "2"}, "items": None}
    with serving(tmp_path, page("a", "1"), empty, page("b")) as (kube, requests):
        assert kube.list_metadata("Pod", selector="app=web") == [{"name": "a"}, {"name": "b"}]
    assert [request.get("continue") for request in requests] == [None, "1", "2"]
    assert {(r["limit"], r["labelSelector"], r["Accept-Encoding"]) for r in requests} == {("250", "app=web", "gzip")}


@pytest.mark.parametrize(
    ("only", "is_metadata"), [((), False), (("metadata.name", "spec"), False), (("metadata.labels",), True)]
)
def test_list_requests_only_metadata_if_that_suffices(
    tmp_path: Path, *, only: tuple[str, ...], is_metadata: bool
) -> None:
    with serving(tmp_path, page("a")) as (kube, requests):
        kube.list("Node", only=only)
    assert ("PartialObjectMetadataList" in requests[0]["Accept"]) == is_metadata


def test_list_starts_again_after_expired_token(tmp_path: Path) -> None:
    with serving(tmp_path, page("deleted", "1"), EXPIRED, page("a", "2"), page("b")) as (kube, requests):
        assert kube.list_metadata("Pod") == [{"name": "a"}, {"name": "b"}]
    assert [request.get("continue") for request in requests] == [None, "1", None, "2"]


def test_list_fails_if_tokens_keep_expiring(tmp_path: Path) -> None:
    with serving(tmp_path, *[page("a", "1"), EXPIRED] * 3) as (kube, _), pytest.raises(UnreachableError, match="old"):
        kube.list("Pod")


def test_response_without_items_is_error(tmp_path: Path) -> None:
    with serving(tmp_path, {"login": "required"}) as (kube, _), pytest.raises(MeshkitError, match="did not return"):
        kube.list("Pod")


@pytest.mark.parametrize(
    ("paths", "kept"),
    [
        (("spec.ports.port", "status"), {"spec": {"ports": [{"port": 80}, {}]}}),
        (("spec.type.deeper", "spec.selector.app"), {"spec": {"type": "NodePort", "selector": None}}),
        (("spec.ports.port", "spec.ports"), {"spec": {"ports": [{"port": 80, "name": "a"}, {"name": "b"}]}}),
    ],
)
def test_keep_fields_follows_paths_through_lists(paths: tuple[str, ...], kept: dict[str, Any]) -> None:
    spec = {"type": "NodePort", "selector": None, "ports": [{"port": 80, "name": "a"}, {"name": "b"}]}
    assert keep_fields({"metadata": {}, "spec": spec}, paths) == kept
