"""Restart the Consul servers after the ACL token of running Envoys was deleted and re-created.

A server silently ends a proxy's subscriptions when their token is deleted (``LocalMaterializer.Run`` in Consul 1.14).
If the token returns before the server closes the proxy's stream, the proxy keeps its old endpoints. New pods don't
help, because they have the same service ID and share the server's state with the old ones.
"""

from __future__ import annotations

from collections.abc import Collection

from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.components import GATEWAYS, PROBES, SERVERS, Workload
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import workloads

ANNOTATION = "meshkit.dev/restart-needed"
"""The reason for the servers' pending restart, so that the next run finishes an interrupted one."""

ENVOYS = {"mesh-gateway": GATEWAYS, "probe": PROBES}
"""The workloads with an Envoy, by the name of its token."""


def find_affected(context: Context, missing_tokens: Collection[str]) -> list[Datacenter]:
    """Return the datacenters whose running Envoys use these tokens. New Envoys aren't ready without their token."""
    users = [workload for token, workload in ENVOYS.items() if token in missing_tokens]

    def is_affected(dc: Datacenter) -> bool:
        return any(get_value(context.kube[dc.name].get(_get_ref(dc, each)), "status.readyReplicas") for each in users)

    found = context.each(is_affected)
    return [dc for dc in context.federation.datacenters if found[dc.name]]


def create_change(datacenter: Datacenter) -> Change:
    """Return the restart of a datacenter's servers."""
    return Change("replace", "Consul server pods", datacenter.name, "they stop updating Envoys whose token was deleted")


def request_restart(context: Context, datacenter: Datacenter) -> None:
    """Store that a datacenter's servers need a restart. Call this before you re-create the token."""
    _annotate(context, datacenter, f"token re-created at {context.clock.now().isoformat()}")


def read_request(context: Context, datacenter: Datacenter) -> str:
    """Return the reason for a pending restart, or an empty string."""
    found = context.kube[datacenter.name].get(_get_ref(datacenter, SERVERS))
    return str((get_value(found, "metadata.annotations") or {}).get(ANNOTATION) or "")


def restart_servers(context: Context, task: str) -> None:
    """Run the pending restarts, in one datacenter after the other."""
    reasons = context.each(lambda dc: read_request(context, dc))
    for dc in context.federation.datacenters:
        if reasons[dc.name]:
            workloads.restart(context, task, dc, SERVERS, reasons[dc.name])
            _annotate(context, dc, None)


def _annotate(context: Context, datacenter: Datacenter, reason: str | None) -> None:
    change = {"metadata": {"annotations": {ANNOTATION: reason}}}
    context.kube[datacenter.name].patch(_get_ref(datacenter, SERVERS), change)


def _get_ref(datacenter: Datacenter, workload: Workload) -> Ref:
    return Ref(workload.kind, workload.name, datacenter.namespace)
