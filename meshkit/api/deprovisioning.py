"""Run ``meshkit down``: take the clusters that ``up`` created out of their federation, and delete them."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace

from meshkit.api import digits, infrastructure, removals
from meshkit.api.infrastructure import ProvisionResult
from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Note, ignore
from meshkit.base.model.changes import Approvals, Change, Deletion
from meshkit.clusters.backends.clock import SystemClock
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.mesh_yaml.mesh_file import MeshFile
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import FederationIdentity
from meshkit.provision.clouds import LAB
from meshkit.provision.cluster_losses import Losses, UnplannedError, require
from meshkit.provision.cluster_records import Plan, Record
from meshkit.provision.provision_inventory import Inventory, list_federations
from meshkit.provision.provisioner import Provisioner, find_other_key
from meshkit.report import plan_output

FORCE_HINT = "correct the cause and run the command again, or add --force to delete the clusters anyway"


@dataclass(frozen=True)
class Removal:
    """The clusters to delete, and their federation, which either ends or only loses them."""

    clusters: Sequence[str]
    found: FederationIdentity | None
    ends_federation: bool
    losses: Sequence[Losses]

    @property
    def deletions(self) -> tuple[Deletion, ...]:
        """Return all that the plan names."""
        listed = [deletion for each in self.losses for deletion in each.deletions]
        return tuple(dict.fromkeys(sorted(listed, key=lambda each: not each.is_final)))

    @property
    def others(self) -> list[str]:
        """Return the datacenters whose clusters stay."""
        if not self.found:
            return []
        return [name for name in self.found.federation.contexts if name not in self.clusters]


def deprovision(
    caller: Caller, file: str, *, allow_delete: Sequence[str] = (), force: bool = False, dry_run: bool = False
) -> ProvisionResult:
    """Delete all that ``up`` created for the file's federation. Raise MeshkitError if something stays in a cloud.

    ``allow_delete`` are the datacenters to delete although the file doesn't describe them.
    """
    described = infrastructure.read(caller, file)
    name = described.federation.name
    with infrastructure.open_clusters(caller, described) as provisioner:
        inventory = provisioner.inventory
        if not inventory.clusters and not inventory.content.owns_federation:
            caller.observe(Note(f"found no clusters of federation {name} in {inventory.content.location}"))
            for other in list_federations(state_directory.root()):
                if other != name:
                    caller.observe(Note(f"to delete those of federation {other}, set the key federation to {other}"))
            return ProvisionResult(name, ())
        removal = plan_removal(caller, described, provisioner, list(inventory.clusters), is_final=True)
        _check_file(file, dict(_find_undescribed(described, inventory, removal)), allow_delete)
        cleared = removal.others if removal.ends_federation else []
        clusters = tuple(Plan("delete", each).describe() for each in inventory.clusters.values())
        changes = tuple(Change("delete", f"federation {name}", dc) for dc in cleared)
        result = ProvisionResult(name, clusters, changes, deletions=removal.deletions)
        if dry_run:
            report_obstacles(caller, removal.losses, force=force)
            return result
        caller.say(plan_output.provisioning_as_text(clusters, removal.deletions))
        check_obstacles(removal.losses, force=force)
        parts = [f"delete the clusters {', '.join(removal.clusters)} with all their data"] if clusters else []
        parts += [f"remove federation {name} from {', '.join(cleared)}"] if cleared else []
        if parts:
            caller.confirm(f"{', and '.join(parts)}?")
        with report_cost(caller, inventory, file):
            left = remove(caller, provisioner, removal, force=force)
    if removal.others and described.applications:
        caller.observe(Note(f"the releases of your app.yaml files stay in {', '.join(removal.others)}"))
    if left:
        text = "deleted the clusters, but these resources stay and may cost money"
        raise MeshkitError(text, hint="delete them in the cloud's console unless you need them", detail="\n".join(left))
    return result


def _check_file(file: str, undescribed: Mapping[str, str], allow_delete: Sequence[str]) -> None:
    """Refuse a file that may be meant for other clusters. All files with one federation's name share an inventory."""
    if refused := [name for name in undescribed if name not in allow_delete]:
        flags = " ".join(f"--allow-delete {name}" for name in undescribed)
        raise UsageError(
            f"{file} doesn't describe these datacenters, which meshkit down would delete: {', '.join(refused)}",
            hint=f"check the file and its key federation, or accept the loss of all their data with {flags}",
            detail="\n".join(f"{name}: {undescribed[name]}" for name in refused),
        )


