"""Replace the root CA that signs the certificates of sidecars and gateways.

Consul signs the new root with the old one, so that proxies with old and new certificates accept each other. Secondary
datacenters and all proxies get new certificates automatically.

Consul has no call that deletes a root. Its sidecars trust an old root, and so each intermediate CA under it, until the
leader prunes it (``pruneCARoots`` in ``agent/consul/leader_connect.go``). meshkit's proxies read the revoked roots from
their Secret, and refuse them at once.
"""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import timedelta

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.procedures import Step
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.backup_creation import BACKUP
from meshkit.mesh.federation.certificate_list import list_certificates
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation.secret_replacement import CHECK, save_secrets_everywhere
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.pki import certs

TASK = state_directory.MESH_CA_ROTATION
SKEW = timedelta(minutes=1)
"""The time by which Consul backdates the certificates of proxies (``agent/connect/ca/provider_consul.go``)."""

KEY_BITS = (256, 384)
"""Lengths of EC keys in bits.

Consul creates a new root only if its settings change, so each rotation switches the length.
"""

PRUNING = timedelta(hours=1)
"""The pause between the leader's searches for roots that were replaced more than twice ``LeafCertTTL`` ago."""

SIDECAR_SUFFIX = "-sidecar-proxy"
SIDECAR_WINDOW = "by default, Consul's sidecars accept the old root for 6 more days"

RESTORED_AT = "MeshkitRestoredAt"
"""A setting that Consul stores, and otherwise ignores."""

GIVEN = ("PrivateKey", "RootCert")
"""The settings with a key and a certificate that Consul has not created itself."""


def is_managed(settings: Manifest) -> bool:
    """Return whether Consul creates the key of the mesh's CA itself."""
    return settings["Provider"] == "consul" and not settings["Config"].get("PrivateKey")


def _plan(context: Context) -> tuple[Change, ...]:
    primary = context.federation.primary.name
    secrets = context.state.secrets()
    leaked = secrets.due.get(TASK) if secrets else None
    if leaked and leaked != get_active_root(context, primary)["ID"]:
        return ()  # an interrupted run or the user has created it
    if not is_managed(context.consul(primary).mesh_ca_settings()):
        raise MeshkitError(
            "can't replace the mesh CA's key, because Consul does not manage it",
            hint="replace the key where you manage it, then update Consul: "
            "meshkit consul -- connect ca set-config -config-file /dev/stdin < FILE",
        )
    return (Change("create", "root CA for sidecars and gateways"),) if leaked or not _find_pending(context) else ()


def _create(context: Context) -> None:
    wait_for_root(context)  # certificates of the root before the last one would not be trusted in both directions
    create_root(context)


def create_root(context: Context, *, is_key_lost: bool = False) -> None:
    """Let the primary create a root CA with a key of its own. Only the old key can cross-sign the new root."""
    consul = context.consul(context.federation.primary.name)
    current = int(consul.mesh_ca_settings()["Config"].get("PrivateKeyBits") or KEY_BITS[0])
    key = {"PrivateKeyType": "ec", "PrivateKeyBits": KEY_BITS[current == KEY_BITS[0]]}
    change_settings(consul, key, cross_signs=not is_key_lost)


def change_settings(consul: Consul, changes: Manifest, *, cross_signs: bool = True) -> None:
    """Change some settings of a datacenter's CA. Remove those in GIVEN, unless ``changes`` has them."""
    settings = consul.mesh_ca_settings()
    kept = {key: value for key, value in settings["Config"].items() if key not in GIVEN}
    # Consul stores the flag, so each change must set it.
    consul.write_mesh_ca_settings({**settings, "Config": kept | changes, "ForceWithoutCrossSigning": not cross_signs})


def announce_roots(context: Context) -> None:
    """Let the secondaries notice at once that a restore has brought back an older root CA.

    Each watches the primary's roots with a query that waits for a higher index, for up to 10 minutes. A restore lowers
    that index (``secondaryCARootWatch`` in ``agent/consul/leader_connect_ca.go``), and any changed setting raises it.
    If the primary has lost its Raft log, the index can stay too low, and ``restored_root`` restarts the secondaries.
    """
    consul = context.consul(context.federation.primary.name)
    if is_managed(consul.mesh_ca_settings()):
        change_settings(consul, {RESTORED_AT: context.clock.now().isoformat()})


