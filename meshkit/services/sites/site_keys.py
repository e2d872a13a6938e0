"""Create the two certificates of a site and its junction, and keep the junction's half with the federation's secrets.

So backups have that half, and ``recover`` and ``promote`` keep the sites. Only the site's file has the site's key.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass, field, replace

from meshkit.base.model.exposure import SiteEntry
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki.authority import CERTIFICATE_END, create_pinned
from meshkit.mesh.pki.secret_types import Secret
from meshkit.services.sites.pod.site_contract import KnownSite, get_junction_uri, get_site_uri

KEY_ID_BYTES = 8


@dataclass(frozen=True)
class KeyPairs:
    """New certificates. ``for_site`` has the site's certificate and key, and ``for_hub`` all but that key."""

    key_id: str
    junction: str
    for_site: Secret = field(repr=False)
    for_hub: Secret = field(repr=False)


def create() -> KeyPairs:
    """Return new certificates and keys."""
    key_id = secrets.token_hex(KEY_ID_BYTES)
    site, site_key = create_pinned(get_site_uri(key_id))
    junction, junction_key = create_pinned(get_junction_uri(key_id))
    return KeyPairs(key_id, junction, Secret(site + site_key.reveal()), Secret(site + junction + junction_key.reveal()))


def store(context: Context, added: KeyPairs | None = None) -> None:
    """Save the keys of exactly the federation's sites on this machine. ``shared_state`` then publishes them."""
    stored = shared_state.read_secrets(context)
    known = {**stored.sites, added.key_id: added.for_hub} if added else stored.sites
    used = {each.key_id for each in context.federation.sites}
    if (kept := {key_id: each for key_id, each in known.items() if key_id in used}) != stored.sites:
        context.state.save_secrets(replace(stored, sites=kept))


def describe(entry: SiteEntry, stored: Secret) -> KnownSite:
    """Return a site's entry in the configuration of its junction."""
    certificate, end, credentials = stored.reveal().partition(CERTIFICATE_END.decode())
    return KnownSite(name=entry.name, key_id=entry.key_id, certificate=certificate + end, credentials=credentials)
