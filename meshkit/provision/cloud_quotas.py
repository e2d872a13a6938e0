"""Read the quotas of a cloud's account with its program: ``aws``, ``az`` or ``gcloud``.

Each cloud implements ``Account``: it says which quotas a node pool and a network use, and reads their limits and use.
In AWS, Service Quotas has the limits, and EC2 their use. Azure also restricts sizes by subscription.
https://cloud.google.com/compute/resource-usage describes which quota a machine type uses in Google Cloud.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from meshkit.base.errors import MeshkitError
from meshkit.provision.cluster_records import DISK_GB, Pool
from meshkit.provision.cluster_spec import ClusterSpec

Ask = Callable[[str], Any]
"""Runs a command whose words have no spaces, and returns its JSON output. Raises MeshkitError if it fails."""


@dataclass(frozen=True, order=True)
class Quota:
    """A quota of an account. ``code`` is the cloud's name for it. ``region`` is empty if all regions share it."""

    code: str
    region: str
    unit: str = "vCPUs"


@dataclass(frozen=True)
class Usage:
    """A quota's limit, and how much of it is in use."""

    title: str
    limit: float
    used: float


class Account(Protocol):
    """The quotas of one account. The methods raise MeshkitError for what they can't find out."""

    advice: str
    """Tells the user where to request a higher quota."""

    def count_pool(self, region: str, pool: Pool) -> Counter[Quota]:
        """Return how much of each quota a node pool uses."""

    def count_network(self, region: str) -> Counter[Quota]:
        """Return how much of each quota a new network uses."""

    def find_restriction(self, spec: ClusterSpec, size: str) -> str:
        """Return why the account can't use a size in the cluster's region or zones, or an empty string."""

    def read(self, quota: Quota) -> Usage:
        """Return the limit and the current use of a quota."""


AWS_ADDRESSES = "L-0263D0A3"
AWS_NETWORKS = "L-F678F1CE"
AWS_FAMILIES = (
    (r"([acdhimrtz]|im|is)\d", "L-1216C47A", "L-34B43A08"),
    (r"(g|gr|vt)\d", "L-DB2E81BA", "L-3819A6DF"),
    (r"p\d", "L-417A185B", "L-7212CCBC"),
)
"""Patterns of instance types, with the quotas for their vCPUs on demand and as spot instances."""


@dataclass
class AwsAccount:
    """The ``Account`` for AWS. OpenTofu's plan has verified that the login belongs to ``account``."""

    account: str
    ask: Ask
    advice: str = "request a higher quota in the console of Service Quotas"

    def count_pool(self, region: str, pool: Pool) -> Counter[Quota]:
        """Return the vCPUs of a node pool."""
        if not (code := _find_aws_code(pool.size, is_spot=pool.spot)):
            raise MeshkitError(f"meshkit has no quota code for the size {pool.size}")
        types = self._ask(region, f"ec2 describe-instance-types --instance-types {pool.size}")["InstanceTypes"]
        return Counter({Quota(code, region): pool.nodes * types[0]["VCpuInfo"]["DefaultVCpus"]})

    def count_network(self, region: str) -> Counter[Quota]:
        """Return the VPC and the address of its NAT gateway."""
        return Counter([Quota(AWS_NETWORKS, region, "VPCs"), Quota(AWS_ADDRESSES, region, "addresses")])

    def find_restriction(self, spec: ClusterSpec, size: str) -> str:
        """Return an empty string, because OpenTofu's plan fails for a size that the region lacks."""
        del spec, size
        return ""

    def read(self, quota: Quota) -> Usage:
        """Return the limit and the current use of a quota."""
        service = "vpc" if quota.code == AWS_NETWORKS else "ec2"
        command = f"service-quotas get-service-quota --service-code {service} --quota-code {quota.code}"
        found = self._ask(quota.region, command)["Quota"]
        return Usage(found["QuotaName"], float(found["Value"]), self._count_used(quota))

    def _count_used(self, quota: Quota) -> int:
        if quota.code == AWS_NETWORKS:
            networks = self._ask(quota.region, "ec2 describe-vpcs")["Vpcs"]
            return sum(each.get("OwnerId", self.account) == self.account for each in networks)
        if quota.code == AWS_ADDRESSES:
            addresses = self._ask(quota.region, "ec2 describe-addresses")["Addresses"]
            return sum(
                it.get("PublicIpv4Pool", "amazon") == "amazon" and "ServiceManaged" not in it for it in addresses
            )
        command = "ec2 describe-instances --filters Name=instance-state-name,Values=pending,running"
        return sum(
            each["CpuOptions"]["CoreCount"] * each["CpuOptions"]["ThreadsPerCore"]
            for reservation in self._ask(quota.region, command)["Reservations"]
            for each in reservation["Instances"]
            if _find_aws_code(each["InstanceType"], is_spot=each.get("InstanceLifecycle") == "spot") == quota.code
        )

    def _ask(self, region: str, command: str) -> Any:
        return self.ask(f"aws {command} --region {region} --output json")


def _find_aws_code(size: str, *, is_spot: bool) -> str:
    for pattern, on_demand, spot in AWS_FAMILIES:
        if re.match(pattern, size):
            return spot if is_spot else on_demand
    return ""


AZURE_ZONES = ("1", "2", "3")


