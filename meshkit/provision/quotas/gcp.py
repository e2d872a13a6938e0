"""Read the quotas of a Google Cloud project with the program ``gcloud``.

https://cloud.google.com/compute/resource-usage describes which quota a machine type uses.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.provision.quotas.base import Ask, Quota, Usage
from meshkit.provision.records import DISK_GB, Pool
from meshkit.provision.spec import ClusterSpec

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
