"""Refuse plans that need more than the accounts' quotas allow, before they change anything.

For each account, the check adds up what the changing clusters will use, and subtracts what they use today. It runs
only read-only commands of ``aws``, ``az`` or ``gcloud``, and each only once. A check that can't be made is reported,
and doesn't stop the plan.

Each cloud implements ``Account``: it says which quotas a node pool and a network use, and reads their limits and use.
In AWS, Service Quotas has the limits, and EC2 their use. Azure also restricts sizes by subscription.
https://cloud.google.com/compute/resource-usage describes which quota a machine type uses in Google Cloud.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import IO, Any, Protocol

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import DISK_GB, Plan, Pool, Record
from meshkit.provision.cluster_spec import ClusterSpec
from meshkit.provision.provision_inventory import Inventory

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


ACCOUNTS: dict[str, Callable[[str, Ask], Account]] = {"aws": AwsAccount, "azure": AzureAccount, "gcp": GoogleAccount}
SKIP = "if the check is wrong, add --skip-quota-check"


def check(inventory: Inventory, plans: Sequence[Plan]) -> None:
    """Raise MeshkitError with the problems of all accounts, before a plan changes anything."""
    comparisons: dict[tuple[str, str], _Comparison] = {}

    def find(record: Record) -> _Comparison:
        key = (record.spec.cloud, record.spec.account)
        return comparisons.setdefault(key, _Comparison(inventory, *key))

    for plan in plans:
        stored = inventory.clusters.get(plan.record.name)
        if plan.action == "keep" or (plan.action == "update" and stored and _has_same_nodes(stored, plan.record)):
            continue
        if plan.action != "delete" and plan.record.spec.cloud in CLOUDS:
            find(plan.record).wanted.append(plan.record)
        if stored and stored.spec.cloud in CLOUDS:
            find(stored).existing.append((stored, plan.action != "create"))
    calls = {key: each.find_problems for key, each in comparisons.items() if each.wanted}
    found, errors = call_all(calls, cancel=inventory.clock.cancel)
    problems = [*errors.values(), *(problem for each in found.values() for problem in each)]
    if problems:
        error = CombinedError(f"{len(problems)} checks failed", tuple(problems)) if problems[1:] else problems[0]
        error.add_note(f"nothing was changed; {SKIP}")
        raise error


def _has_same_nodes(stored: Record, wanted: Record) -> bool:
    return stored.run == "finished" and stored.pools == wanted.pools


class _Comparison:
    """The clusters that change in one account. ``existing`` has their stored records, and whether they have nodes."""

    def __init__(self, inventory: Inventory, cloud: str, account: str) -> None:
        self.wanted: list[Record] = []
        self.existing: list[tuple[Record, bool]] = []
        self._inventory = inventory
        self._account = ACCOUNTS[cloud](account, Programs(inventory.clock).ask)
        self._reported: set[str] = set()

    def find_problems(self) -> list[MeshkitError]:
        """Return an error for each size that is restricted, and for each quota that is too low."""
        scope = self.wanted[0].name
        self._inventory.observe(Progress("cluster", "checking the quotas", scope))
        try:
            return [*self._check_sizes(), *self._check_quotas()]
        finally:
            self._inventory.observe(Progress("cluster", "", scope))

    def _check_sizes(self) -> Iterator[MeshkitError]:
        running = {
            (record.cloud_name, pool)
            for record, has_nodes in self.existing
            if has_nodes and record.run == "finished"
            for pool in record.pools.values()
        }
        for record in self.wanted:
            for size in sorted(
                {pool.size for pool in record.pools.values() if (record.cloud_name, pool) not in running}
            ):
                with self._tolerate(record.name):
                    if text := self._account.find_restriction(record.spec, size):
                        yield MeshkitError(text, hint="set another size, region or zones", scope=record.name)

    def _check_quotas(self) -> Iterator[MeshkitError]:
        wanted: Counter[Quota] = Counter()
        names: dict[Quota, list[str]] = defaultdict(list)
        for record in self.wanted:
            amounts, _ = self._count(record, with_nodes=True)
            wanted += amounts
            for quota in amounts:
                names[quota].append(record.name)
        existing: Counter[Quota] = Counter()
        for record, has_nodes in self.existing:
            amounts, is_complete = self._count(record, with_nodes=has_nodes)
            if not is_complete:
                return  # the unknown nodes would count twice
            if has_nodes and record.run != "finished":
                self._report("an unfinished run has created an unknown part of the nodes", record.name)
            existing += amounts
        for quota in sorted(wanted - existing):
            yield from self._compare(quota, wanted[quota], existing[quota], ", ".join(names[quota]))

    def _compare(self, quota: Quota, wanted: int, existing: int, scope: str) -> Iterator[MeshkitError]:
        with self._tolerate(scope):
            usage = self._account.read(quota)
            others = max(usage.used - existing, 0)
            if 0 <= usage.limit < others + wanted:  # a negative limit means none
                place = quota.region or "all regions"
                figures = f"{quota.unit} needed: {wanted}, limit: {usage.limit:g}, used by others: {others:g}"
                hint = f"use fewer nodes, another size or another region, or {self._account.advice}"
                yield MeshkitError(f"the quota '{usage.title}' in {place} is too low ({figures})", hint, scope=scope)

    def _count(self, record: Record, *, with_nodes: bool) -> tuple[Counter[Quota], bool]:
        """Return what a cluster uses, and whether all its node pools could be counted."""
        amounts = Counter() if record.spec.subnets else self._account.count_network(record.spec.region)
        missing = dict(record.pools) if with_nodes else {}
        for name, pool in list(missing.items()):
            with self._tolerate(record.name):
                amounts += self._account.count_pool(record.spec.region, pool)
                del missing[name]
        return amounts, not missing

    @contextmanager
    def _tolerate(self, scope: str) -> Iterator[None]:
        try:
            yield
        except MeshkitError as error:
            self._inventory.clock.sleep(0)  # raises after Ctrl-C
            self._report(error.text, scope)
        except (LookupError, TypeError, ValueError, AttributeError):
            self._report("the cloud's program printed an unknown format", scope)

    def _report(self, reason: str, scope: str) -> None:
        if reason not in self._reported:
            self._reported.add(reason)
            self._inventory.observe(Note(f"can't check all quotas: {reason}", scope))


TIMEOUT_S = 180.0
"""The limit for one command. ``az vm list-skus`` downloads megabytes."""

POLL_S = 0.02
MAX_QUOTE = 300


class Programs:
    """Runs each command only once, and keeps its output or its error."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._results: dict[str, Any] = {}

    def ask(self, command: str) -> Any:
        """Return the JSON output of a command whose words have no spaces. Raise MeshkitError if it fails."""
        if command not in self._results:
            try:
                self._results[command] = self._run(command.split())
            except MeshkitError as error:
                self._results[command] = error
        if isinstance(result := self._results[command], MeshkitError):
            raise result
        return result

    def _run(self, argv: list[str]) -> Any:
        if not shutil.which(argv[0]):
            raise MeshkitError(f"{argv[0]} is not installed")
        title = " ".join(argv[:3])
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            try:
                process = subprocess.Popen(
                    argv, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, start_new_session=True
                )
            except OSError as error:
                raise MeshkitError(f"can't start {argv[0]}: {error.strerror}") from error
            if self._wait(process, title):
                raise MeshkitError(f"{title} failed: {shorten(' '.join(_read(errors).split()), MAX_QUOTE)}")
            try:
                return json.loads(_read(output))
            except ValueError as error:
                raise MeshkitError(f"{title} printed no JSON") from error

    def _wait(self, process: subprocess.Popen[bytes], title: str) -> int:
        deadline = self._clock.monotonic() + TIMEOUT_S
        try:
            while process.poll() is None and self._clock.monotonic() < deadline:
                self._clock.sleep(POLL_S)
        finally:
            if is_running := process.poll() is None:
                with suppress(ProcessLookupError, PermissionError):  # macOS reports EPERM for zombies
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if is_running:
            raise MeshkitError(f"{title} did not finish within {TIMEOUT_S:g} s")
        return process.returncode


def _read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")
