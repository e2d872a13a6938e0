"""Test which requests the clients repeat after a lost connection. The lab's relay loses the connections."""

import asyncio
import socket
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from urllib.parse import urlsplit

import pytest

from clusters.backends.test_helm_client import STATUS, helm
from fakes.servers import CertificateFiles, api_server, kubeconfig, pod_server, serve_https
from meshkit.base.errors import ForbiddenError, LostConnectionError, MeshkitError
from meshkit.base.process import repeats
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.backends.kube_requests import has_content
from meshkit.lab.traffic.api_path import Relay
from meshkit.lab.traffic.traffic_settings import ApiPath

REF = Ref("ConfigMap", "one", "shop")
NAMELESS = {"kind": "ConfigMap", "metadata": {"generateName": "one-", "namespace": "shop"}}
PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
ATTEMPTS = len(repeats.PAUSES_S) + 1


@pytest.fixture
def authority(tmp_path, monkeypatch):
    monkeypatch.setattr(repeats, "sleep", lambda _: None)
    return CertificateFiles(tmp_path)


@pytest.fixture
def connect(tmp_path, authority):
    def create(url, **user):
        return KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, **user))

    return create


@contextmanager
def relayed(url, path):
    """Yield the URL of a relay to a server."""
    relay = Relay(("127.0.0.1", urlsplit(url).port))
    relay.path = path
    stop = threading.Event()

    async def serve(listener):
        serving = asyncio.create_task(relay.serve(listener))
        await asyncio.to_thread(stop.wait)
        serving.cancel()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=asyncio.run, args=(serve(listener),))
        address = f"https://127.0.0.1:{listener.getsockname()[1]}"
        thread.start()
        try:
            yield address
        finally:
            stop.set()
            thread.join()


@contextmanager
def losing_responses(authority, losses, body='{"status": {"allowed": true}}'):
    """Yield the URL of a server that closes its first connections after the request, and the methods that arrive."""
    arrived = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            arrived.append(self.command)
            if len(arrived) > losses:
                self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

        do_POST = do_PATCH = do_PUT = do_GET  # noqa: N815 - the names that http.server looks for

    with serve_https(Handler, authority.issue("server")) as url:
        yield url, arrived


def test_any_request_is_repeated_after_lost_handshake(authority, connect):
    with losing_responses(authority, 0) as (url, arrived), relayed(url, ApiPath(drop_every=2)) as unreliable:
        kube = connect(unreliable)
        for _ in range(5):
            kube.create(NAMELESS)
    assert arrived == ["POST"] * 5


def test_port_forward_is_opened_again_after_lost_handshake(authority, connect):
    with (
        pod_server(authority.issue("server"), lambda _: PAGE) as url,
        relayed(url, ApiPath(drop_every=2)) as unreliable,
    ):
        kube = connect(unreliable)
        assert [kube.loopback_send("pod", "shop", 80, b"hello", 10).data for _ in range(3)] == [PAGE] * 3


def test_server_that_loses_all_connections_is_reported(authority, connect):
    with (
        losing_responses(authority, 0) as (url, arrived),
        relayed(url, ApiPath(drop_every=1)) as dead,
        pytest.raises(LostConnectionError, match="closed the connection during the TLS handshake") as caught,
    ):
        connect(dead).delete(REF)
    assert (arrived, caught.value.exit_code) == ([], 3)
    assert caught.value.hint.endswith("kubectl --context aks get namespaces")


@pytest.mark.parametrize(
    "call",
    [
        pytest.param(lambda kube: kube.get(REF), id="read"),
        pytest.param(lambda kube: kube.can(Permission("get", "pods")), id="access review"),
        pytest.param(lambda kube: kube.validate(NAMELESS), id="dry run"),
        pytest.param(lambda kube: kube.patch(REF, {"data": {"a": "1"}}), id="patch"),
        pytest.param(lambda kube: kube.apply({"kind": "Namespace", "metadata": {"name": "shop"}}), id="apply"),
    ],
)
def test_harmless_request_is_repeated_after_lost_response(authority, connect, call):
    with losing_responses(authority, 3) as (url, arrived):
        call(connect(url))
    assert len(arrived) == 4


def test_create_without_name_is_not_repeated_after_lost_response(authority, connect):
    with losing_responses(authority, 1) as (url, arrived), pytest.raises(LostConnectionError):
        connect(url).create(NAMELESS)
    assert arrived == ["POST"]


def test_nested_repeats_do_not_multiply(authority, connect):
    with losing_responses(authority, 1000) as (url, arrived), pytest.raises(LostConnectionError):
        connect(url).pod_get("pod", "shop", 80)
    assert len(arrived) == ATTEMPTS


