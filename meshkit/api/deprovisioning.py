"""Run ``meshkit down``: take the clusters that ``up`` created out of their federation, and delete them."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from meshkit.api import digits, infrastructure, removals
from meshkit.api.infrastructure import ProvisionResult
from meshkit.backends.clock import SystemClock
from meshkit.changes import Change
from meshkit.errors import MeshkitError, UsageError
from meshkit.events import Note, ignore
from meshkit.federation.caller import Caller
from meshkit.federation.desired import lookup
from meshkit.federation.mesh_yaml.build import MeshFile
from meshkit.federation.state import state_directory
from meshkit.federation.state.state_directory import FederationIdentity, State
from meshkit.provision.clouds import LAB
from meshkit.provision.inventory import Inventory, list_federations
from meshkit.provision.provisioner import Provisioner
from meshkit.provision.records import Plan
from meshkit.report import clusters as report


@dataclass(frozen=True)
class Removal:
    """The clusters to delete, and their federation, which either ends or only loses them."""

    clusters: Sequence[str]
    found: FederationIdentity | None
    ends_federation: bool

    @property
    def others(self) -> list[str]:
        """Return the datacenters whose clusters stay."""
        return [name for name in (self.found.federation.contexts if self.found else ()) if name not in self.clusters]


def deprovision(caller: Caller, file: str, *, force: bool = False, dry_run: bool = False) -> ProvisionResult:
    """Delete all that ``up`` created for the file's federation. Raise MeshkitError if something stays in a cloud."""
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
        _check_file(described, inventory, file)
        removal = plan_removal(described, inventory, list(inventory.clusters), is_final=True)
        cleared = removal.others if removal.ends_federation else []
        clusters = tuple(Plan("delete", each).describe() for each in inventory.clusters.values())
        result = ProvisionResult(name, clusters, tuple(Change("delete", f"federation {name}", dc) for dc in cleared))
        if dry_run:
            return result
        caller.say(report.as_text(clusters))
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


def _check_file(described: MeshFile, inventory: Inventory, file: str) -> None:
    """Refuse a file that is meant for other clusters. All files without the key federation share one inventory."""
    wanted, records = described.federation, inventory.clusters.values()
    clouds = {name: spec.cloud for name, spec in described.clusters.items()}
    intact = [each for each in records if not each.removal]
    if refused := [each for each in intact if each.name in wanted.contexts and each.name not in clouds]:
        text = f"{file} has the key context for clusters that meshkit up created"
    elif intact and not any(clouds.get(each.name) == each.spec.cloud for each in records):
        refused, text = intact, f"{file} describes none of the clusters of federation {wanted.name}"
    else:
        return
    entries = (
        f"{it.name}: {{cloud: {it.spec.cloud}{f', region: {it.spec.region}' if it.spec.region else ''}}}"
        for it in refused
    )
    raise UsageError(
        text, hint="to delete these clusters, use a file with these datacenters", detail="\n".join(entries)
    )


def plan_removal(described: MeshFile, inventory: Inventory, names: Sequence[str], *, is_final: bool) -> Removal:
    """Find the federation. It ends with its primary, or in the final removal if ``up`` created it."""
    staying = [dc.context for dc in described.federation.datacenters if dc.name not in names]
    found = infrastructure.find_federation(described, staying)
    primary = (found or described).federation.primary.name
    return Removal(names, found, primary in names or (is_final and inventory.content.owns_federation))


def remove(caller: Caller, provisioner: Provisioner, removal: Removal, *, force: bool) -> list[str]:
    """Update the federation, delete the clusters, and return what stays in the clouds."""
    try:
        provisioner.check_access(() if force else removal.clusters)
    except MeshkitError as error:
        error.add_note("nothing was deleted. To delete as much as possible anyway, add --force")
        raise
    provisioner.mark_for_deletion(removal.clusters)
    try:
        if removal.found:
            _update_federation(caller, removal, removal.found)
        if removal.ends_federation:
            provisioner.inventory.set_federation(is_owned=False)
    except MeshkitError as error:
        if not force:
            error.hint = "correct the cause and run the command again, or add --force to delete the clusters anyway"
            raise
        caller.observe(Note(f"can't update the federation in the remaining clusters: {error.message}"))
    return provisioner.delete(removal.clusters, force=force)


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
    inventory = Inventory(state_directory.root(), federation, None, SystemClock(), ignore)
    with inventory.opened():
        for record in inventory.clusters.values():
            if record.spec.cloud == LAB:
                inventory.forget(record)
        inventory.set_federation(is_owned=False)


def _update_federation(caller: Caller, removal: Removal, found: FederationIdentity) -> None:
    """Remove the federation from the clusters that stay, or let the others leave it."""
    if not removal.others:
        State(found.federation.name).remove()
        return
    state = lookup.load(caller, found)
    federation = (state.identity() or found).federation
    members = [name for name in removal.clusters if name in federation.contexts]
    with caller.connect(federation, state) as context:
        if removal.ends_federation:
            digits.uninstall(context.limit_to(*(dc for dc in context.clusters if dc.name not in members)))
            removals.destroy(context, members, lambda _: None)
        elif leaving := [name for name in removal.clusters if name in members or state.is_leaving(name)]:
            is_gone = bool(context.try_each(lambda dc: context.kube[dc.name].version())[1].keys() & leaving)
            removals.leave(context, leaving, lambda _: None, unreachable=is_gone, keep_secrets=False)
