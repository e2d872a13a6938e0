"""Name the workloads that every datacenter has."""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR


@dataclass(frozen=True)
class Workload:
    """A StatefulSet or Deployment. ``title`` is its name in messages, ``selector`` selects its pods.

    ``optional`` is a container that need not be ready.
    """

    kind: str
    name: str
    title: str
    selector: str
    optional: str = ""


SERVERS = Workload("StatefulSet", consul_names.SERVERS, title="server", selector=consul_names.SERVER_SELECTOR)
GATEWAYS = Workload("Deployment", consul_names.GATEWAY, title="mesh gateway", selector=consul_names.GATEWAY_SELECTOR)
PROBES = Workload(
    "Deployment", consul_names.PROBE, title="mesh probe", selector=PROBE_SELECTOR, optional=AGENT_CONTAINER
)


def has_object(context: Context, datacenter: Datacenter, kind: str, name: str) -> bool:
    """Return whether an object exists in a datacenter's namespace."""
    return context.kube[datacenter.name].get(Ref(kind, name, datacenter.namespace)) is not None
