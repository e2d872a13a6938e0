"""Find out whether a cluster forwards names under ``.consul``, without the probes that changes need."""

from __future__ import annotations

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import DNS_SERVICE
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import configuration


def is_enabled(context: Context, dc: Datacenter) -> bool:
    """Return whether the forwarding is enabled. This is the case while meshkit's DNS Service exists."""
    return context.kube[dc.name].get(Ref("Service", DNS_SERVICE, dc.namespace)) is not None


def find_change(context: Context, dc: Datacenter) -> Change | None:
    """Return the change that enables the forwarding, or None if it is already enabled."""
    found = configuration.read(context.kube[dc.name], dc)
    if found.state == "user-defined" or (found.has_entry and found.state != "outdated"):
        return None
    why = f"names under .consul are not forwarded to {found.address}" if found.address else ""
    return Change("update", f"DNS in {found.name}", dc.name, why)
