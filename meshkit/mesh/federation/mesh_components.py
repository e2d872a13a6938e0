"""Name the workloads that every datacenter has, and read their pods, address and version.

Each datacenter runs Consul's servers, mesh gateways and a mesh probe, whichever chart has installed them. During a
replacement, an old gateway has left its ReplicaSet and has ``DRAINING_LABEL``. Only the servers themselves report
their version of Consul reliably, because their image's tag can differ.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from meshkit.base.errors import NotFoundError
from meshkit.base.model.federation import Datacenter
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Member, Ref
from meshkit.mesh.consul import consul_names, gateway_service
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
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


DRAINING_LABEL = "meshkit.dev/draining"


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
    versions = (each.version for each in members if each.datacenter == datacenter and each.status == "alive")
    return min(versions, key=lambda version: [int(part) for part in re.findall(r"\d+", version)], default="")
