"""Determine the names in a datacenter's server certificate from the certificate profile and the user's Helm values.

The official chart determines these names only if the chart creates the certificate itself.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul.consul_names import DOMAIN
from meshkit.mesh.pki.certs import DNS_NAME, CertProfile, Sans


def create_sans(profile: CertProfile, datacenter: Datacenter) -> Sans:
    """Return the certificate's subject alternative names. Raise MeshkitError if the values contain invalid ones."""
    base = profile.sans(datacenter=datacenter.name, namespace=datacenter.namespace)
    added = _read_values(datacenter)
    return Sans(tuple(dict.fromkeys((*base.dns, *added.dns))), tuple(dict.fromkeys((*base.ip, *added.ip))))


def find_problems(datacenter: Datacenter) -> Iterator[MeshkitError]:
    """Yield errors for Helm values that are invalid for the certificate."""
    domain = get_value(datacenter.values, "global.domain")
    if domain not in (None, DOMAIN):
        yield MeshkitError(
            f"datacenters.{datacenter.name}.values.global.domain: meshkit supports only the domain {DOMAIN}",
            hint="remove this value",
        )
    try:
        _read_values(datacenter)
    except MeshkitError as error:
        yield error


def _read_values(datacenter: Datacenter) -> Sans:
    return Sans(
        _read_list(datacenter, "serverAdditionalDNSSANs", _parse_dns_name, "DNS names"),
        _read_list(datacenter, "serverAdditionalIPSANs", _normalize_address, "IP addresses"),
    )


def _read_list(datacenter: Datacenter, key: str, parse: Callable[[str], str], expected: str) -> tuple[str, ...]:
    path = f"global.tls.{key}"
    given = get_value(datacenter.values, path) or []
    try:
        if isinstance(given, list) and all(isinstance(name, str) for name in given):
            return tuple(map(parse, given))
    except ValueError:
        pass
    raise MeshkitError(
        f"datacenters.{datacenter.name}.values.{path}: expected a list of {expected}",
        hint=f"use a list of {expected} for the server certificate, or remove this value",
    )


def _parse_dns_name(text: str) -> str:
    if not DNS_NAME.fullmatch(text):
        raise ValueError(text)
    return text


def _normalize_address(text: str) -> str:
    return str(ipaddress.ip_address(text))
