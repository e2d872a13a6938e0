"""Read the quotas and the restricted sizes of an Azure subscription with the program ``az``."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.provision.quotas.base import Ask, Quota, Usage
from meshkit.provision.records import Pool
from meshkit.provision.spec import ClusterSpec

DEFAULT_ZONES = ("1", "2", "3")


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
        if refused := sorted(closed.intersection(spec.zones or DEFAULT_ZONES)):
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
