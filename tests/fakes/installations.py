"""Install the official chart without meshkit."""

from __future__ import annotations

import base64
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from fakes.kube import FakeCluster
from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.client_protocols import Helm, Ref
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority
from meshkit.mesh.pki.certs import Sans
from meshkit.mesh.pki.secret_types import GossipKey, Token

CHART = Path(__file__).parents[1] / "standin" / "consul"
NAMESPACE = "consul"


def create_intermediate() -> Authority:
    """Return a CA that another CA has signed."""
    now = datetime(2026, 1, 1, tzinfo=UTC)
    root = Authority.create(certs.load_profile("ca"), "root", now)
    certificate, key = root.issue(certs.load_profile("server"), Sans(), "intermediate", now)
    loaded = serialization.load_pem_private_key(key.reveal().encode(), None)
    assert isinstance(loaded, ec.EllipticCurvePrivateKey)
    return Authority(x509.load_pem_x509_certificate(certificate.encode()), loaded)


@dataclass
class Made:
    """The secrets of an installation."""

    authority: Authority = field(
        default_factory=lambda: Authority.create(certs.load_profile("ca"), "theirs", datetime(2026, 1, 1, tzinfo=UTC))
    )
    gossip: GossipKey = field(default_factory=GossipKey.create)
    bootstrap: Token = field(default_factory=Token.create)

    @property
    def key_pem(self) -> str:
        """Return the CA's key in the format of the chart's job."""
        encryption = serialization.NoEncryption()
        form = serialization.PrivateFormat.TraditionalOpenSSL
        return self.authority._key.private_bytes(serialization.Encoding.PEM, form, encryption).decode()


def values(datacenter: str, **more: Any) -> Values:
    """Return the values for a single datacenter from HashiCorp's guide."""
    base: Values = {
        "global": {
            "name": "consul",
            "datacenter": datacenter,
            "tls": {"enabled": True, "enableAutoEncrypt": False},
            "acls": {"manageSystemACLs": True},
            "gossipEncryption": {"autoGenerate": True},
        },
        "server": {"replicas": 1},
        "connectInject": {"enabled": True, "default": True},
    }
    return merge_values(base, more)


def install(cluster: FakeCluster, helm: Helm, made: Made, given: Values, *, with_key: bool = True) -> None:
    """Install the official chart in a cluster, and create the Secrets that its jobs would create."""
    cluster.put({"kind": "Namespace", "metadata": {"name": NAMESPACE}, "status": {"phase": "Active"}})
    secret(cluster, "consul-ca-cert", {"tls.crt": made.authority.certificate_pem})
    if with_key:
        secret(cluster, "consul-ca-key", {"tls.key": made.key_pem})
    secret(cluster, "consul-gossip-encryption-key", {"key": made.gossip.reveal()})
    secret(cluster, "consul-bootstrap-acl-token", {"token": made.bootstrap.reveal()})
    helm.install("consul", NAMESPACE, CHART, given, "Install complete")
    servers = cluster.find(Ref("StatefulSet", "consul-server", NAMESPACE))
    assert servers
    servers["metadata"]["annotations"] = {"meta.helm.sh/release-name": "consul"}
    cluster.put(servers)


def secret(cluster: FakeCluster, name: str, data: dict[str, str]) -> None:
    """Create a Secret without meshkit's labels."""
    encoded = {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}
    cluster.put({"kind": "Secret", "metadata": {"name": name, "namespace": NAMESPACE}, "data": encoded})
