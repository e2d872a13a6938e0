"""Plan, create and delete clusters in clouds, several at the same time.

Each ``CloudCluster`` has its own OpenTofu workspace, and stores its intent in the inventory before it changes the
cloud. Before a deletion, it removes the load balancers and volumes that OpenTofu doesn't know.

OpenTofu records a resource only after the cloud has finished creating it, so an unfinished run leaves resources that
the state lacks. The next run recovers them without changing the cloud. A plan tries to import all resources by name. It
skips those that depend on a missing one, which can't exist either. Applying that plan would also create resources, so
separate commands store what was found.
"""

from __future__ import annotations

import re
import secrets
import shutil
import threading
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TypeVar

from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError
from meshkit.base.events import Finished, Note, Progress, Started
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.concurrent_calls import call_all
from meshkit.provision import cluster_losses, provisioned_contexts, tofu, tofu_configuration
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_losses import Losses
from meshkit.provision.cluster_records import Access, Plan, Record
from meshkit.provision.provision_inventory import Inventory
from meshkit.provision.tofu import PLAN, Transcript, Workspace
from meshkit.provision.tofu_configuration import LEFTOVERS, MODULES

T = TypeVar("T")
MAX_PARALLEL = 8
"""The provider for AWS needs about 1 GB of memory for each cluster."""


@dataclass(frozen=True)
class CloudProvider:
    """The ``Provider`` for AWS, Azure and Google Cloud."""

    inventory: Inventory
    timeout_s: float

    def choose_name(self, datacenter: str) -> str:
        """Return a name that no other cluster has."""
        return f"{self.inventory.federation}-{datacenter}-{secrets.token_hex(3)}"

    def plan(self, records: Sequence[Record]) -> list[Plan]:
        """Check the programs, the kubeconfig and the logins, and return a plan for each cluster."""
        for record in records:
            provisioned_contexts.check(self.inventory.federation, record.name)
        tofu.find_program()
        for record in records:
            if not shutil.which(plugin := CLOUDS[record.spec.cloud].plugin):
                text = f"the login to the cluster needs {plugin}, which is not installed"
                raise MeshkitError(text, hint=get_catalog().plugins[plugin].install, scope=record.name)
        return self._each(records, lambda record: self._open(record).plan())

    def apply(self, plans: Sequence[Plan]) -> None:
        """Create or update clusters, and add their contexts. If one fails, the others finish."""
        actions = {plan.record.name: plan.action for plan in plans}
        clock = self.inventory.clock
        observe = self.inventory.observe

        def apply(record: Record) -> None:
            begin = clock.monotonic()
            action = actions[record.name]
            if action == "keep":
                provisioned_contexts.add(self.inventory, record)
            else:
                observe(Started("cluster", record.name, CLOUDS[record.spec.cloud].expected_s))
                self._open(record).apply()
            verb = "updated" if action == "update" else "created"
            text = "already up to date" if action == "keep" else f"{verb} {record.cloud_name}"
            observe(
                Finished(
                    task="cluster",
                    seconds=clock.monotonic() - begin,
                    scope=record.name,
                    changed=action != "keep",
                    text=text,
                )
            )

        trials = [plan.record for plan in plans if _needs_trial(plan)]
        self._each(trials, lambda record: self._open(record).try_region())
        self._each([plan.record for plan in plans], apply)

    def check_access(self, records: Sequence[Record]) -> None:
        """Check the state and the login of each cluster."""
        self._each(records, lambda record: self._open(record).check_access())

    def list_losses(self, records: Sequence[Record]) -> list[Losses]:
        """Return what is deleted with each cluster."""

        def read(record: Record) -> Losses:
            if not record.access:  # the cluster never had a context
                return Losses((cluster_losses.name_cluster(record),))
            self.inventory.observe(Progress("cluster", "listing the volumes", record.name))
            try:
                session = provisioned_contexts.connect(self.inventory, record, record.access, self.timeout_s)
                return cluster_losses.read(session.kube[record.name], record)
            except MeshkitError as error:
                return cluster_losses.describe_unreadable(record, error)

        return self._each(records, read)

    def delete(self, records: Sequence[Record], named: Sequence[Deletion], *, force: bool) -> list[str]:
        """Delete clusters and return what stays in the clouds. If one fails, the others finish."""
        clock = self.inventory.clock
        observe = self.inventory.observe

        def delete(record: Record) -> list[str]:
            begin = clock.monotonic()
            observe(Started("delete cluster", record.name, CLOUDS[record.spec.cloud].expected_s))
            left = self._open(record).delete(named, force=force)
            observe(Finished("delete cluster", clock.monotonic() - begin, record.name, text="deleted"))
            for each in left:  # now, because another cluster may fail
                observe(Note(f"not deleted: {each}", record.name))
            return [f"{record.cloud_name} in {record.spec.cloud} {record.spec.region}: {each}" for each in left]

        return [each for left in self._each(records, delete) for each in left]

    def _open(self, record: Record) -> CloudCluster:
        return CloudCluster(self.inventory, record, self.timeout_s)

    def _each(self, records: Sequence[Record], work: Callable[[Record], T]) -> list[T]:
        def call(record: Record) -> T:
            try:
                return work(record)
            finally:
                self.inventory.observe(Progress("cluster", "", record.name))

        calls = {record.name: partial(call, record) for record in records}
        results, errors = call_all(calls, cancel=self.inventory.clock.cancel, limit=MAX_PARALLEL)
        if len(errors) > 1:
            raise CombinedError(f"{len(errors)} of {len(records)} clusters failed", tuple(errors.values()))
        for error in errors.values():
            raise error
        return list(results.values())