def _find_undescribed(described: MeshFile, inventory: Inventory, removal: Removal) -> Iterator[tuple[str, str]]:
    """Yield the datacenters that would lose data although the file doesn't describe them, each with an explanation."""
    for name, record in inventory.clusters.items():
        if not record.removal and (why := _find_mismatch(described, record)):  # a begun deletion was confirmed
            place = f"{record.spec.cloud} {record.spec.region}".rstrip()
            account = f", account {record.spec.account}" if record.spec.account else ""
            yield name, f"cluster {record.cloud_name} in {place}{account} ({why})"
    if not removal.found or not removal.ends_federation:
        return
    listed = described.federation.contexts
    for name in removal.others:
        context = removal.found.federation.contexts[name]  # empty if this machine has no context for the cluster
        place = f"context {context}" if context else "your own cluster"
        if name not in listed or context not in ("", listed[name]):
            yield name, f"the federation in {place} (the file doesn't have that cluster)"


def _find_mismatch(described: MeshFile, record: Record) -> str:
    """Return why a file doesn't describe a cluster, or an empty string."""
    if record.name not in described.federation.contexts:
        return "the file doesn't have it"
    if record.name not in described.clusters:
        return "the file has the key context for it"
    key = find_other_key(record, described.clusters[record.name])
    return f"the key {key} differs" if key else ""


def plan_removal(
    caller: Caller, described: MeshFile, provisioner: Provisioner, names: Sequence[str], *, is_final: bool
) -> Removal:
    """List the data to delete. The federation ends with its primary, or in the final removal if ``up`` created it."""
    staying = [dc.context for dc in described.federation.datacenters if dc.name not in names]
    found = infrastructure.find_federation(described, staying)
    primary = (found or described).federation.primary.name
    ends_federation = primary in names or (is_final and provisioner.inventory.content.owns_federation)
    removal = Removal(names, found, ends_federation, provisioner.list_losses(names))
    return replace(removal, losses=(*removal.losses, _list_federation_losses(caller, removal)))


def check_obstacles(losses: Sequence[Losses], *, force: bool) -> None:
    """Raise MeshkitError if a cluster may be deleted only with ``force``."""
    errors = [each.obstacle for each in losses if each.obstacle and not force]
    if errors:
        error = CombinedError(f"{len(errors)} checks failed", tuple(errors)) if errors[1:] else errors[0]
        error.add_note("nothing was deleted")
        raise error


def report_obstacles(caller: Caller, losses: Sequence[Losses], *, force: bool) -> None:
    """Report in a dry run what ``check_obstacles`` would refuse."""
    for each in losses:
        if each.obstacle and not force:
            caller.observe(Note(f"the deletion needs --force: {each.obstacle.text}", each.obstacle.scope))


def remove(caller: Caller, provisioner: Provisioner, removal: Removal, *, force: bool) -> list[str]:
    """Update the federation, delete the clusters, and return what stays in the clouds."""
    try:
        provisioner.check_access(() if force else removal.clusters)
    except MeshkitError as error:
        error.add_note("nothing was deleted. To delete as much as possible anyway, add --force")
        raise
    _check_plan(caller, provisioner, removal, force=force)
    provisioner.mark_for_deletion(removal.clusters)
    try:
        if removal.found:
            _update_federation(caller, removal, removal.found)
        if removal.ends_federation:
            provisioner.inventory.set_federation(is_owned=False)
    except UnplannedError:
        raise
    except MeshkitError as error:
        if not force:
            error.hint = FORCE_HINT
            raise
        caller.observe(Note(f"can't update the federation in the remaining clusters: {error.message}"))
    return provisioner.delete(removal.clusters, removal.deletions, force=force)


