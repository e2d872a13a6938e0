"""Determine the names in a datacenter's server certificates, and supply its keeper with future certificates.

The names come from the certificate profile and the user's Helm values. The official chart reads these values only if
it creates the certificate itself.

Only the cluster and backups store the future certificates. Without the CA key, commands leave them as they are.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator
from datetime import datetime

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value, secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.consul.consul_names import DOMAIN
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority, Series, compute_series_end, find_series_end
from meshkit.mesh.pki.certs import DNS_NAME, Sans


def create_sans(datacenter: Datacenter) -> Sans:
    """Return the certificate's subject alternative names. Raise MeshkitError if the values contain invalid ones."""
    base = certs.load_profile("server").sans(datacenter=datacenter.name, namespace=datacenter.namespace)
    added = _read_values(datacenter)
    return Sans(tuple(dict.fromkeys((*base.dns, *added.dns))), tuple(dict.fromkeys((*base.ip, *added.ip))))


def find_faults(
    context: Context, datacenter: Datacenter, pem: str, now: datetime, *, renew_below: float = certs.RENEW_BELOW
) -> str:
    """Return why a datacenter's servers need another certificate, or an empty string. ``now`` is the clusters' time."""
    ca = context.state.ca_certificate() or ""
    return "; ".join(certs.find_faults(pem, create_sans(datacenter), ca, now, renew_below=renew_below))


def find_name_problems(datacenter: Datacenter) -> Iterator[MeshkitError]:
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


FUTURE = "future server certificates"


def read_future(kube: Kube, datacenter: Datacenter) -> Series:
    """Return a cluster's future certificates. A missing Secret has none."""
    secret = kube.get(_get_future_ref(datacenter)) or {}
    return Series.parse("".join(secret_text(secret, key) for key in sorted(secret.get("data") or ())))


def find_future_change(context: Context, datacenter: Datacenter, now: datetime) -> Change | None:
    """Return the change that a cluster needs, if this machine can make it. ``now`` is the clusters' time."""
    series = read_future(context.kube[datacenter.name], datacenter)
    if not datacenter.has_keeper:
        return Change("delete", FUTURE, datacenter.name, "the keeper is off") if series.pairs else None
    fault = _find_future_fault(context, datacenter, series, now)
    if not fault or _find_authority(context, datacenter) is None:
        return None
    return (
        Change("replace", FUTURE, datacenter.name, fault) if series.pairs else Change("create", FUTURE, datacenter.name)
    )


def replace_future(context: Context, datacenter: Datacenter, now: datetime) -> None:
    """Replace all future certificates and their keys, or delete them if the keeper is off."""
    kube = context.kube[datacenter.name]
    if not datacenter.has_keeper:
        kube.delete(_get_future_ref(datacenter))
    elif authority := _find_authority(context, datacenter):
        profile = certs.load_profile("server")
        name = profile.common_name.format(datacenter=datacenter.name)
        series = Series.issue(authority, profile, create_sans(datacenter), name, now)
        kube.apply(mesh_manifests.create_future_secret(datacenter, series))


def restore_future(context: Context, datacenter: Datacenter, series: Series, now: datetime) -> None:
    """Write a backup's certificates to a cluster that has none, if the federation still trusts their CA."""
    kube = context.kube[datacenter.name]
    is_trusted = find_series_end(series.dump(), context.state.ca_certificate() or "", now) is not None
    if is_trusted and datacenter.has_keeper and not read_future(kube, datacenter).pairs:
        kube.apply(mesh_manifests.create_future_secret(datacenter, series))


def _find_future_fault(context: Context, datacenter: Datacenter, series: Series, now: datetime) -> str:
    """Return why a series must be replaced. It may get shorter by the lifetime of one certificate."""
    ca = context.state.ca_certificate() or ""
    end = find_series_end(series.dump(), ca, now)
    current = series.find_current(now)
    if end is None or current is None:
        return "expired, or not signed by the federation's CA"
    profile = certs.load_profile("server")
    if end < min(compute_series_end(profile, now) - profile.validity, certs.inspect(ca).not_after):
        return f"the last one expires on {end:%Y-%m-%d}"
    return find_faults(context, datacenter, current[0], now, renew_below=0)


def _find_authority(context: Context, datacenter: Datacenter) -> Authority | None:
    """Return the CA if its key is usable, unless a rotation has created it and the servers may not use it yet."""
    try:
        authority = context.state.authority()
    except MeshkitError as error:
        if error.code in ("ca_key_missing", "ca_key_locked"):
            return None
        raise
    server = context.state.server_certificate(datacenter.name)
    if authority and server and not certs.is_issued_by(server[0], authority.certificate_pem):
        return None
    return authority


def _get_future_ref(datacenter: Datacenter) -> Ref:
    return Ref("Secret", consul_names.FUTURE_CERTS, datacenter.namespace)
