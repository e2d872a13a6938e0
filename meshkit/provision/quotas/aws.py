"""Read the quotas of an AWS account with the program ``aws``. Service Quotas has the limits, and EC2 their use."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.provision.quotas.base import Ask, Quota, Usage
from meshkit.provision.records import Pool
from meshkit.provision.spec import ClusterSpec

ADDRESSES = "L-0263D0A3"
NETWORKS = "L-F678F1CE"
FAMILIES = (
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
        if not (code := _find_code(pool.size, is_spot=pool.spot)):
            raise MeshkitError(f"meshkit has no quota code for the size {pool.size}")
        types = self._ask(region, f"ec2 describe-instance-types --instance-types {pool.size}")["InstanceTypes"]
        return Counter({Quota(code, region): pool.nodes * types[0]["VCpuInfo"]["DefaultVCpus"]})

    def count_network(self, region: str) -> Counter[Quota]:
        """Return the VPC and the address of its NAT gateway."""
        return Counter([Quota(NETWORKS, region, "VPCs"), Quota(ADDRESSES, region, "addresses")])

    def find_restriction(self, spec: ClusterSpec, size: str) -> str:
        """Return an empty string, because OpenTofu's plan fails for a size that the region lacks."""
        del spec, size
        return ""

    def read(self, quota: Quota) -> Usage:
        """Return the limit and the current use of a quota."""
        service = "vpc" if quota.code == NETWORKS else "ec2"
        command = f"service-quotas get-service-quota --service-code {service} --quota-code {quota.code}"
        found = self._ask(quota.region, command)["Quota"]
        return Usage(found["QuotaName"], float(found["Value"]), self._count_used(quota))

    def _count_used(self, quota: Quota) -> int:
        if quota.code == NETWORKS:
            networks = self._ask(quota.region, "ec2 describe-vpcs")["Vpcs"]
            return sum(each.get("OwnerId", self.account) == self.account for each in networks)
        if quota.code == ADDRESSES:
            addresses = self._ask(quota.region, "ec2 describe-addresses")["Addresses"]
            return sum(
                it.get("PublicIpv4Pool", "amazon") == "amazon" and "ServiceManaged" not in it for it in addresses
            )
        command = "ec2 describe-instances --filters Name=instance-state-name,Values=pending,running"
        return sum(
            each["CpuOptions"]["CoreCount"] * each["CpuOptions"]["ThreadsPerCore"]
            for reservation in self._ask(quota.region, command)["Reservations"]
            for each in reservation["Instances"]
            if _find_code(each["InstanceType"], is_spot=each.get("InstanceLifecycle") == "spot") == quota.code
        )

    def _ask(self, region: str, command: str) -> Any:
        return self.ask(f"aws {command} --region {region} --output json")


def _find_code(size: str, *, is_spot: bool) -> str:
    for pattern, on_demand, spot in FAMILIES:
        if re.match(pattern, size):
            return spot if is_spot else on_demand
    return ""
