"""Define what meshkit stores about the clusters that it creates, and its plans for them.

A ``Record`` has the user's settings, and what meshkit has chosen or learned since: the name in the cloud, the access,
and the EKS add-ons whose versions follow that of the cluster. It also says how far the last change or the deletion got,
so that the next run can continue.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from meshkit.base.model.changes import Change, ProvisionedCluster
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_spec import ClusterSpec

DISK_GB = 50
"""The size of a node's disk, as in modules/variables.tf."""

DISK_PRICE = 0.007
"""The price of a node's disk in US dollars per hour: 50 GB at 0.10 per month."""


@dataclass(frozen=True)
class Access:
    """The output ``access`` of a module. It contains no secrets."""

    server: str
    ca: str
    login: list[str]
    outbound: list[str]


@dataclass(frozen=True)
class Pool:
    """An entry of the modules' variable ``pools``."""

    size: str
    nodes: int
    spot: bool = False
    gpu: bool = False


@dataclass(frozen=True)
class Record:
    """A cluster. meshkit stores the record before it creates the first resource, and removes it after the last one."""

    name: str
    """The name of the datacenter and of the kubeconfig context."""
    cloud_name: str
    """The name in the cloud. Its random suffix proves that resources with this name are meshkit's."""
    spec: ClusterSpec
    run: Literal["finished", "started", "failed"] = "finished"
    """The outcome of the last change. Unless it finished, OpenTofu's state may lack resources."""
    removal: Literal["", "started", "forced", "emptied"] = ""
    """How far the deletion got. After ``forced``, load balancers and volumes may still exist."""
    access: Access | None = None
    peers: tuple[str, ...] = ()
    """The primary's outbound addresses, if ``allowedRanges`` restricts the API server."""
    leftovers: tuple[str, ...] = ()
    kubeconfigs: tuple[str, ...] = ()
    addons: tuple[str, ...] = ()
    """The EKS add-ons whose versions follow that of the cluster."""
    is_account_named: bool = False
    """Whether the file has the key account. Otherwise, ``spec`` has the account of the first login."""

    @property
    def pools(self) -> dict[str, Pool]:
        """Return the node pools of a cluster in a cloud."""
        spec = self.spec
        cloud = CLOUDS[self.spec.cloud]
        pools = {
            "main": Pool(spec.size or cloud.size, spec.nodes),
            "spot": Pool(spec.size or cloud.size, spec.spot_nodes, spot=True),
            "gpu": Pool(spec.gpu_size or cloud.gpu_size, spec.gpu_nodes, gpu=True),
        }
        return {name: pool for name, pool in pools.items() if pool.nodes}

    def estimate_cost(self) -> tuple[float, tuple[str, ...]]:
        """Return US dollars per hour for a cluster in a cloud, and the sizes whose price is unknown."""
        cloud = CLOUDS[self.spec.cloud]
        pools = self.pools.values()
        nodes = sum(pool.nodes * (cloud.node_prices.get(pool.size, 0) + DISK_PRICE) for pool in pools)
        total = cloud.base_price + (0 if self.spec.subnets else cloud.network_price) + nodes
        return round(total, 2), tuple(sorted({pool.size for pool in pools} - cloud.node_prices.keys()))


@dataclass(frozen=True)
class Plan:
    """The changes that lead to ``record``. ``old`` is deleted first, for the reason ``why``."""

    action: Literal["create", "update", "keep", "replace", "delete"]
    record: Record
    changes: tuple[Change, ...] = ()
    old: Record | None = None
    why: str = ""

    def describe(self) -> ProvisionedCluster:
        """Return the plan in the form that users see."""
        record = self.record
        spec = self.record.spec
        result = ProvisionedCluster(
            record.name, self.action, spec.cloud, record.cloud_name, self.why, changes=self.changes
        )
        if spec.cloud not in CLOUDS:
            return result
        cost, unpriced = record.estimate_cost()
        return replace(
            result,
            region=spec.region,
            account=spec.account,
            nodes=tuple(f"{pool.nodes} {pool.size}{' spot' if pool.spot else ''}" for pool in record.pools.values()),
            usd_per_hour=cost,
            unpriced_sizes=unpriced,
            outbound_addresses=tuple(record.access.outbound) if record.access else (),
        )


INSTALLED_ADDONS = ("aws-ebs-csi-driver", "eks-pod-identity-agent", "vpc-cni")
"""The add-ons that the module installs in every cluster."""


def choose_new_addons(spec: ClusterSpec, *, has_dns: bool) -> tuple[str, ...]:
    """Return the add-ons of a new cluster. meshkit can add its DNS zones only to a CoreDNS that is no add-on."""
    if spec.cloud != "aws":
        return ()
    return (*INSTALLED_ADDONS, "kube-proxy") if has_dns else (*INSTALLED_ADDONS, "kube-proxy", "coredns")


def choose_existing_addons(old: Record, spec: ClusterSpec) -> tuple[str, ...]:
    """Return the add-ons of an existing cluster. A record without any gets them with its next version.

    kube-proxy and CoreDNS never become add-ons later, because EKS would overwrite their settings.
    """
    is_upgraded = spec.cloud == "aws" and spec.version not in ("", old.spec.version)
    return old.addons or (INSTALLED_ADDONS if is_upgraded else ())