def wait_for_root(context: Context, task: str = TASK) -> None:
    """Wait until all datacenters and meshkit's sidecars use the newest root CA."""
    context.wait(task, context.federation.name, lambda: _find_pending(context))


def find_lagging_secondary(context: Context) -> str:
    """Return which secondary does not use the newest root CA yet, or an empty string."""
    newest = get_active_root(context, context.federation.primary.name)
    for dc in context.federation.secondaries:
        found = get_active_root(context, dc.name)
        issued = (certs.is_issued_by(pem, newest["RootCert"]) for pem in found.get("IntermediateCerts") or ())
        if found["RootCert"] != newest["RootCert"] or not any(issued):
            return f"{dc.name} has no intermediate CA from the new root yet"
    return ""


def _find_pending(context: Context) -> str:
    """Return which datacenter or pod does not use the newest root CA yet, or an empty string."""
    if lagging := find_lagging_secondary(context):
        return lagging
    root = certs.inspect(get_active_root(context, context.federation.primary.name)["RootCert"])
    certificates, errors = list_certificates(context)
    if errors:
        raise errors[0]
    old = [each for each in certificates if each.kind == "proxy" and each.not_before < root.not_before - SKEW]
    return f"{old[0].datacenter}: pod {old[0].owner} has no new certificate yet" if old else ""


def get_active_root(context: Context, datacenter: str) -> Manifest:
    """Return the root CA under which a datacenter signs certificates."""
    found: Manifest = next(root for root in context.consul(datacenter).ca_roots()["Roots"] if root["Active"])
    return found


def list_sidecar_services(context: Context) -> list[str]:
    """Return the services of users that have Consul's sidecars."""
    found = context.each(lambda dc: context.consul(dc.name).services(dc.name))
    names = {
        name.removesuffix(SIDECAR_SUFFIX) for each in found.values() for name in each if name.endswith(SIDECAR_SUFFIX)
    }
    return sorted(names - set(map(probe_service, found)))


def _revoke(context: Context) -> None:
    """Save the IDs of all old roots, which the Secrets of the proxies then list."""
    known = context.each(lambda dc: {root["ID"] for root in context.consul(dc.name).ca_roots()["Roots"]})
    active = get_active_root(context, context.federation.primary.name)["ID"]
    old = set().union(*known.values()) - {active} - read_secrets(context).revoked_roots.keys()
    until = 0.0
    if old and list_sidecar_services(context):
        lifetimes = context.each(lambda dc: _read_leaf_lifetime(context.consul(dc.name)))
        end = context.clock.now() + 2 * max(lifetimes.values()) + PRUNING
        context.observe(Note(f"Consul's sidecars accept the old root CA until {end:%Y-%m-%d %H:%M} UTC"))
        until = end.timestamp()
    added = dict.fromkeys(sorted(old), until)
    save_secrets_everywhere(context, lambda secrets: replace(secrets, revoked_roots={**secrets.revoked_roots, **added}))


def _read_leaf_lifetime(consul: Consul) -> timedelta:
    """Return ``LeafCertTTL``, which Consul keeps as it was given: as a text such as 72h0m0s, or in nanoseconds."""
    value = consul.mesh_ca_settings()["Config"].get("LeafCertTTL") or "72h"
    if not isinstance(value, str):
        return timedelta(seconds=value / 1e9)
    parts = re.findall(r"([\d.]+)([hms])", value)
    return timedelta(seconds=sum(float(number) * {"h": 3600, "m": 60, "s": 1}[unit] for number, unit in parts))


RENEW = "renew"
DISTRUST = "distrust"
STEPS = (
    CHECK,
    BACKUP,
    Step("root", "created a new root CA", _plan, _create, expected_s=1),
    Step(
        RENEW,
        "renewed the certificates of sidecars and gateways",
        lambda _: (Change("replace", "certificates of sidecars and gateways"),),
        wait_for_root,
        expected_s=40,
    ),
    Step(
        DISTRUST,
        "revoked the old root CAs for the exposures' proxies",
        lambda _: (Change("delete", "old root CAs in the exposures' proxies", why=SIDECAR_WINDOW),),
        _revoke,
        expected_s=1,
    ),
)