def _needs_trial(plan: Plan) -> bool:
    trial = CLOUDS[plan.record.spec.cloud].trial
    return any(change.action == "create" and change.what == trial for change in plan.changes)


# How long a cloud may work on the request of an earlier run, and the pause between two attempts.
BUSY_S = 2400.0
RETRY_S = 20.0

_ACCOUNT = re.compile(r"(?:/subscriptions/|projects/)?([^/]+).*")
"""Finds the account in the ID of a module's data source ``account``."""

_installing: dict[str, threading.Lock] = defaultdict(threading.Lock)
"""Locks by cloud. Terraform damages its cache if it installs a provider twice at the same time."""


class CloudCluster:
    """The operations on one cluster. Each stores its intent before it changes the cloud."""

    def __init__(self, inventory: Inventory, record: Record, timeout_s: float) -> None:
        self._inventory = inventory
        self._record = record
        self._timeout_s = timeout_s
        self._workspace = inventory.get_workspace(record.cloud_name, record.name)
        self._address = CLOUDS[record.spec.cloud].cluster
        self._check = partial(tofu.require_success, cloud=record.spec.cloud)
        self._begin = inventory.clock.monotonic()

    def plan(self) -> Plan:
        """Check the login, and save a plan for ``apply``."""
        old = self._inventory.clusters.get(self._record.name)
        self._open(old if old and old.cloud_name == self._record.cloud_name else self._record)
        self._report("checking the login and comparing the resources")
        done = self._save_plan()
        provisioned_contexts.check_login(self._record)
        # With another login, OpenTofu would take the resources for deleted, and they would cost money unnoticed.
        account = next(_ACCOUNT.sub(r"\1", found) for key, found in done.lookups.items() if key.endswith(".account"))
        record = replace(self._record, spec=self._record.spec.model_copy(update={"account": account}))
        own = self._find_own(done)
        changes = tuple(done.changes)
        if own and own.action == "replace":
            why = "its creation failed" if own.why else "the cloud can't change it in place"
            return Plan("replace", record, changes, old, why)
        if own and own.action == "create":
            return Plan("create", record, changes)
        return Plan("update" if changes or record.run != "finished" else "keep", record, changes)

    def try_region(self) -> None:
        """Create only a free resource, and save a plan for the rest. In a closed region, remove a new cluster again."""
        is_new = self._record.name not in self._inventory.clusters
        self._save(replace(self._record, run="started"))
        done = self._run("apply", "-json", "-auto-approve", f"-target={CLOUDS[self._record.spec.cloud].trial}")
        if done.code > 0:
            self._save(replace(self._record, run="failed"))
        if is_new and re.search(tofu.CLOSED_REGION, done.problem):
            with suppress(MeshkitError):  # the refusal matters more, and the record stays for down
                self._check(self._run("apply", "-json", "-destroy", "-auto-approve"))
                self._inventory.forget(self._record)
        self._check(done)
        self._plan_again()

    def apply(self) -> None:
        """Apply the saved plan, add the context and wait for the nodes."""
        self._save(replace(self._record, run="started"))
        done = self._repeat_while_busy(self._apply_plan(), self._apply_again)
        if done.code > 0:
            self._save(replace(self._record, run="failed"))
        access = Access(**self._check(done).outputs["access"]["value"])
        for backup in self._workspace.path.glob("*.backup"):  # it may be from before the encryption
            backup.unlink()
        provisioned_contexts.add(self._inventory, replace(self._record, access=access))
        provisioned_contexts.wait_for_nodes(
            provisioned_contexts.connect(self._inventory, self._record, access, self._timeout_s), self._record
        )
        self._save(replace(self._inventory.clusters[self._record.name], run="finished"))

    def check_access(self) -> None:
        """Read the state, and get a token for the cluster if it has an API server."""
        self._initialize(self._record)
        self._check(self._workspace.run("output", "-json"))
        if self._record.access:
            provisioned_contexts.check_login(self._record)

    def delete(self, named: Sequence[Deletion], *, force: bool) -> tuple[str, ...]:
        """Delete the cluster with its load balancers and volumes. Return what stays in the cloud."""
        self._open(self._record)
        if self._record.removal != "emptied":
            self._save(self._empty(named, force=force or self._record.removal == "forced"))
        destroy = partial(self._run, "apply", "-json", "-destroy", "-auto-approve")
        done = destroy()
        if "deletion_protection" in done.problem:  # an import turns it on for GKE
            self._check(self._run("apply", "-json", "-auto-approve", f"-target={self._address}"))
            done = destroy()
        done = self._repeat_while_busy(done, destroy)
        try:
            self._check(done)
        except MeshkitError as error:
            error.hint = tofu.advise_on_blockers(done, self._record) or error.hint
            if left := [change.what for change in done.changes if change.what not in done.finished]:
                error.detail = "\n".join(filter(None, (error.detail, f"not deleted: {', '.join(left)}")))
            raise
        provisioned_contexts.remove(self._inventory.federation, self._record)
        self._inventory.forget(self._record)
        return cluster_losses.list_leftovers(self._record)

    def _initialize(self, stored: Record) -> None:
        self._workspace.configure(tofu_configuration.create_files(stored))
        self._report("installing the provider")
        with _installing[stored.spec.cloud]:
            self._check(self._workspace.initialize())

    def _open(self, stored: Record) -> None:
        """Prepare the workspace. Complete its state with the settings of the run that left it incomplete."""
        self._initialize(stored)
        state = self._workspace.path / "terraform.tfstate"
        is_lost = stored.access and not self._workspace.backend and not (state.exists() and state.stat().st_size)
        if is_lost:
            stored = replace(stored, run="failed")
            self._record = replace(self._record, run="failed")
            self._inventory.save(stored)
        if stored.run != "finished":
            recover(self._workspace, stored)

    def _empty(self, named: Sequence[Deletion], *, force: bool) -> Record:
        """Delete the load balancers and volumes, and return the record with the outcome."""
        if not self._record.access:
            return replace(self._record, removal="emptied")  # the cluster never had a context
        try:
            session = provisioned_contexts.connect(self._inventory, self._record, self._record.access, self._timeout_s)
            session.approvals.add(named)
            left = cluster_losses.empty_cluster(session, self._record, force=force)
        except cluster_losses.UnplannedError:
            raise
        except MeshkitError as error:
            self._inventory.clock.sleep(0)  # raises after Ctrl-C
            if force:
                unknown = cluster_losses.describe_unemptied(self._record, error)
                return replace(self._record, removal="forced", leftovers=(unknown,))
            text = f"can't delete the load balancers and volumes: {error.text}"
            hint = error.hint if isinstance(error, ForbiddenError) else ""  # such as the command to log in
            raise MeshkitError(text, hint or cluster_losses.HINT, error.detail, scope=self._record.name) from error
        return replace(self._record, removal="emptied", leftovers=left)

    def _save_plan(self) -> Transcript:
        self._workspace.configure(tofu_configuration.create_files(self._record))
        return self._check(self._workspace.run("plan", "-json", f"-out={PLAN}"))

    def _apply_plan(self) -> Transcript:
        return self._run("apply", "-json", PLAN)

    def _apply_again(self) -> Transcript:
        self._plan_again()
        return self._apply_plan()

    def _plan_again(self) -> None:
        own = self._find_own(self._save_plan())
        if own and own.action == "replace":
            hint = "run the command again to see the new plan"
            raise MeshkitError("the cluster has changed since the plan", hint=hint, scope=self._record.name)

    def _repeat_while_busy(self, done: Transcript, repeat: Callable[[], Transcript]) -> Transcript:
        clock = self._inventory.clock
        while done.errors and all(map(tofu.BUSY.search, done.errors)) and clock.monotonic() < self._begin + BUSY_S:
            self._report("an earlier operation of the cloud not finished yet")
            clock.sleep(RETRY_S)
            done = repeat()
        return done

    def _find_own(self, done: Transcript) -> Change | None:
        return next((change for change in done.changes if change.what == self._address), None)

    def _run(self, *arguments: str) -> Transcript:
        shown = ""

        def watch(so_far: Transcript) -> None:
            nonlocal shown
            if so_far.running and so_far.changes:
                address, action = next(iter(so_far.running.items()))
                seconds = int(self._inventory.clock.monotonic() - self._begin)
                figures = f"{len(so_far.finished)}/{len(so_far.changes)}, {seconds // 60}:{seconds % 60 // 10}0"
                text = f"{action.removesuffix('e')}ing {address.partition('.')[0].partition('_')[2]} ({figures})"
                if text != shown:
                    self._report(shown := text)

        return self._workspace.run(*arguments, watch=watch)

    def _report(self, text: str) -> None:
        self._inventory.observe(Progress("cluster", text, self._record.name))

    def _save(self, record: Record) -> None:
        self._inventory.save(record)
        self._record = record


