"""Test meshkit's Kubernetes client with a real API server."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from http.client import HTTPConnection, HTTPResponse

import pytest
from lab_clusters import Lab

from contracts.kube import KubeContract
from meshkit.base.errors import ForbiddenError, MeshkitError, NoResponseError, UnreachableError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient

pytestmark = pytest.mark.lab


@pytest.fixture
def kube(lab: Lab) -> KubeClient:
    return KubeClient(lab.names[0], str(lab.kubeconfig))


class TestKubeClient(KubeContract):
    """Contract tests of the Kubernetes client with a lab cluster."""

    @pytest.fixture
    def namespace(self, lab: Lab, namespace: Callable[[str], str]) -> str:
        return namespace(lab.names[0])


def dns_pod(kube: KubeClient) -> str:
    """Return the name of a CoreDNS pod, which serves HTTP on port 8080."""
    return str(kube.list("Pod", "kube-system", selector="k8s-app=kube-dns")[0]["metadata"]["name"])


def test_forward_accepts_several_connections(kube: KubeClient) -> None:
    with kube.forward(dns_pod(kube), "kube-system", 8080) as port:
        connections = [HTTPConnection("127.0.0.1", port, timeout=10) for _ in range(4)]
        for connection in connections:
            connection.request("GET", "/health")
        answers = [connection.getresponse() for connection in connections]
        assert [(answer.status, answer.read()) for answer in answers] == [(200, b"OK")] * 4
        for connection in connections:
            connection.close()


def test_forward_to_closed_port_ends_connection(kube: KubeClient) -> None:
    with kube.forward(dns_pod(kube), "kube-system", 9999) as port:
        connection = HTTPConnection("127.0.0.1", port, timeout=10)
        connection.connect()
        with pytest.raises(OSError, match=r"closed|reset|Broken pipe"):
            _answer(connection)
        connection.close()


def _answer(connection: HTTPConnection) -> HTTPResponse:
    connection.request("GET", "/")
    return connection.getresponse()


def test_loopback_requests(kube: KubeClient) -> None:
    """Get pages over one connection, send bytes, and connect to a closed port."""
    pod, request = dns_pod(kube), b"GET /health HTTP/1.1\r\nHost: dns\r\n\r\n"

    assert kube.loopback_get(pod, "kube-system", 8080, ("/health", "/health")) == ["OK", "OK"]
    assert kube.loopback_send(pod, "kube-system", 8080, request, 10.0).data.startswith(b"HTTP/1.1 200 OK")
    with pytest.raises(UnreachableError, match="port 9999"):
        kube.loopback_get(pod, "kube-system", 9999, ("/health",))
    reply = kube.loopback_send(pod, "kube-system", 9999, request, 10.0)
    assert (reply.data, reply.ended) == (b"", True)


def test_pod_get_returns_status(kube: KubeClient) -> None:
    pod = dns_pod(kube)
    assert kube.pod_get(pod, "kube-system", 8080, "/health") == (200, "OK")
    assert kube.pod_get(pod, "kube-system", 8080, "/missing")[0] == 404


def test_pod_get_distinguishes_closed_port_from_closed_connection(kube: KubeClient) -> None:
    pod = dns_pod(kube)
    with pytest.raises(UnreachableError, match="can't reach port 9999") as caught:
        kube.pod_get(pod, "kube-system", 9999)
    assert "connection refused" in caught.value.detail
    with pytest.raises(NoResponseError):  # CoreDNS closes connections that don't contain a DNS query
        kube.pod_get(pod, "kube-system", 53)


def test_logs_returns_last_lines(kube: KubeClient) -> None:
    pod = kube.get(Ref("Pod", dns_pod(kube), "kube-system"))
    assert pod is not None
    container = pod["spec"]["containers"][0]["name"]
    assert len(kube.logs(pod["metadata"]["name"], "kube-system", container, lines=1).splitlines()) == 1
    lines = kube.history(pod["metadata"]["name"], "kube-system", container, 86_400.0).splitlines()
    assert lines
    assert all(datetime.fromisoformat(line.partition(" ")[0]).year > 2000 for line in lines)
    assert kube.history(pod["metadata"]["name"], "kube-system", container, 86_400.0, previous=True) == ""


def test_create_fails_in_terminating_namespace(kube: KubeClient, lab: Lab, namespace: Callable[[str], str]) -> None:
    """The error is not a ForbiddenError, although the API server returns status 403."""
    name = namespace(lab.names[0])
    held = {"name": "held", "namespace": name, "finalizers": ["meshkit.dev/contract"]}
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": held})
    try:
        kube.delete(Ref("Namespace", name))
        with pytest.raises(MeshkitError, match="being deleted") as caught:
            kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "new", "namespace": name}})
        assert not isinstance(caught.value, ForbiddenError)
    finally:
        kube.patch(Ref("ConfigMap", "held", name), {"metadata": {"finalizers": None}})
