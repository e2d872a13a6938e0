"""Keep each cluster supplied with the future server certificates that its keeper installs.

Only the cluster and backups store them. Without the CA key, commands leave them as they are.
"""

from __future__ import annotations

from datetime import datetime

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import manifests, server_names
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority, Series, compute_series_end, find_series_end

WHAT = "future server certificates"


def read(kube: Kube, datacenter: Datacenter) -> Series:
    """Return a cluster's future certificates. A missing Secret has none."""
    return Series.parse(_read_text(kube, datacenter))


def find_change(context: Context, datacenter: Datacenter, now: datetime) -> Change | None:
    """Return the change that a cluster needs, if this machine can make it. ``now`` is the clusters' time."""
    series = read(context.kube[datacenter.name], datacenter)
    if not datacenter.has_keeper:
        return Change("delete", WHAT, datacenter.name, "the keeper is off") if series.pairs else None
    fault = _find_fault(context, datacenter, series, now)
    if not fault or _find_authority(context, datacenter) is None:
        return None
    return Change("replace", WHAT, datacenter.name, fault) if series.pairs else Change("create", WHAT, datacenter.name)


def replace(context: Context, datacenter: Datacenter, now: datetime) -> None:
    """Replace all future certificates and their keys, or delete them if the keeper is off."""
    kube = context.kube[datacenter.name]
    if not datacenter.has_keeper:
        kube.delete(_get_ref(datacenter))
    elif authority := _find_authority(context, datacenter):
        profile = certs.load_profile("server")
        name = profile.common_name.format(datacenter=datacenter.name)
        series = Series.issue(authority, profile, server_names.create_sans(profile, datacenter), name, now)
        kube.apply(manifests.create_future_secret(datacenter, series))


def restore(context: Context, datacenter: Datacenter, series: Series, now: datetime) -> None:
    """Write a backup's certificates to a cluster that has none, if the federation still trusts their CA."""
    kube = context.kube[datacenter.name]
    is_trusted = find_series_end(series.dump(), context.state.ca_certificate() or "", now) is not None
    if is_trusted and datacenter.has_keeper and not read(kube, datacenter).pairs:
        kube.apply(manifests.create_future_secret(datacenter, series))


def _find_fault(context: Context, datacenter: Datacenter, series: Series, now: datetime) -> str:
    """Return why a series must be replaced. It may get shorter by the lifetime of one certificate."""
    ca = context.state.ca_certificate() or ""
    end = find_series_end(series.dump(), ca, now)
    current = series.find_current(now)
    if end is None or current is None:
        return "expired, or not signed by the federation's CA"
    profile = certs.load_profile("server")
    if end < min(compute_series_end(profile, now) - profile.validity, certs.inspect(ca).not_after):
        return f"the last one expires on {end:%Y-%m-%d}"
    sans = server_names.create_sans(profile, datacenter)
    return "; ".join(certs.find_faults(current[0], sans, ca, now, renew_below=0))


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


def _read_text(kube: Kube, datacenter: Datacenter) -> str:
    secret = kube.get(_get_ref(datacenter)) or {}
    return "".join(secret_text(secret, key) for key in sorted(secret.get("data") or ()))


def _get_ref(datacenter: Datacenter) -> Ref:
    return Ref("Secret", consul_names.FUTURE_CERTS, datacenter.namespace)