@contextmanager
def report_cost(caller: Caller, inventory: Inventory, file: str) -> Iterator[None]:
    """After a failure or an interruption, name the clusters that still cost money."""
    try:
        yield
    except BaseException:
        if paid := [name for name, each in inventory.clusters.items() if each.spec.cloud != LAB]:
            text = f"resources of {', '.join(paid)} may exist and cost money. To delete them, run"
            with suppress(OSError):  # the terminal is closed
                caller.observe(Note(f"{text}: meshkit down -f {shlex.quote(file)}"))
        raise


def forget_lab(federation: str) -> None:
    """Remove the records of a federation's lab clusters, after the lab has deleted the clusters."""
    inventory = Inventory(
        root=state_directory.root(), federation=federation, backend=None, clock=SystemClock(), observe=ignore
    )
    with inventory.opened():
        for record in inventory.clusters.values():
            if record.spec.cloud == LAB:
                inventory.forget(record)
        inventory.set_federation(is_owned=False)


def _check_plan(caller: Caller, provisioner: Provisioner, removal: Removal, *, force: bool) -> None:
    """Raise MeshkitError if data has appeared in any cluster while the user read the plan."""
    approvals = Approvals()
    approvals.add(removal.deletions)
    current = [*provisioner.list_losses(removal.clusters), _list_federation_losses(caller, removal)]
    try:
        for each in current:
            require(approvals, each.deletions)
    except UnplannedError as error:
        error.add_note("nothing was deleted")
        raise
    check_obstacles(current, force=force)


def _list_federation_losses(caller: Caller, removal: Removal) -> Losses:
    """Return what ``_update_federation`` deletes."""
    if not removal.found or not removal.others:
        return Losses(())
    try:
        with _connect(caller, removal.found) as context:
            return Losses(_list_federation_deletions(context, removal))
    except MeshkitError as error:
        text = f"can't list the federation's data: {error.message}"
        return Losses((), MeshkitError(text, hint=FORCE_HINT, detail=error.detail))


def _list_federation_deletions(context: Context, removal: Removal) -> tuple[Deletion, ...]:
    if removal.ends_federation:
        staying = _limit_to_staying(context, removal)
        names = [dc.name for dc in staying.clusters]
        return (*digits.list_deletions(staying), *removals.list_deletions(context, names))
    leaving = _find_leaving(context, removal)
    return () if _is_any_gone(context, leaving) else tuple(removals.list_deletions(context, leaving))


def _update_federation(caller: Caller, removal: Removal, found: FederationIdentity) -> None:
    """Remove the federation from the clusters that stay, or let the others leave it."""
    if not removal.others:
        State(found.federation.name).remove()
        return
    with _connect(caller, found) as context:
        context.approvals.add(removal.deletions)

        def confirm(_: str) -> None:
            """Agree for the user, who has confirmed only the deletions of the plan."""
            require(context.approvals, _list_federation_deletions(context, removal))

        if removal.ends_federation:
            digits.uninstall(_limit_to_staying(context, removal))
            removals.destroy(context, [dc.name for dc in context.clusters if dc.name in removal.clusters], confirm)
        elif leaving := _find_leaving(context, removal):
            removals.leave(context, leaving, confirm, skip=leaving if _is_any_gone(context, leaving) else ())


def _connect(caller: Caller, found: FederationIdentity) -> AbstractContextManager[Context]:
    state = federation_lookup.load(caller, found)
    return caller.connect((state.identity() or found).federation, state)


def _limit_to_staying(context: Context, removal: Removal) -> Context:
    return context.limit_to(*(dc for dc in context.clusters if dc.name not in removal.clusters))


def _find_leaving(context: Context, removal: Removal) -> list[str]:
    return [name for name in removal.clusters if name in context.federation.contexts or context.state.is_leaving(name)]


def _is_any_gone(context: Context, names: Sequence[str]) -> bool:
    return bool(context.try_each(lambda dc: context.kube[dc.name].version())[1].keys() & names)
