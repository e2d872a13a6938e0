"""Test the Kubernetes client against invalid and failing servers, and with paged and compressed lists."""

from __future__ import annotations

import datetime as dt
import gzip
import json
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
import urllib3

from fakes.servers import CertificateFiles, api_server, kubeconfig, raw_server, serve_https, status
from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError, NotFoundError, UnreachableError, UsageError
from meshkit.clusters.backends import kube_client, kube_requests
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.clusters.backends.kube_client import KubeClient, keep_fields

SECRET = "canary-of-a-token"
VERSION = {"/version": (200, '{"gitVersion": "v1.34.4"}')}
PAST = dt.timedelta(days=-1)
MAPS = "/api/v1/namespaces/consul/configmaps/one"
REF = Ref("ConfigMap", "one", "consul")


@pytest.fixture
def authority(tmp_path: Path) -> CertificateFiles:
    return CertificateFiles(tmp_path)


def client(tmp_path: Path, server: str, authority: CertificateFiles, **user: Any) -> KubeClient:
    user = user or {"token": SECRET}
    return KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", server, authority.certificate, **user))


def failure(kube: KubeClient) -> MeshkitError:
    """Send a request that fails. Return its error, which must contain the context and a hint, but no token."""
    with pytest.raises(MeshkitError) as caught:
        kube.version()
    error = caught.value
    assert error.message.startswith("aks: ")
    assert error.hint
    assert SECRET not in f"{error.message}{error.hint}{error.detail}"
    return error


def test_version_is_returned(tmp_path: Path, authority: CertificateFiles) -> None:
    with api_server(authority.issue("server"), VERSION) as url:
        assert client(tmp_path, url, authority).version() == "v1.34.4"


def test_expired_server_certificate_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    with api_server(authority.issue("server", ends_in=PAST), VERSION) as url:
        error = failure(client(tmp_path, url, authority))
    assert isinstance(error, UnreachableError)
    assert "has expired" in error.message


def test_untrusted_server_certificate_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    (tmp_path / "other").mkdir()
    other = CertificateFiles(tmp_path / "other", "other")
    with api_server(other.issue("server"), VERSION) as url:
        assert "not signed by the CA in the kubeconfig" in failure(client(tmp_path, url, authority)).message


def test_server_certificate_for_other_host_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    with api_server(authority.issue("server", address="192.0.2.1"), VERSION) as url:
        assert "not valid for the host name" in failure(client(tmp_path, url, authority)).message


def test_rejected_client_certificate_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    (tmp_path / "other").mkdir()
    certificate, key = CertificateFiles(tmp_path / "other", "other").issue("client")
    user = {"client-certificate": str(certificate), "client-key": str(key)}
    with api_server(authority.issue("server"), VERSION, client_ca=authority.certificate) as url:
        assert "client certificate" in failure(client(tmp_path, url, authority, **user)).message


def test_expired_client_certificate_is_reported_with_date(tmp_path: Path, authority: CertificateFiles) -> None:
    # API servers return 401 for expired client certificates.
    certificate, key = authority.issue("client", ends_in=PAST)
    user = {"client-certificate": str(certificate), "client-key": str(key)}
    with api_server(authority.issue("server"), {"/version": status(401, "Unauthorized")}) as url:
        error = failure(client(tmp_path, url, authority, **user))
    assert isinstance(error, ForbiddenError)
    assert "the client certificate expired on" in error.message


@pytest.mark.parametrize(
    ("code", "refusals", "header", "waits"),
    [
        pytest.param(429, 2, "8", [8, 8], id="seconds"),
        pytest.param(503, 1, "2", [2], id="a server that shuts down"),
        pytest.param(429, 1, "Sun, 06 Nov 1994 08:49:37 GMT", [1], id="a date in the past"),
        pytest.param(429, 1, "soon", [1], id="an invalid header"),
        pytest.param(429, 3, "8", [8, 8], id="more than the limit in total"),
        pytest.param(429, 99, "0", [1] * 20, id="no wait, forever"),
        pytest.param(429, 1, "3600", [], id="more than the limit at once"),
        pytest.param(429, 1, "", [], id="no header"),
    ],
)
def test_busy_server_is_retried_as_it_asks(  # noqa: PLR0913, PLR0917 - a table
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, refusals: int, header: str, waits: list[float]
) -> None:
    authority, slept = CertificateFiles(tmp_path), list[float]()
    monkeypatch.setattr(kube_requests, "sleep", slept.append)
    busy = [status(code, "storage is (re)initializing")] * refusals

    class Answers(dict[str, tuple[int, str]]):
        def get(self, *key: Any) -> Any:
            return busy.pop() if busy else super().get(*key)

    with api_server(authority.issue("server"), Answers(VERSION), retry_after=header) as url:
        kube = client(tmp_path, url, authority)
        if len(waits) == refusals:
            assert kube.version() == "v1.34.4"
        else:
            error = failure(kube)
            assert (type(error), error.text) == (UnreachableError, "the API server is busy")
    assert slept == waits
    assert len(busy) == max(0, refusals - len(waits) - 1)


