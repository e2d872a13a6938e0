"""Replace the root CA that signs the certificates of sidecars and gateways.

Consul signs the new root with the old one, so that proxies with old and new certificates accept each other. Secondary
datacenters and all proxies get new certificates automatically.
"""

from __future__ import annotations

from datetime import timedelta

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Change
from meshkit.clusters.backends.base.kube import Manifest
from meshkit.clusters.steps import Step
from meshkit.mesh.federation.backup.create import STEP as BACKUP
from meshkit.mesh.federation.certificates import list_certificates
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation.replacement import CHECK
from meshkit.mesh.pki import inspect

TASK = "mesh-ca"
SKEW = timedelta(minutes=1)
"""The time by which Consul backdates the certificates of proxies (``agent/connect/ca/provider_consul.go``)."""

KEY_BITS = (256, 384)
"""Lengths of EC keys in bits.

Consul creates a new root only if its settings change, so each rotation switches the length.
"""


def _plan(context: Context) -> tuple[Change, ...]:
    settings = context.consul(context.federation.primary.name).mesh_ca_settings()
    if settings["Provider"] != "consul" or settings["Config"].get("PrivateKey"):
        raise MeshkitError(
            "can't replace the mesh CA's key, because Consul does not manage it",
            hint="replace the key where you manage it, then update Consul: "
            "meshkit consul -- connect ca set-config -config-file /dev/stdin < FILE",
        )
    return () if _find_pending(context) else (Change("create", "root CA for sidecars and gateways"),)


def _create_root(context: Context) -> None:
    consul = context.consul(context.federation.primary.name)
    settings = consul.mesh_ca_settings()
    current = int(settings["Config"].get("PrivateKeyBits") or KEY_BITS[0])
    key = {"PrivateKeyType": "ec", "PrivateKeyBits": KEY_BITS[current == KEY_BITS[0]]}
    consul.write_mesh_ca_settings({**settings, "Config": {**settings["Config"], **key}})


def _wait(context: Context) -> None:
    context.wait(TASK, context.federation.name, lambda: _find_pending(context))


def _find_pending(context: Context) -> str:
    """Return which datacenter or pod does not use the newest root CA yet, or an empty string."""
    newest = _get_active_root(context, context.federation.primary.name)
    root = inspect.inspect(newest["RootCert"])
    for dc in context.federation.secondaries:
        found = _get_active_root(context, dc.name)
        issued = (inspect.is_issued_by(pem, newest["RootCert"]) for pem in found.get("IntermediateCerts") or ())
        if found["RootCert"] != newest["RootCert"] or not any(issued):
            return f"{dc.name} has no intermediate CA from the new root yet"
    certificates, errors = list_certificates(context)
    if errors:
        raise errors[0]
    old = [each for each in certificates if each.kind == "proxy" and each.not_before < root.not_before - SKEW]
    return f"{old[0].datacenter}: pod {old[0].owner} has no new certificate yet" if old else ""


def _get_active_root(context: Context, datacenter: str) -> Manifest:
    found: Manifest = next(root for root in context.consul(datacenter).ca_roots()["Roots"] if root["Active"])
    return found


STEPS = (
    CHECK,
    BACKUP,
    Step("root", "created a new root CA", _plan, _create_root, expected_s=1),
    Step(
        "renew",
        "renewed the certificates of sidecars and gateways",
        lambda _: (Change("replace", "certificates of sidecars and gateways"),),
        _wait,
        expected_s=40,
    ),
)
