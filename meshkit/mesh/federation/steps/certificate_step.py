"""Renew the certificates of running Consul servers, one datacenter after the other.

This step comes first and skips clusters that it can't read, so that an unreachable cluster doesn't prevent the renewal
in other clusters. ``preflight`` reports the unreachable cluster.
"""

from __future__ import annotations

import statistics
from datetime import datetime
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests, secret_reload, server_certificates
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import PrivateKey

TASK = "certificates"


def plan(context: Context) -> tuple[Change, ...]:
    """Return the certificates to renew, and renewed certificates that running servers don't use yet."""
    if context.state.ca_certificate() is None:
        return ()
    now = read_time(context)
    found, _ = call_all({dc.name: partial(_find_change, context, dc, now) for dc in context.federation.datacenters})
    changes = tuple(change for dc in context.federation.datacenters if (change := found.get(dc.name)))
    due = [context.get_cluster(change.datacenter) for change in changes if change.action == "replace"]
    if not all(_find_successor(context, dc, now) for dc in due):
        context.state.require_ca_key()
    return changes


def act(context: Context) -> None:
    """Renew the certificates. If the renewal fails in a datacenter, continue with the next datacenter."""
    due = {change.datacenter: change for change in plan(context)}

    def ensure(dc: Datacenter) -> None:
        if due[dc.name].action == "replace":
            _renew(context, dc, read_time(context))
        secret_reload.reload_servers(context, TASK, dc)

    roll_out(context, ensure, [dc for dc in context.federation.datacenters if dc.name in due], keep_going=True)


def read_time(context: Context) -> datetime:
    """Return the clusters' time in UTC, because this machine's clock may be wrong.

    Use the median of the API servers' clocks, so that a single wrong clock has no effect. With two clusters, use the
    earlier time, because a certificate that starts too early is valid in both. If no cluster is reachable, use this
    machine's time.
    """
    found, _ = call_all({dc.name: partial(_read_clock, context, dc) for dc in context.federation.datacenters})
    return statistics.median_low(found.values()) if found else context.clock.now()


def replace_certificate(context: Context, datacenter: Datacenter, now: datetime) -> None:
    """Issue a server certificate and its successors, and write them to the cluster's Secrets.

    Running servers don't use the certificate yet. Raise MeshkitError if pods would not trust the certificate.
    """
    get_chart(context.federation).application_pods.require_new_ca(context, [datacenter])
    server = issue(context, datacenter, now)
    # Replace these first, so that the keeper can't install a leaked key after an interrupted run.
    server_certificates.replace_future(context, datacenter, now)
    context.kube[datacenter.name].apply(mesh_manifests.create_server_secret(datacenter, server))


def issue(context: Context, datacenter: Datacenter, now: datetime) -> tuple[str, PrivateKey]:
    """Issue a server certificate and save it in the state directory. ``now`` is the clusters' time."""
    authority = context.state.authority()
    if authority is None:
        text = "can't issue a server certificate, because the state directory has no CA"
        raise MeshkitError(text, hint="run the command again")
    profile = certs.load_profile("server")
    name = profile.common_name.format(datacenter=datacenter.name)
    server = authority.issue(profile, server_certificates.create_sans(datacenter), name, now)
    context.state.save_server_certificate(datacenter.name, *server)
    return server


def _renew(context: Context, datacenter: Datacenter, now: datetime) -> None:
    if successor := _find_successor(context, datacenter, now):
        context.kube[datacenter.name].apply(mesh_manifests.create_server_secret(datacenter, successor))
    else:
        replace_certificate(context, datacenter, now)


def _find_successor(context: Context, datacenter: Datacenter, now: datetime) -> tuple[str, PrivateKey] | None:
    """Return the certificate that a working keeper would have installed, if this machine can't issue one."""
    if context.state.has_ca_key():
        return None
    current = server_certificates.read_future(context.kube[datacenter.name], datacenter).find_current(now)
    return None if current is None or server_certificates.find_faults(context, datacenter, current[0], now) else current


def _read_clock(context: Context, datacenter: Datacenter) -> datetime:
    return context.kube[datacenter.name].clock()


def _find_change(context: Context, datacenter: Datacenter, now: datetime) -> Change | None:
    """Return the change that a datacenter needs. The step ``trust`` creates the first certificate."""
    secret = context.kube[datacenter.name].get(Ref("Secret", consul_names.SERVER_CERT, datacenter.namespace))
    pem = secret_text(secret, "tls.crt")
    if not certs.is_issued_by(pem, context.state.ca_certificate() or ""):
        return None
    if faults := server_certificates.find_faults(context, datacenter, pem, now):
        return Change("replace", "server certificate", datacenter.name, faults)
    outdated = secret_reload.find_outdated_servers(context, datacenter)
    why = f"{', '.join(outdated)} not using the new certificate yet"
    return Change("update", "server certificate", datacenter.name, why) if outdated else None
