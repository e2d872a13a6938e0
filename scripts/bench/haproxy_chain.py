"""Run four HAProxies in the places of an exposure's two proxies and two mesh gateways.

The two ends authenticate each other with mutual TLS, and the two middles forward plain TCP.
"""

from __future__ import annotations

import base64
import shutil
from datetime import UTC, datetime
from pathlib import Path

from bench import plain_app
from bench.exposure import NAMESPACE, Bench, create_address
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.lab import lab, lab_images
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority

IMAGE = "meshkit.local/haproxy:1"
PORT = 8083
END = "haproxy-end"
MIDDLE = "haproxy-middle"
SERVING_NAME = "serving.bench"
TLS = "ssl crt /config/own.pem ca-file /config/ca.pem verify required ciphersuites TLS_AES_128_GCM_SHA256"
"""The cipher is the one that the Envoys choose."""

CONFIG = """global
  nbthread 1
  maxconn 1000
defaults
  mode tcp
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen hop
  bind :{port} {accept}
  server next {target} {connect}
"""


def find_program() -> Path:
    """Return the path of HAProxy, or raise MeshkitError."""
    found = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")
    if found is None:
        raise MeshkitError("haproxy is not installed", hint="install the package: apt-get install haproxy")
    return Path(found)


def install(bench: Bench, here: Kube, there: Kube, server: str) -> str:
    """Start the chain to the server's address, and return the address of its first hop."""
    image = lab_images.Image(IMAGE, {"/usr/sbin/haproxy": find_program()}, "100", ("/usr/sbin/haproxy",))
    lab.load([lab_images._build(image, ignore)], [bench.here.context, bench.there.context])  # noqa: SLF001 - not a lab's image
    authority = Authority.create(certs.load_profile("ca"), "bench", datetime.now(UTC))
    _start(there, END, issue(authority, SERVING_NAME), server, accept=TLS)
    _start(there, MIDDLE, {}, _publish(there, END))
    _start(here, MIDDLE, {}, _publish(there, MIDDLE, "LoadBalancer"))
    connect = f"{TLS} verifyhost {SERVING_NAME}"
    _start(here, END, issue(authority, "calling.bench"), _publish(here, MIDDLE), connect=connect)
    return _publish(here, END)


def issue(authority: Authority, name: str) -> dict[str, str]:
    """Return the files of one end. Only this end gets the key."""
    certificate, key = authority.issue(certs.load_profile("server"), certs.Sans((name,)), name, datetime.now(UTC))
    return {"ca.pem": authority.certificate_pem, "own.pem": certificate + key.reveal()}


def _publish(kube: Kube, name: str, kind: str = "ClusterIP") -> str:
    return f"{create_address(kube, name, name, [{'port': PORT}], kind)}:{PORT}"


def _start(kube: Kube, name: str, files: dict[str, str], target: str, accept: str = "", connect: str = "") -> None:  # noqa: PLR0913, PLR0917 - one hop
    config = CONFIG.format(port=PORT, target=target, accept=accept, connect=connect)
    data = {key: base64.b64encode(text.encode()).decode() for key, text in (files | {"haproxy.cfg": config}).items()}
    kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": NAMESPACE}, "data": data})
    container: Manifest = {
        "name": name,
        "image": IMAGE,
        "args": ["-db", "-f", "/config/haproxy.cfg"],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}],
    }
    volumes = [{"name": "config", "secret": {"secretName": name}}]
    kube.apply(plain_app.create_deployment(NAMESPACE, container, volumes=volumes))
