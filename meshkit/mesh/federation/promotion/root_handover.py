"""Move the root CA of sidecars and proxies to the new primary.

Consul returns only a key that was given to it. So the old primary first changes to a key from meshkit, with which the
new primary can continue. In the end, the new primary creates a key that the old one never had.

If the old key is lost, the new root isn't cross-signed. A sidecar then rejects its certificates until Consul has sent
it that root, so all sidecars should get it at nearly the same time. Two pauses would delay this by up to two minutes:
Envoy's before it reconnects to a restarted server, and Consul's after it has failed to sign.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.federation import Promotion
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.config_entries import GLOBAL, PROXY_DEFAULTS, writable
from meshkit.mesh.federation import entry_store
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import PrivateKey

TASK = "root"
KEY_SETTINGS = {"PrivateKeyType": "ec", "PrivateKeyBits": 256}


def share_key(promotion: Promotion, context: Context) -> None:
    """Change the old primary to a known key, and store that key with its root certificate in the new one."""
    old = context.consul(promotion.old)
    if not _read_key(context, promotion.old):
        mesh_ca.change_settings(old, {**KEY_SETTINGS, "PrivateKey": _create_key().reveal()})
    key = _read_key(context, promotion.old)
    root = mesh_ca.get_active_root(context, promotion.old)["RootCert"]
    if not key or not certs.is_pair(root, key.reveal()):
        raise _create_error(promotion, promotion.old, "Consul has not created a root CA with the given key")
    mesh_ca.wait_for_root(context, "key")
    wanted = {**KEY_SETTINGS, "PrivateKey": key.reveal(), "RootCert": root}
    mesh_ca.change_settings(context.consul(promotion.new), wanted)
    if not wanted.items() <= context.consul(promotion.new).mesh_ca_settings()["Config"].items():
        raise _create_error(promotion, promotion.new, "Consul has not stored the root CA and its key")


def replace_root(promotion: Promotion, context: Context) -> None:
    """Delete the shared key from all datacenters, and wait until they use a root CA of the new primary."""
    for dc in context.federation.secondaries:
        if _read_key(context, dc.name):
            mesh_ca.change_settings(context.consul(dc.name), {})
    if _has_old_root(promotion, context):
        if promotion.root:
            _wait_for_reconnection(context)
        mesh_ca.create_root(context, is_key_lost=bool(promotion.root))
        if _has_old_root(promotion, context):
            hint = f"read the servers' logs, then run the command again: {promotion.command}"
            raise MeshkitError("Consul has not created a new root CA", hint=hint, scope=promotion.new)
    with _hurry_sidecars(context) if promotion.root else nullcontext():
        mesh_ca.wait_for_root(context, TASK)


def _has_old_root(promotion: Promotion, context: Context) -> bool:
    is_lost = mesh_ca.get_active_root(context, promotion.new)["ID"] == promotion.root
    return is_lost or bool(_read_key(context, promotion.new))


def _read_key(context: Context, datacenter: str) -> PrivateKey | None:
    key = context.consul(datacenter).mesh_ca_settings()["Config"].get("PrivateKey")
    return PrivateKey(key) if key else None


def _create_key() -> PrivateKey:
    key = ec.generate_private_key(ec.SECP256R1())
    form = serialization.PrivateFormat.TraditionalOpenSSL  # the form in which Consul stores its own keys
    return PrivateKey(key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption()).decode())


def _create_error(promotion: Promotion, datacenter: str, text: str) -> MeshkitError:
    hint = (
        f"report your version of Consul to meshkit's maintainers, and keep the primary: meshkit promote {promotion.old}"
    )
    return MeshkitError(text, hint=hint, scope=datacenter)


RECONNECT_S = 30.0
"""Envoy's longest pause before it reconnects to an xDS server (``RetryMaxDelayMs``)."""

MARKER = "meshkit_promotion"
"""A key in the ``Config`` of proxy-defaults. Consul ignores its meaning, but rebuilds each proxy's configuration."""


def _wait_for_reconnection(context: Context) -> None:
    """Wait until each sidecar has had time to reconnect. Consul doesn't report which ones are connected."""
    text = f"waiting {RECONNECT_S:g} s for sidecars to reconnect to the restarted servers"
    context.observe(Progress(TASK, text, context.federation.name))
    context.clock.sleep(RECONNECT_S)


@contextmanager
def _hurry_sidecars(context: Context) -> Iterator[None]:
    """Let the primary sign for its sidecars as soon as all secondaries trust the new root.

    The primary couldn't sign since its restart, so it now pauses up to 120 s between attempts (``backOffWait`` in
    ``agent/cache/cache.go``). It sends no root without a certificate. A change of proxy-defaults ends the pause.
    """
    context.wait(TASK, context.federation.name, lambda: mesh_ca.find_lagging_secondary(context))
    _set_marker(context, context.clock.now().isoformat())
    yield
    _set_marker(context, "")


def _set_marker(context: Context, value: str) -> None:
    """Write the marker, or delete it if the value is empty."""

    def change(_: str, entry: Manifest | None) -> Manifest | None:
        if entry is None:
            return None
        others = {key: each for key, each in (entry.get("Config") or {}).items() if key != MARKER}
        return writable(entry) | {"Config": others | ({MARKER: value} if value else {})}

    entries = entry_store.ConfigEntryStore(context.consul(context.federation.primary.name))
    entry_store.rewrite(entries, change, [GLOBAL], kind=PROXY_DEFAULTS)
