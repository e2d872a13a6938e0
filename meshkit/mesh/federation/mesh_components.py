"""Name the workloads that every datacenter has, and read their pods, address and version.

Each datacenter runs Consul's servers, mesh gateways and a mesh probe, whichever chart has installed them. During a
replacement, an old gateway has left its ReplicaSet and has ``DRAINING_LABEL``. Only the servers themselves report
their version of Consul reliably, because their image's tag can differ.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from meshkit.base.errors import NotFoundError
from meshkit.base.model.federation import Datacenter
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Member, Ref
from meshkit.mesh.consul import consul_names, gateway_service, versions
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SELECTOR, PROBE, SERVER_SELECTOR
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR

DRAINING_LABEL = "meshkit.dev/draining"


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

    def get_ref(self, datacenter: Datacenter) -> Ref:
        """Return the reference to the workload in a datacenter."""
        return Ref(self.kind, self.name, datacenter.namespace)

    def read(self, context: Context, datacenter: Datacenter) -> Manifest | None:
        """Return the workload's object in a datacenter, or None."""
        return context.kube[datacenter.name].get(self.get_ref(datacenter))


SERVERS = Workload("StatefulSet", consul_names.SERVERS, title="server", selector=SERVER_SELECTOR)
GATEWAYS = Workload("Deployment", GATEWAY, title="mesh gateway", selector=GATEWAY_SELECTOR)
PROBES = Workload("Deployment", PROBE, title="mesh probe", selector=PROBE_SELECTOR, optional=AGENT_CONTAINER)


def has_object(context: Context, datacenter: Datacenter, kind: str, name: str) -> bool:
    """Return whether an object exists in a datacenter's namespace."""
    return context.kube[datacenter.name].get(Ref(kind, name, datacenter.namespace)) is not None


def has_probe(context: Context, datacenter: Datacenter) -> bool:
    """Return whether a datacenter has its mesh probe, which meshkit installs last."""
    return PROBES.read(context, datacenter) is not None


def list_pods(context: Context, datacenter: Datacenter, selector: str) -> list[Manifest]:
    """Return the pods in a datacenter's namespace that are not being deleted."""
    found = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=selector)
    return [pod for pod in found if not pod["metadata"].get("deletionTimestamp")]


def list_new_gateways(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the gateways that belong to a ReplicaSet."""
    found = list_pods(context, datacenter, GATEWAY_SELECTOR)
    return [pod for pod in found if DRAINING_LABEL not in pod["metadata"]["labels"]]


def set_label(context: Context, pod: Manifest, datacenter: Datacenter, key: str, value: str | None) -> None:
    """Set a pod's label, or remove it if ``value`` is None."""
    if pod["metadata"]["labels"].get(key) != value:
        ref = Ref("Pod", pod["metadata"]["name"], datacenter.namespace)
        with suppress(NotFoundError):  # a node drain can delete the pod at any time
            context.kube[datacenter.name].patch(ref, {"metadata": {"labels": {key: value}}})


def read_gateway_address(kube: Kube, datacenter: Datacenter, service: Manifest | None) -> str:
    """Return the public address. Among several addresses, keep the advertised one, as the keeper does."""
    if datacenter.gateway_address or service is None or len(keeper_addresses.list_hosts(service)) <= 1:
        return gateway_service.get_address(datacenter, service)
    stored = kube.get(Ref("ConfigMap", keeper_addresses.CONFIG_MAP, datacenter.namespace))
    advertised = keeper_addresses.get_addresses(stored or {}).get(datacenter.name)
    return keeper_addresses.choose_host(service, advertised.host if advertised else "")


def find_oldest_version(members: Iterable[Member], datacenter: str) -> str:
    """Return the oldest version among a datacenter's living servers, or an empty string."""
    running = (each.version for each in members if each.datacenter == datacenter and each.status == "alive")
    return min(running, key=versions.parse, default="")