def test_refused_connection_is_unreachable(tmp_path: Path, authority: CertificateFiles) -> None:
    with raw_server(b"x") as url:
        pass
    error = failure(client(tmp_path, url, authority))
    assert isinstance(error, UnreachableError)
    assert "can't connect to the API server" in error.message


def test_connection_timeout_is_reported(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kube_requests, "TIMEOUT", urllib3.Timeout(connect=0.05, read=0.05))
    with raw_server(b"") as url:
        error = failure(client(tmp_path, url, authority))
    assert isinstance(error, UnreachableError)
    assert "did not respond within 0.05 s" in error.message


def test_read_timeout_is_reported(tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kube_requests, "TIMEOUT", urllib3.Timeout(connect=5.0, read=0.05))
    released = threading.Event()

    def knows(_: str) -> bool:
        return released.wait(5)

    with api_server(authority.issue("server"), VERSION, knows=knows) as url:
        error = failure(client(tmp_path, url, authority))
        released.set()
    assert "did not respond within 0.05 s" in error.message


def test_server_without_tls_is_unreachable(tmp_path: Path, authority: CertificateFiles) -> None:
    with raw_server(b"SSH-2.0-OpenSSH_9.2\r\n") as url:
        error = failure(client(tmp_path, url, authority))
    assert isinstance(error, UnreachableError)
    assert "TLS" in error.message


def test_unknown_host_name_is_unreachable(tmp_path: Path, authority: CertificateFiles) -> None:
    error = failure(client(tmp_path, "https://cluster.invalid:6443", authority))
    assert isinstance(error, UnreachableError)
    assert "can't resolve the host name" in error.message


@pytest.mark.parametrize("body", ["<html>log in</html>", "[]", "", '"text"'])
def test_invalid_response_is_reported(tmp_path: Path, authority: CertificateFiles, body: str) -> None:
    with api_server(authority.issue("server"), {"/version": (200, body)}) as url:
        assert "did not return a Kubernetes API response" in failure(client(tmp_path, url, authority)).message


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        pytest.param(status(401, "Unauthorized"), ForbiddenError, id="credentials that are not accepted"),
        pytest.param(status(403, "cannot get"), ForbiddenError, id="a missing permission"),
        pytest.param(status(409, "modified"), ConflictError, id="an outdated version"),
        pytest.param(status(429, "too many requests"), UnreachableError, id="an overloaded server"),
        pytest.param(status(500, "etcdserver: request timed out"), UnreachableError, id="a server without its etcd"),
        pytest.param((503, "no healthy upstream"), UnreachableError, id="a load balancer without a server"),
        pytest.param(status(500, "boom"), MeshkitError, id="an internal error"),
    ],
)
def test_http_status_is_converted(
    tmp_path: Path, authority: CertificateFiles, answer: tuple[int, str], kind: type[MeshkitError]
) -> None:
    with api_server(authority.issue("server"), {MAPS: answer}) as url:
        kube = client(tmp_path, url, authority)
        with pytest.raises(MeshkitError) as caught:
            kube.get(REF)
    assert type(caught.value) is kind


@pytest.mark.parametrize("code", [200, 400, 502])
@pytest.mark.parametrize("before", range(185, 200, 4))
def test_shortened_response_has_no_part_of_token(tmp_path, authority, code, before):
    answers = {MAPS: (code, f"{'.' * before}{SECRET}")}
    with api_server(authority.issue("server"), answers) as url, pytest.raises(MeshkitError) as caught:
        client(tmp_path, url, authority).get(REF)
    assert f".{SECRET[:3]}" not in caught.value.message + caught.value.detail


@pytest.mark.parametrize("code", [500, 502])
def test_error_page_of_proxy_is_quoted_with_status(tmp_path, authority, code):
    with api_server(authority.issue("server"), {"/version": (code, "<html>\n  Bad gateway\n</html>")}) as url:
        error = failure(client(tmp_path, url, authority))
    assert error.text.endswith(f"returned HTTP status {code}: <html> Bad gateway </html>")


def test_data_with_invalid_characters_is_refused(tmp_path, authority):
    with pytest.raises(UsageError, match="client-key-data is not valid base64"):
        client(
            tmp_path, "https://127.0.0.1:1", authority, **{"client-certificate-data": "AAAA", "client-key-data": "!!"}
        ).version()


def test_missing_object_is_none_for_get_and_error_for_patch(tmp_path: Path, authority: CertificateFiles) -> None:
    with api_server(authority.issue("server"), {}) as url:
        kube = client(tmp_path, url, authority)
        assert kube.get(REF) is None
        assert kube.delete(REF) is False
        with pytest.raises(NotFoundError):
            kube.patch(REF, {})


def test_terminating_namespace_is_not_permission_error(tmp_path: Path, authority: CertificateFiles) -> None:
    answer = status(403, "unable to create", details={"causes": [{"reason": "NamespaceTerminating"}]})
    with api_server(authority.issue("server"), {MAPS: answer}) as url:
        kube = client(tmp_path, url, authority)
        with pytest.raises(MeshkitError, match="being deleted") as caught:
            kube.apply({"kind": "ConfigMap", "metadata": {"name": "one", "namespace": "consul"}})
    assert not isinstance(caught.value, ForbiddenError)