FEW = 2
"""Up to this many resources, one command for each is as fast as a plan for all."""

MISSING = re.compile(
    r"non-existent remote object|no matching|empty result|couldn't find resource|no association found|Error 404",
    re.IGNORECASE,
)
"""The errors of imports and data sources for resources that don't exist."""


def recover(workspace: Workspace, record: Record) -> None:
    """Import unrecorded resources, and keep those whose creation was only interrupted."""
    workspace.observe(Progress("recover", "looking for resources of an unfinished run", record.name))
    cloud = record.spec.cloud
    files = tofu_configuration.create_files(record)
    if cloud == "gcp" and record.run == "started" and not record.access:
        # An interrupted creation records the cluster with its default pool. The provider removes it after an import.
        workspace.run("state rm", CLOUDS[cloud].cluster)  # fails if the cluster is not recorded
    workspace.configure(files | {LEFTOVERS: (MODULES / cloud / LEFTOVERS).read_text(encoding="utf-8")})
    search = workspace.run("plan", "-json")
    _check_search(workspace, record, search)
    absent = {change.what for change in search.changes if change.action == "create"}
    found = search.imports | {address: each for address, each in search.lookups.items() if address in absent}
    if len(found) > FEW and _import_together(workspace, files, found):
        found = {}
    workspace.configure(files)
    tainted = [change.what for change in search.changes if change.why == "tainted"]
    if found and (cluster := CLOUDS[cloud].cluster) in tainted:
        # An import evaluates the module with the recorded attributes, and an unfinished cluster has no version yet.
        tofu.require_success(
            workspace.run("apply", "-json", "-refresh-only", "-auto-approve", f"-target={cluster}"), cloud
        )
    for number, (address, each) in enumerate(found.items(), 1):
        workspace.observe(Progress("recover", f"importing resource {number} of {len(found)}", record.name))
        tofu.require_success(workspace.run("import", address, each), cloud)
    if record.run == "started":  # after a failure, the resources may really be broken
        for address in tainted:
            tofu.require_success(workspace.run("untaint", address), cloud)


