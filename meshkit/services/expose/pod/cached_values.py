"""Define the values that a proxy needs from Consul, their stored form, and which of two copies counts."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace

from meshkit.services.expose.pod.proxy_view import View

VALUES_KEY = "consul.json"
DIGEST_KEY = "sha256"
CONSISTENT = "consistent-"
"""The prefix of the keys of a second copy. Proxies of 0.3.0 write only the first, also with outdated values."""

Leaf = Mapping[str, str]
Intentions = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class ConsulValues:
    """The values of one namespace. ``read_at`` is the Unix time at which Consul returned their last change."""

    identity: str
    trust_domain: str
    roots: str
    leaf: Leaf = field(repr=False)
    intentions: Intentions
    read_at: float = field(compare=False)


EMPTY = ConsulValues(identity="", trust_domain="", roots="", leaf={}, intentions=(), read_at=0.0)
"""The result of reading a Secret without valid values."""


def get_values(view: View) -> ConsulValues | None:
    """Return the values in a view, or None if one is missing."""
    if not view.leaf or view.intentions is None:
        return None
    return ConsulValues(
        identity=view.config["identity"],
        trust_domain=view.trust_domain,
        roots=view.roots,
        leaf=view.leaf,
        intentions=tuple(view.intentions),
        read_at=view.intentions_read_at,
    )


def choose_leaf(current: Leaf, other: Leaf) -> Leaf:
    """Return the certificate that was signed last. Each server caches another one."""
    return other if not current or other["ValidAfter"] > current["ValidAfter"] else current


def restrict(intentions: Intentions, limit: Intentions) -> Intentions:
    """Return intentions that allow only the callers that both allow. Return ``intentions`` if they already do."""
    is_allowed = View(intentions=intentions).is_allowed
    is_in_limit = View(intentions=limit).is_allowed
    sources = [*sorted({source for source, _ in (*intentions, *limit)} - {"*"}), "*"]
    if all(is_in_limit(source) for source in sources if is_allowed(source)):
        return intentions
    return tuple((source, "allow" if is_allowed(source) and is_in_limit(source) else "deny") for source in sources)


def merge(stored: ConsulValues, own: ConsulValues) -> ConsulValues:
    """Return the values that were read last, with the newest certificate for their roots."""
    newest = own if own.read_at >= stored.read_at else stored
    if stored.roots != own.roots:
        return newest
    return replace(newest, leaf=choose_leaf(stored.leaf, own.leaf))


def encode(values: ConsulValues) -> dict[str, str]:
    """Return the data of a Secret. The digest reveals damage, because the standard library can't parse keys."""
    document = json.dumps(asdict(values)).encode()
    data = {VALUES_KEY: document, DIGEST_KEY: hashlib.sha256(document).hexdigest().encode()}
    return {prefix + key: base64.b64encode(data[key]).decode() for prefix in ("", CONSISTENT) for key in data}


def has_equal_copies(data: Mapping[str, str]) -> bool:
    """Return whether a Secret's data has the same values for proxies of all versions."""
    return all(data.get(key) == data.get(CONSISTENT + key) for key in (VALUES_KEY, DIGEST_KEY))


def decode(data: Mapping[str, str], identity: str) -> ConsulValues | None:
    """Return the values in a Secret's data, or None if they are missing, damaged or of another namespace.

    A later write by a proxy of 0.3.0 can deny callers and renew the certificate, but adds no caller and no root.
    """
    consistent = _decode_copy(data, identity, CONSISTENT)
    other = _decode_copy(data, identity, "")
    if consistent is None or other is None:
        return consistent or other
    intentions = restrict(consistent.intentions, other.intentions)
    return replace(
        consistent,
        intentions=intentions,
        read_at=consistent.read_at if intentions == consistent.intentions else other.read_at,
        leaf=choose_leaf(consistent.leaf, other.leaf) if consistent.roots == other.roots else consistent.leaf,
    )


def _decode_copy(data: Mapping[str, str], identity: str, prefix: str) -> ConsulValues | None:
    try:
        document = base64.b64decode(data[prefix + VALUES_KEY])
        if base64.b64decode(data[prefix + DIGEST_KEY]).decode() != hashlib.sha256(document).hexdigest():
            return None
        values = ConsulValues(**json.loads(document))
        intentions = tuple((source, action) for source, action in values.intentions)
    except (KeyError, ValueError, TypeError):
        return None
    return replace(values, intentions=intentions) if values.identity == identity else None
