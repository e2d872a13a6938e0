"""Create manifests of the Kubernetes objects that belong to no chart, because they must exist before the releases."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping

from meshkit.base.files import formats
from meshkit.base.kubernetes import MANAGED, find_difference
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul import acl, consul_names, gateway_service
from meshkit.mesh.federation.state_files import FederationSecrets
from meshkit.mesh.pki.authority import Series
from meshkit.mesh.pki.secret_types import PrivateKey

FEDERATION_CONFIGMAP = "meshkit-federation"
PUBLIC_FLAG = "has_public_state"
STATE_SECRET = "meshkit-state"  # noqa: S105 - the name of a Secret
CA_KEY_SECRET = "meshkit-ca-key"  # noqa: S105 - the name of a Secret
LEASE = "meshkit"
CA_COPIES = (Ref("Secret", "digits-mesh", "digits"),)
"""Secrets outside Consul's namespace that can contain the CA certificate as ``ca.crt``. Rotations update them."""


def create_marker(federation: Federation, datacenter: Datacenter, federation_id: str, ca_fingerprint: str) -> Manifest:
    """Create the ConfigMap that describes the federation of a cluster. The ConfigMap contains no secrets."""
    content = {
        "id": federation_id,
        "name": federation.name,
        "datacenter": datacenter.name,
        "chart": federation.chart,
        "chart_version": federation.chart_version,
        **({"gitops": True} if federation.gitops else {}),
        "datacenters": [_layout(dc) for dc in federation.datacenters],
        "ca_fingerprint": ca_fingerprint,
        PUBLIC_FLAG: True,
    }
    text = json.dumps(content, sort_keys=True)  # indenting 200 datacenters for each datacenter would take seconds
    marker = create_object("ConfigMap", FEDERATION_CONFIGMAP, datacenter) | {"data": {"federation.json": text}}
    marker["metadata"]["annotations"] = formats.MARKER.annotations
    return marker


def create_state_secret(name: str, datacenter: Datacenter, files: Mapping[str, bytes]) -> Manifest:
    """Return a Secret with files of the state directory."""
    secret = _secret(name, datacenter, {file: content.decode() for file, content in files.items()})
    secret["metadata"]["annotations"] = formats.STATE.annotations
    return secret


def _layout(datacenter: Datacenter) -> dict[str, object]:
    """Return the datacenter's settings for the ConfigMap, without its kubeconfig context and Helm values."""
    layout: dict[str, object] = {
        "name": datacenter.name,
        "primary": datacenter.primary,
        "namespace": datacenter.namespace,
        "servers": datacenter.servers,
        "gateways": datacenter.gateways,
        "gateway_port": datacenter.gateway_port,
    }
    return layout | ({"gateway_address": datacenter.gateway_address} if datacenter.gateway_address else {})


def create_gateway_service(datacenter: Datacenter, found: Manifest | None, *, early: bool = False) -> Manifest:
    """Create the mesh gateway's public Service. ``found`` is the existing Service, if any.

    With ``early``, pods get traffic before they are ready. Raise MeshkitError if an internal load balancer could
    become public.
    """
    if found and gateway_service.needs_new_load_balancer(datacenter, found):
        found = None
    spec: dict[str, object] = {
        "type": "LoadBalancer",
        "selector": {"app": "consul", "component": "mesh-gateway"},
        "ports": [
            {
                "name": "gateway",
                "protocol": "TCP",
                "port": datacenter.gateway_port,
                "targetPort": consul_names.GATEWAY_CONTAINER_PORT,
            }
        ],
    }
    if service_class := gateway_service.get_service_class(datacenter, found):
        spec["loadBalancerClass"] = service_class
    if early:
        spec["publishNotReadyAddresses"] = True
    if datacenter.gateway_source_ranges:
        spec["loadBalancerSourceRanges"] = list(datacenter.gateway_source_ranges)
    service = create_object("Service", consul_names.GATEWAY_SERVICE, datacenter) | {"spec": spec}
    annotations = gateway_service.service_annotations(datacenter, found)
    if annotations:
        service["metadata"]["annotations"] = annotations
    return service


def create_secrets(
    datacenter: Datacenter,
    ca_certificate: str,
    server: tuple[str, PrivateKey],
    held: FederationSecrets,
    tokens: acl.TokenSet,
) -> tuple[Manifest, ...]:
    """Create the Secrets of a datacenter. ``server`` is the servers' certificate (PEM) and key."""
    return (
        create_ca_secret(datacenter, ca_certificate),
        create_server_secret(datacenter, server),
        *create_shared_secrets(datacenter, held, tokens),
    )


def create_shared_secrets(
    datacenter: Datacenter, held: FederationSecrets, tokens: acl.TokenSet
) -> tuple[Manifest, ...]:
    """Create the Secrets whose values belong to the whole federation: the gossip key and ACL tokens."""
    needed = tokens.primary if datacenter.primary else tokens.secondary
    return (
        _secret(consul_names.GOSSIP, datacenter, {"key": held.gossip.reveal()}),
        *(_secret(consul_names.TOKENS[name], datacenter, {"token": held.tokens[name].reveal()}) for name in needed),
    )


def create_ca_secret(datacenter: Datacenter, certificates: str) -> Manifest:
    """Create the Secret with the trusted CA certificates in PEM."""
    return _secret(consul_names.CA, datacenter, {"tls.crt": certificates})


def create_server_secret(datacenter: Datacenter, server: tuple[str, PrivateKey]) -> Manifest:
    """Create the Secret with the servers' certificate (PEM) and key."""
    certificate, key = server
    return _secret(
        consul_names.SERVER_CERT, datacenter, {"tls.crt": certificate, "tls.key": key.reveal()}, "kubernetes.io/tls"
    )


def create_future_secret(datacenter: Datacenter, series: Series) -> Manifest:
    """Create the Secret with the future server certificates and their keys, which no pod mounts."""
    data = {}
    for number, (certificate, key) in enumerate(series.pairs):
        data[f"{number:03}.crt"] = certificate
        data[f"{number:03}.key"] = key.reveal()
    return _secret(consul_names.FUTURE_CERTS, datacenter, data)


def needs_apply(wanted: Manifest, found: Manifest | None) -> bool:
    """Return whether an object is missing or differs. Fields that only ``found`` has are ignored, such as defaults."""
    return found is None or bool(find_difference(wanted, found))


def get_ref(manifest: Manifest) -> Ref:
    """Return the reference to an object that has its kind."""
    return Ref(manifest["kind"], manifest["metadata"]["name"], manifest["metadata"].get("namespace", ""))


def _secret(name: str, datacenter: Datacenter, data: Mapping[str, str], kind: str = "Opaque") -> Manifest:
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return create_object("Secret", name, datacenter) | {"type": kind, "data": encoded}


def create_object(kind: str, name: str, datacenter: Datacenter) -> Manifest:
    """Create an empty object with meshkit's labels in a datacenter's namespace."""
    metadata = {"name": name, "namespace": datacenter.namespace, "labels": dict(MANAGED)}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata}
