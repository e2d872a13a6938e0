"""Plan, create and delete one cluster in a cloud."""

from __future__ import annotations

import re
import threading
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.changes import Change, Deletion
from meshkit.provision import configuration, contexts, emptying, failures, losses, recovery
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.inventory import Inventory
from meshkit.provision.records import Access, Plan, Record
from meshkit.provision.tofu import PLAN
from meshkit.provision.transcript import Transcript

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
        self._check = partial(failures.check, cloud=record.spec.cloud)
        self._begin = inventory.clock.monotonic()

    def plan(self) -> Plan:
        """Check the login, and save a plan for ``apply``."""
        old = self._inventory.clusters.get(self._record.name)
        self._open(old if old and old.cloud_name == self._record.cloud_name else self._record)
        self._report("checking the login and comparing the resources")
        done = self._save_plan()
        contexts.check_login(self._record)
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
        if is_new and re.search(failures.CLOSED_REGION, done.problem):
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
        contexts.add(self._inventory, replace(self._record, access=access))
        contexts.wait_for_nodes(contexts.connect(self._inventory, self._record, access, self._timeout_s), self._record)
        self._save(replace(self._inventory.clusters[self._record.name], run="finished"))

    def check_access(self) -> None:
        """Read the state, and get a token for the cluster if it has an API server."""
        self._initialize(self._record)
        self._check(self._workspace.run("output", "-json"))
        if self._record.access:
            contexts.check_login(self._record)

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
            error.hint = failures.advise_on_blockers(done, self._record) or error.hint
            if left := [change.what for change in done.changes if change.what not in done.finished]:
                error.detail = "\n".join(filter(None, (error.detail, f"not deleted: {', '.join(left)}")))
            raise
        contexts.remove(self._inventory.federation, self._record)
        self._inventory.forget(self._record)
        return emptying.list_leftovers(self._record)

    def _initialize(self, stored: Record) -> None:
        self._workspace.configure(configuration.create_files(stored))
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
            recovery.recover(self._workspace, stored)

    def _empty(self, named: Sequence[Deletion], *, force: bool) -> Record:
        """Delete the load balancers and volumes, and return the record with the outcome."""
        if not self._record.access:
            return replace(self._record, removal="emptied")  # the cluster never had a context
        try:
            session = contexts.connect(self._inventory, self._record, self._record.access, self._timeout_s)
            session.approvals.add(named)
            left = emptying.empty(session, self._record, force=force)
        except losses.UnplannedError:
            raise
        except MeshkitError as error:
            self._inventory.clock.sleep(0)  # raises after Ctrl-C
            if force:
                unknown = emptying.describe_failure(self._record, error)
                return replace(self._record, removal="forced", leftovers=(unknown,))
            text = f"can't delete the load balancers and volumes: {error.text}"
            hint = error.hint if isinstance(error, ForbiddenError) else ""  # such as the command to log in
            raise MeshkitError(text, hint or losses.HINT, error.detail, scope=self._record.name) from error
        return replace(self._record, removal="emptied", leftovers=left)

    def _save_plan(self) -> Transcript:
        self._workspace.configure(configuration.create_files(self._record))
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
        while done.errors and all(map(failures.BUSY.search, done.errors)) and clock.monotonic() < self._begin + BUSY_S:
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