def test_refusal_by_policy_of_platform_has_its_hint(tmp_path: Path, authority: CertificateFiles) -> None:
    message = (
        'admission webhook "validation.gatekeeper.sh" denied the request: '
        "[azurepolicy-k8sazurev1uniqueserviceselecto-71] same selector"
    )
    with (
        api_server(authority.issue("server"), {MAPS: status(403, message)}) as url,
        pytest.raises(ForbiddenError) as caught,
    ):
        client(tmp_path, url, authority).patch(REF, {})
    assert caught.value.hint.endswith("--excluded-ns consul")


POLICY = "ValidatingAdmissionPolicy 'system' with binding 'system' denied request: protected"
WEBHOOK = 'admission webhook "policy.example.com" denied the request: protected'


@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        *((code, POLICY, ForbiddenError) for code in (401, 403, 413, 422)),
        (400, WEBHOOK, ForbiddenError),
        (500, WEBHOOK, MeshkitError),
        (422, 'ConfigMap "one" is invalid: data: Too long', MeshkitError),
    ],
)
def test_refusal_by_policy_is_forbidden_with_any_status(tmp_path, authority, code, message, kind):
    answers = {MAPS: status(code, message)}
    with api_server(authority.issue("server"), answers) as url, pytest.raises(MeshkitError) as caught:
        client(tmp_path, url, authority).patch(REF, {})
    assert (type(caught.value), caught.value.text) == (kind, message)
    assert ("exemption" in caught.value.hint) == (kind is ForbiddenError)


def test_can_returns_false_for_denied_permission(tmp_path: Path, authority: CertificateFiles) -> None:
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    with api_server(authority.issue("server"), {path: (201, '{"status": {"allowed": false}}')}) as url:
        assert client(tmp_path, url, authority).can(Permission("get", "secrets")) is False


LOG = "/api/v1/namespaces/consul/pods/one/log"


def test_history_keeps_newest_lines_with_limited_memory(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Only whole lines are kept, because a truncated token could not be redacted.
    monkeypatch.setattr(kube_client, "HISTORY_BYTES", 105_000)
    lines = [f"{n:04d} {'x' * 9_994}\n" for n in range(2_000)]
    with api_server(authority.issue("server"), {LOG: (200, "".join(lines))}) as url:
        kube = client(tmp_path, url, authority)
        kube.history("gone", "consul", "main", 60.0)  # the first request imports modules, which also need memory
        tracemalloc.start()
        try:
            found = kube.history("one", "consul", "main", 60.0)
            most_held = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert found == "".join(lines[-10:])
    assert most_held < 1.5 * 20_000_000  # this includes the server's copy of the whole log


@pytest.mark.parametrize("text", ["", "one line\n", "no end", "1\n2\n3\n"])
def test_history_returns_short_log(tmp_path: Path, authority: CertificateFiles, text: str) -> None:
    with api_server(authority.issue("server"), {LOG: (200, text)}) as url:
        assert client(tmp_path, url, authority).history("one", "consul", "main", 60.0) == text


def test_history_of_removed_container_is_empty(tmp_path, authority):
    text = "unable to retrieve container logs for containerd://244c47d8"
    with api_server(authority.issue("server"), {LOG: (200, text)}) as url:
        assert client(tmp_path, url, authority).history("one", "consul", "main", 60.0, previous=True) == ""


def test_interrupted_log_is_error(tmp_path: Path, authority: CertificateFiles) -> None:
    with raw_server(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx") as url:
        kube = client(tmp_path, url.replace("https", "http"), authority)
        with pytest.raises(UnreachableError, match=r"aks: .* closed the connection"):
            kube.history("one", "consul", "main", 60.0)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        pytest.param("", "found no contexts in", id="an empty file"),
        pytest.param("contexts: [", "invalid YAML", id="a file that is not YAML"),
        pytest.param("just text", "the content must be a mapping", id="a file that is no mapping"),
        pytest.param("contexts: [{name: eks, context: {}}]\n", "has no context 'aks'", id="another context"),
        pytest.param(
            "contexts: [{name: aks, context: {cluster: c}}]\nclusters: []\n",
            "can't use the kubeconfig entry",
            id="a missing cluster",
        ),
        pytest.param(
            "contexts: [{name: aks, context: 5}]\nclusters: []\n", "context must be a mapping", id="a mistyped context"
        ),
    ],
)
def test_invalid_kubeconfig_is_usage_error(tmp_path: Path, content: str, says: str) -> None:
    path = tmp_path / "kubeconfig"
    path.write_text(content)
    with pytest.raises(UsageError, match=says) as caught:
        KubeClient("aks", str(path))
    assert caught.value.hint


def test_missing_kubeconfig_is_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="found no contexts in"):
        KubeClient("aks", str(tmp_path / "missing"))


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