@pytest.mark.parametrize(
    "call",
    [
        pytest.param(lambda kube: kube.pod_get("pod", "shop", 80), id="a response that ends with the connection"),
        pytest.param(lambda kube: kube.loopback_send("pod", "shop", 80, b"a", 10, until_closed=True), id="a reply"),
    ],
)
def test_cut_is_not_taken_for_end_of_response(authority, connect, call):
    with (
        pod_server(authority.issue("server"), lambda _: b"HTTP/1.0 200 OK\r\n\r\nhal", ending=b"") as url,
        pytest.raises(LostConnectionError, match="port 80 of pod pod"),
    ):
        call(connect(url))


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        pytest.param(lambda kube: kube.pod_get("pod", "shop", 80), (200, "ok"), id="pod_get"),
        pytest.param(lambda kube: kube.loopback_get("pod", "shop", 80, ["/"]), ["ok"], id="loopback_get"),
    ],
)
def test_page_of_pod_is_read_again_after_cut(authority, connect, call, expected):
    pages = iter([b"", PAGE[:-1], PAGE])
    with pod_server(authority.issue("server"), lambda _: next(pages), ending=b"") as url:
        assert call(connect(url)) == expected


def test_connection_to_pod_uses_renewed_token(tmp_path, authority, connect):
    file = tmp_path / "token"
    file.write_text("old")
    seen = []

    def knows(header):
        seen.append(header)
        file.write_text("new")
        return header == "Bearer new"

    with api_server(authority.issue("server"), {}, knows=knows) as url, pytest.raises(MeshkitError) as caught:
        connect(url, tokenFile=str(file)).pod_get("pod", "shop", 80)
    assert seen == ["Bearer old", "Bearer new"]
    assert not isinstance(caught.value, ForbiddenError)


@pytest.mark.parametrize(
    ("call", "count"),
    [
        pytest.param(lambda consul: consul.gateways(), 2, id="read"),
        pytest.param(lambda consul: consul.write_config_entry({"Kind": "mesh"}, cas=7), 2, id="write with an index"),
        pytest.param(lambda consul: consul.install_gossip_key("key"), 2, id="idempotent write"),
        pytest.param(lambda consul: consul.transfer_leadership(), 1, id="leadership transfer"),
        pytest.param(lambda consul: consul.restore_snapshot(b"snapshot"), 1, id="restore"),
        pytest.param(lambda consul: consul.write_mesh_ca_settings({}), 1, id="rotation of the mesh CA"),
    ],
)
def test_consul_repeats_only_harmless_requests(authority, call, count):
    with losing_responses(authority, 1, "true") as (url, arrived):
        consul = ConsulClient("aks", urlsplit(url).port, "token", str(authority.certificate))
        with suppress(*([LostConnectionError] if count == 1 else [])):
            call(consul)
        consul.close()
    assert len(arrived) == count


@pytest.mark.parametrize(
    ("reason", "runs"),
    [
        ('Post "https://api/apis/apps/v1/deployments": read tcp 10.0.0.1:5->10.0.0.2:443: connection reset by peer', 2),
        ('Patch "https://api/api/v1/services/a": unexpected EOF', 2),
        ('failed calling webhook "a": Post "https://a.shop.svc/mutate": EOF', 1),
        ("parse error: unexpected EOF", 1),
    ],
)
def test_helm_installs_again_only_after_lost_connection(tmp_path, reason, runs):
    log = tmp_path / "runs"
    body = f"""case "$*" in *upgrade*)
      echo >> {log}; [ $(wc -l < {log}) = 2 ] && exit 0; echo 'Error: {reason}' >&2; exit 1;; esac
    echo '{STATUS % "failed"}'"""
    with suppress(*([MeshkitError] if runs == 1 else [])):
        helm(tmp_path, body).install("consul", "consul", "chart", {}, "meshkit one")
    assert len(log.read_text()) == runs


@pytest.mark.parametrize(
    ("found", "wanted", "expected"),
    [
        ({"spec": {"ports": [{"port": 80, "protocol": "TCP"}]}}, {"spec": {"ports": [{"port": 80}]}}, True),
        ({"metadata": {"resourceVersion": "8"}}, {"metadata": {"resourceVersion": "7", "labels": {"a": None}}}, True),
        ({"spec": {}}, {"spec": {"holderIdentity": "", "paused": False}}, True),
        ({"spec": {"holderIdentity": "other"}}, {"spec": {"holderIdentity": ""}}, False),
        ({"data": {"a": "1"}}, {"data": {"a": None}}, False),
        ({"finalizers": ["a", "b"]}, {"finalizers": ["a"]}, False),
        ({}, {"data": {"a": "1"}}, False),
    ],
)
def test_stored_object_is_compared_with_write(found, wanted, expected):
    assert has_content(found, wanted) is expected
