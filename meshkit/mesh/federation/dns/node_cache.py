"""Read the configuration of NodeLocal DNSCache, which gets the pods' queries before the cluster's DNS server.

See https://kubernetes.io/docs/tasks/administer-cluster/nodelocaldns/.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.federation.dns import corefile
from meshkit.mesh.federation.dns.zone import Zone, create_server_block

NAMESPACE = "kube-system"
CONFIG_MAPS = ("node-local-dns", "nodelocaldns")
"""The names in the manifests of Kubernetes and of Kubespray."""

CLUSTER_DNS = "__PILLAR__CLUSTER__DNS__"
"""The cache replaces this word with the address of the cluster's DNS server."""


@dataclass(frozen=True)
class NodeCache:
    """A running cache. If it ``reads_stub_domains``, it also forwards the zones in the ConfigMap kube-dns."""

    name: str
    text: str
    reads_stub_domains: bool

    def list_servers(self, zone: Zone) -> set[str]:
        """Return the servers to which the Corefile sends a zone's queries."""
        return {each.removesuffix(":53") for each in corefile.find_servers(self.text, zone.domain)}

    def create_block(self, zone: Zone, address: str) -> str:
        """Return a server block that listens like the cache's own blocks, and forwards a zone to an address."""
        bind = [" ".join(words) for words in corefile.list_plugins(self.text, "") if words[0] == "bind"]
        return create_server_block(address, self.text, zone, bind)


def read(kube: Kube) -> NodeCache | None:
    """Return the cache, or None if no pod uses its ConfigMap or the user may not read it."""
    with suppress(ForbiddenError):
        for name in CONFIG_MAPS:
            ref = Ref("ConfigMap", name, NAMESPACE)
            files = get_value(kube.get(ref), "data")
            if files and (mounted := _find_mounts(kube, name)):
                return NodeCache(str(ref), corefile.expand_imports(files, {}), "kube-dns" in mounted)
    return None


def list_cluster_servers(kube: Kube) -> set[str]:
    """Return the addresses by which a cache can name the cluster's DNS server, whose Services have varying names."""
    services = kube.list("Service", NAMESPACE, only=("spec.clusterIP",))
    return {CLUSTER_DNS, *(get_value(each, "spec.clusterIP") for each in services)}


def _find_mounts(kube: Kube, config_map: str) -> set[str]:
    """Return all ConfigMaps of the first pod that mounts this one."""
    for pod in kube.list("Pod", NAMESPACE, only=("spec.volumes",)):
        names = {each["configMap"]["name"] for each in get_value(pod, "spec.volumes") or () if "configMap" in each}
        if config_map in names:
            return names
    return set()
