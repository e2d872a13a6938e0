"""Define the values that a proxy needs from Consul, their stored form, and which of two copies counts."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace

from meshkit.expose.pod.view import View

VALUES_KEY = "consul.json"
DIGEST_KEY = "sha256"

Leaf = Mapping[str, str]


@dataclass(frozen=True)
class ConsulValues:
    """The values of one namespace. ``read_at`` is the Unix time at which Consul returned the intentions."""

    identity: str
    trust_domain: str
    roots: str
    leaf: Leaf = field(repr=False)
    intentions: tuple[tuple[str, str], ...]
    read_at: float = field(compare=False)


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
    return {key: base64.b64encode(value).decode() for key, value in data.items()}


def decode(data: Mapping[str, str], identity: str) -> ConsulValues | None:
    """Return the values in a Secret's data, or None if they are missing, damaged or of another namespace."""
    try:
        document = base64.b64decode(data[VALUES_KEY])
        if base64.b64decode(data[DIGEST_KEY]).decode() != hashlib.sha256(document).hexdigest():
            return None
        values = ConsulValues(**json.loads(document))
        intentions = tuple((source, action) for source, action in values.intentions)
    except (KeyError, ValueError, TypeError):
        return None
    return replace(values, intentions=intentions) if values.identity == identity else None