@dataclass
class AzureAccount:
    """The ``Account`` for Azure."""

    account: str
    ask: Ask
    advice: str = "request a higher quota under Quotas in the portal. A free trial has only 4 vCPUs, so set nodes: 2"

    def count_pool(self, region: str, pool: Pool) -> Counter[Quota]:
        """Return the vCPUs of a node pool. They count in the region and in their family, or else as spot vCPUs."""
        size = self._find_size(region, pool.size)
        capabilities = {each["name"]: each["value"] for each in size["capabilities"]}
        codes = ("lowPriorityCores",) if pool.spot else ("cores", size["family"])
        return Counter({Quota(code, region): pool.nodes * int(capabilities["vCPUs"]) for code in codes})

    def count_network(self, region: str) -> Counter[Quota]:
        """Return nothing, because meshkit doesn't check Azure's network quotas."""
        del region
        return Counter()

    def find_restriction(self, spec: ClusterSpec, size: str) -> str:
        """Return why the subscription can't use a size in the cluster's region or zones, or an empty string."""
        found = self._find_size(spec.region, size)
        restrictions = found.get("restrictions") or ()
        if any(each["type"] == "Location" for each in restrictions):
            return f"the subscription can't use the size {size} in {spec.region}"
        closed = {zone for each in restrictions for zone in each["restrictionInfo"].get("zones") or ()}
        if refused := sorted(closed.intersection(spec.zones or AZURE_ZONES)):
            offered = {zone for each in found["locationInfo"] for zone in each.get("zones") or ()}
            usable = ", ".join(sorted(offered - closed)) or "none"
            zones = f"zone {', '.join(refused)} of {spec.region}"
            return f"the subscription can't use the size {size} in {zones} (usable zones: {usable})"
        return ""

    def read(self, quota: Quota) -> Usage:
        """Return the limit and the current use of a quota. Some versions of ``az`` print the numbers as strings."""
        for each in self._ask(quota.region, "list-usage"):
            if each["name"]["value"].lower() == quota.code.lower():
                return Usage(each["name"]["localizedValue"], float(each["limit"]), float(each["currentValue"]))
        raise MeshkitError(f"az lists no quota {quota.code} in {quota.region}")

    def _find_size(self, region: str, size: str) -> Any:
        for each in self._ask(region, "list-skus --resource-type virtualMachines --all"):
            if each["name"].lower() == size.lower():
                return each
        raise MeshkitError(f"az lists no size {size} in {region}")

    def _ask(self, region: str, command: str) -> Any:
        return self.ask(f"az vm {command} --location {region} --subscription {self.account} --output json")


SHARED_SERIES = ("e2", "n1")
BALANCED_DISKS = ("e2", "n1", "n2", "n2d", "t2d", "t2a", "c2", "c2d", "g2")
"""Series whose default boot disk counts as an SSD. Newer series use Hyperdisk."""


@dataclass
class GoogleAccount:
    """The ``Account`` for Google Cloud."""

    account: str
    ask: Ask
    advice: str = "request a higher quota under IAM & Admin in the console"

    def count_pool(self, region: str, pool: Pool) -> Counter[Quota]:
        """Return the disks of a node pool, and its GPUs or else its vCPUs."""
        size = self._find_size(region, pool.size)
        series = pool.size.partition("-")[0]
        node: Counter[Quota] = Counter()
        if series in BALANCED_DISKS:
            node[Quota("SSD_TOTAL_GB", region, "GB")] = DISK_GB
        for each in size.get("accelerators", ()):
            metric = f"{each['guestAcceleratorType'].replace('-tesla', '').replace('-', '_').upper()}_GPUS"
            node.update(dict.fromkeys(self._choose(metric, region, "GPUs", pool), each["guestAcceleratorCount"]))
        if not size.get("accelerators"):
            metric = "CPUS" if series in SHARED_SERIES else f"{series.upper()}_CPUS"
            node.update(dict.fromkeys(self._choose(metric, region, "vCPUs", pool), size["guestCpus"]))
        return Counter({quota: amount * pool.nodes for quota, amount in node.items()})

    def count_network(self, region: str) -> Counter[Quota]:
        """Return the network and the address of Cloud NAT."""
        return Counter([Quota("NETWORKS", "", "networks"), Quota("STATIC_ADDRESSES", region, "addresses")])

    def find_restriction(self, spec: ClusterSpec, size: str) -> str:
        """Return an empty string, because Google Cloud restricts sizes with quotas."""
        del spec, size
        return ""

    def read(self, quota: Quota) -> Usage:
        """Return the limit and the current use of a quota."""
        if usage := self._list(quota.region).get(quota.code):
            return usage
        raise MeshkitError(f"gcloud lists no quota {quota.code}")

    def _choose(self, code: str, region: str, unit: str, pool: Pool) -> list[Quota]:
        """Return the quotas for vCPUs or GPUs. Only some projects have one for spot nodes, or for all regions."""
        spot = self._list(region).get("PREEMPTIBLE_CPUS" if unit == "vCPUs" else f"PREEMPTIBLE_{code}")
        if pool.spot and spot and spot.limit:
            return [Quota(spot.title, region, unit)]
        total = "CPUS_ALL_REGIONS" if unit == "vCPUs" else "GPUS_ALL_REGIONS"
        everywhere = [Quota(total, "", unit)] if total in self._list("") else []
        return [Quota(code, region, unit), *everywhere]

    def _list(self, region: str) -> dict[str, Usage]:
        found = self._ask(f"regions describe {region}" if region else "project-info describe")["quotas"]
        return {each["metric"]: Usage(each["metric"], float(each["limit"]), float(each["usage"])) for each in found}

    def _find_size(self, region: str, size: str) -> Any:
        zones = ",".join(url.rpartition("/")[2] for url in self._ask(f"regions describe {region}")["zones"])
        for each in self._ask(f"machine-types list --zones {zones}"):
            if each["name"] == size:
                if each.get("isSharedCpu"):
                    raise MeshkitError(f"the size {size} has shared vCPUs, which meshkit can't count")
                return each
        raise MeshkitError(f"gcloud lists no size {size} in {region}")

    def _ask(self, command: str) -> Any:
        return self.ask(f"gcloud compute {command} --project {self.account} --format json --quiet")
