"""Refuse plans that need more than the accounts' quotas allow, before they change anything.

For each account, the check adds up what the changing clusters will use, and subtracts what they use today. It runs only
read-only commands of the clouds' programs, and each only once. A check that can't be made is reported, and doesn't stop
the plan.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import IO, Any

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all
from meshkit.provision.cloud_quotas import Account, Ask, AwsAccount, AzureAccount, GoogleAccount, Quota
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import Plan, Record
from meshkit.provision.provision_inventory import Inventory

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