def _check_search(workspace: Workspace, record: Record, search: Transcript) -> None:
    """Raise the errors that leave open whether a resource exists."""
    others = [error for error in search.errors if not MISSING.search(error)]
    if others and record.removal and record.run == "failed" and not record.access:
        # A service that refused the creation also refuses the search. The rest costs money, and OpenTofu recorded it.
        others = [error for error in others if not tofu.REFUSED.search(error)]
        if not others:
            workspace.observe(Note("skipped the search in services that the login can't use", record.name))
    if others or not search.errors or search.code < 0:
        search.errors = others
        tofu.require_success(search, record.spec.cloud)


def _import_together(workspace: Workspace, files: dict[str, str], found: dict[str, str]) -> bool:
    """Import all resources with one plan, unless it would also change the cloud. Return whether they were imported."""
    frozen: dict[str, dict[str, object]] = {}
    for address in found:
        kind, name = address.partition("[")[0].split(".")
        # Imports lack some settings. In AWS only those of add-ons do, and the provider refuses a frozen NAT gateway.
        if kind == "aws_eks_addon" or not kind.startswith("aws_"):
            frozen.setdefault(kind, {})[name] = {"lifecycle": {"ignore_changes": "all"}}
    imports = [{"to": address, "id": each} for address, each in found.items()]
    override = {"resource": frozen} if frozen else {}  # an empty block is a syntax error
    added = {"imports.tf.json": {"import": imports}, "override.tf.json": override}
    workspace.configure(files | {name: tofu_configuration.dump(each) for name, each in added.items()})
    planned = workspace.run("plan", "-json", f"-out={PLAN}", *(f"-target={address}" for address in found))
    if planned.code or planned.changes or planned.imports.keys() != found.keys():
        return False
    tofu.require_success(workspace.run("apply", "-json", PLAN))
    return True
