"""Test that the remaining datacenters refuse the certificates of a cluster that has left."""

from __future__ import annotations

import json
import signal
import socket
import ssl
from contextlib import closing

import pytest
from expose.apps import SERVING, Store

from meshkit.base.kubernetes import is_ready, secret_text
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.mesh.consul.consul_names import FUTURE_CERTS, HTTPS_PORT, SERVER_CERT, SERVER_SELECTOR
from meshkit.mesh.pki.authority import Series
from meshkit.services.expose.pod import proxy_names
from meshkit.services.expose.pod.proxy_names import MESH_PORT

pytestmark = [pytest.mark.lab, pytest.mark.slow]

RPC_PORT = 8300


@pytest.fixture(scope="module")
def store(unfederated, third):
    """Yield applications in a federation of three. Their requests go from the first to the second datacenter."""
    unfederated.meshkit("federate", *unfederated.names, third)
    made = Store(unfederated.lab, *unfederated.names)
    try:
        made.install()
        made.expose("web", only_far=True)
        yield made
    finally:
        made.remove()
        unfederated.meshkit("destroy", "--yes", "--skip-unreachable")


def save_certificates(mesh, name, folder):
    """Return files with a datacenter's current and future server certificate, and one from its intermediate CA."""
    server, future = (mesh.lab.get(name, "-n", "consul", "secret", each) for each in (SERVER_CERT, FUTURE_CERTS))
    certificate, key = Series.parse("".join(secret_text(future, each) for each in sorted(future["data"]))).pairs[0]
    token = json.loads((mesh.folder / "secrets.json").read_text())["tokens"]["bootstrap"]
    with (
        KubeClient(name, str(mesh.lab.kubeconfig)).forward("consul-server-0", "consul", HTTPS_PORT) as port,
        closing(ConsulClient(name, port, token, str(mesh.folder / "authority.pem"))) as consul,
    ):
        leaf = consul.leaf("web")
    texts = {
        "server": secret_text(server, "tls.crt") + secret_text(server, "tls.key"),
        "future": certificate + key.reveal(),
        "mesh": leaf["CertPEM"] + leaf["PrivateKeyPEM"],
    }
    for kind, text in texts.items():
        (folder / f"{name}-{kind}.pem").write_text(text)
    return {kind: folder / f"{name}-{kind}.pem" for kind in texts}


def is_accepted(port, file, *, is_rpc):
    """Return whether a port accepts a client certificate. With TLS 1.3, only the first read gets the refusal."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    client.load_cert_chain(file)
    if is_rpc:
        client.maximum_version = ssl.TLSVersion.TLSv1_2
        client.set_alpn_protocols(["consul/rpc-single"])
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=30) as plain, client.wrap_socket(plain) as tls:
            if is_rpc:
                return True
            tls.sendall(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
            return bool(tls.recv(1))
    except (ssl.SSLError, ConnectionError):
        return False


def list_results(mesh, files):
    """Return whether the remaining servers and serving proxies accept each certificate, as a set of pairs."""
    targets = [(name, "consul", SERVER_SELECTOR, RPC_PORT, ("server", "future")) for name in mesh.names]
    targets.append((mesh.names[1], SERVING, proxy_names.SELECTOR, MESH_PORT, ("mesh",)))
    results = set()
    for name, namespace, selector, target, kinds in targets:
        kube = KubeClient(name, str(mesh.lab.kubeconfig))
        for pod in filter(is_ready, kube.list("Pod", namespace, selector=selector)):
            for kind in kinds:
                with kube.forward(pod["metadata"]["name"], namespace, target) as port:
                    results.add((kind, is_accepted(port, files[kind], is_rpc=target == RPC_PORT)))
    return results


def test_certificates_of_former_member_are_refused(unfederated, store, third, tmp_path):
    """The skipped cluster keeps running Consul. The command continues after a kill, and no request fails."""
    mesh = unfederated
    former = save_certificates(mesh, third, tmp_path)
    assert list_results(mesh, former) == {(kind, True) for kind in former}

    leave = ("leave", third, "--skip", third, "--yes")
    with store.without_failures():
        mesh.stop_at(r"install \(about", signal.SIGKILL, *leave)
        assert mesh.status()["unfinished_rotations"] == ["gossip-key", "tokens", "mesh-ca"]
        print(mesh.meshkit(*leave).stderr)  # noqa: T201 - for the report of a failure

    assert list_results(mesh, former) == {(kind, False) for kind in former}
    assert list_results(mesh, save_certificates(mesh, mesh.names[0], tmp_path)) == {(kind, True) for kind in former}
    assert mesh.status()["unfinished_rotations"] == []
    mesh.wait_until_healthy()
