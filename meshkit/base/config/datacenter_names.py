"""Validate datacenter names and derive them from kubeconfig contexts.

Names have at most 40 characters, because they are part of certificate names such as ``server.<dc>.consul`` (at most 64
characters, RFC 5280) and Service names such as ``mesh-probe-<dc>`` (63, RFC 1123). They have no dots, because Consul
splits WAN member names at dots, and no underscores, which DNS names can't have.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata

from meshkit.base.platforms import platform_catalog

_USER_AT_CLUSTER = re.compile(r"[^@]+@(?P<name>.+)")
"""Context names such as kubeadm's ``admin@cluster``. ``platforms.yaml`` contains the formats of the clouds."""

_HASHED = 6

MAX_NAME_LENGTH = 40
LEGAL_NAME = re.compile(rf"[a-z0-9](?:[-a-z0-9]{{0,{MAX_NAME_LENGTH - 2}}}[a-z0-9])?")


RULE = f"at most {MAX_NAME_LENGTH} lowercase letters, digits and dashes, with a letter or digit at both ends"


def is_valid(name: str) -> bool:
    """Return whether a name is valid for datacenters and federations."""
    return LEGAL_NAME.fullmatch(name) is not None


def datacenter_name(context: str) -> str:
    """Return a valid datacenter name for a kubeconfig context.

    Long names end in a hash, so that names with the same beginning stay different.
    """
    at = _USER_AT_CLUSTER.fullmatch(context)
    cluster = platform_catalog.cluster_name(context) or (at["name"] if at else context)
    plain = unicodedata.normalize("NFKD", cluster).lower()
    ascii_only = "".join(c for c in plain if not unicodedata.combining(c))
    name = re.sub(r"[^a-z0-9]+", "-", ascii_only).strip("-")
    if is_valid(name):
        return name
    digest = hashlib.sha256(context.encode(errors="surrogatepass")).hexdigest()[:_HASHED]
    return f"{name[: MAX_NAME_LENGTH - _HASHED - 1].strip('-') or 'dc'}-{digest}"
