"""Run ``meshkit up``: create the clusters of a mesh.yaml, join them and install the applications.

Clusters cost money from their creation. So ``bring_up`` first refuses all that a later stage would refuse: an invalid
application or desired state, a missing quota, and the replacement of the primary's cluster. It then asks for
confirmation, deletes and creates clusters, runs ``federate``, and installs the entries of the key ``applications``.
Each stage compares before it changes anything, so the same command continues an interrupted run.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshkit.api import deployments, deprovisioning, digits, federations, infrastructure, widenings
from meshkit.api.deprovisioning import Removal
from meshkit.api.infrastructure import ProvisionResult
from meshkit.api.release_access import ReleaseChoice
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change, format_deletions
from meshkit.base.model.exposure import NONE
from meshkit.base.model.federation import Federation
from meshkit.clusters import clients
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.deploy import app_yaml
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import default_settings, desired_state
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.mesh_yaml.mesh_file import DIGITS, MeshFile
from meshkit.mesh.federation.state_directory import State
from meshkit.provision import provisioned_contexts, quota_check
from meshkit.provision.clouds import LAB
from meshkit.provision.cluster_records import Plan
from meshkit.provision.provision_inventory import Inventory
from meshkit.provision.provisioner import Provisioner
from meshkit.report import plan_output


@dataclass(frozen=True)
class Options:
    """The options of ``meshkit up``."""

    allow_delete: Sequence[str] = ()
    clusters_only: bool = False
    force: bool = False
    dry_run: bool = False
    skip_quota_check: bool = False


def provision(caller: Caller, file: str, options: Options) -> ProvisionResult:
    """Read a mesh.yaml, and make the clusters, the federation and the applications match it."""
    return bring_up(caller, infrastructure.read(caller, file), file, options)


def bring_up(caller: Caller, described: MeshFile, file: str, options: Options) -> ProvisionResult:
    """Check everything, ask for confirmation, and make the changes. ``file`` is the name in messages."""
    wanted = described.federation
    check_applications(described)
    theirs = tuple(dc for dc in wanted.datacenters if dc.name not in described.clusters)
    for kube in clients.open_clusters(theirs).values():
        kube.version()
    with infrastructure.open_clusters(caller, described) as provisioner:
        inventory = provisioner.inventory
        has_dns = wanted.dns or bool(wanted.service_exports and wanted.zone != NONE)
        plans = provisioner.plan(described.clusters, wanted.primary.name, has_dns=has_dns)
        found = infrastructure.find_federation(described, [dc.context for dc in theirs])
        is_stale = bool(found and _has_ended_with_lab(found.federation, plans, inventory))
        existing = found.federation if found and not is_stale else None
        _check(wanted, existing, plans, inventory)
        resolved = desired_state.resolve_file(described, existing)  # refuses before the clusters are created
        wider = widenings.find_in_clusters(inventory.clusters, plans)
        if not options.skip_quota_check:
            quota_check.check(inventory, plans)
        doomed = [plan.record.name for plan in plans if plan.old]
        removal = Removal((), None, ends_federation=False, losses=())
        if doomed:
            removal = deprovisioning.plan_removal(caller, described, provisioner, doomed, is_final=False)
        if options.dry_run:
            deprovisioning.report_obstacles(caller, removal.losses, force=options.force)
            pending = widenings.find_in_federation(existing, resolved)
            changes = wider if options.clusters_only else (*wider, *_preview(caller, described, file, plans, pending))
            clusters = tuple(plan.describe() for plan in plans)
            return ProvisionResult(wanted.name, clusters, changes, deletions=removal.deletions)
        if not options.clusters_only and any(spec.cloud != LAB for spec in described.clusters.values()):
            clients.open_helms(wanted.datacenters)(wanted.primary.name)  # raises if helm is missing
        _confirm(caller, plans, removal, wider, options)
        if is_stale:
            State(wanted.name).remove()
        with deprovisioning.report_cost(caller, inventory, file):
            if doomed:
                _delete_clusters(caller, described, provisioner, removal, force=options.force)
            result = replace(_apply(described, provisioner, plans), deletions=removal.deletions)
            return result if options.clusters_only else _install(caller, described, file, inventory, result)


def _has_ended_with_lab(existing: Federation, plans: Sequence[Plan], inventory: Inventory) -> bool:
    """Return whether ``meshkit lab down`` has deleted all clusters of the federation."""
    missing = {plan.record.name for plan in plans if plan.action == "create" and plan.record.spec.cloud == LAB}
    return existing.contexts.keys() <= missing & inventory.clusters.keys()


def _check(wanted: Federation, existing: Federation | None, plans: Sequence[Plan], inventory: Inventory) -> None:
    """Refuse now what the federation would refuse after the clusters were created."""
    if existing is None:
        default_settings.refuse_outdated_chart(wanted)
    if existing:
        primary = existing.primary.name
    elif inventory.content.owns_federation:
        primary = wanted.primary.name
    else:
        primary = ""
    for plan in plans:
        name = plan.record.name
        if name == primary and plan.old and not plan.old.removal:
            text = f"can't {plan.action} the primary's cluster ({plan.why}), because it stores the federation's data"
            hint = "undo the change, or make another datacenter the primary first: meshkit promote NAME"
            raise UsageError(text, hint=hint, scope=name)
        if existing and plan.action == "create" and name in existing.contexts and name not in inventory.clusters:
            text = f"federation {wanted.name} already has this datacenter, in a cluster that this file didn't create"
            hint = "set the key federation to a new name, or use the key context for that cluster"
            raise UsageError(text, hint=hint, scope=name)


def _confirm(
    caller: Caller, plans: Sequence[Plan], removal: Removal, wider: Sequence[Change], options: Options
) -> None:
    if refused := [plan for plan in plans if plan.old and plan.record.name not in options.allow_delete]:
        losses = ", and ".join(f"{plan.action} the cluster {plan.record.name} ({plan.why})" for plan in refused)
        flags = " ".join(f"--allow-delete {plan.record.name}" for plan in refused)
        raise UsageError(
            f"the plan would {losses}",
            hint=f"undo the change, or accept the loss of all data with {flags}",
            detail="\n".join(format_deletions(removal.deletions)),
        )
    paid = [plan for plan in plans if plan.record.spec.cloud != LAB and plan.changes]
    if paid or any(plan.old for plan in plans):
        shown = [plan.describe() for plan in plans]
        caller.say(plan_output.provisioning_as_text(shown, removal.deletions))
        if wider:
            caller.say(widenings.describe(wider))
        deprovisioning.check_obstacles(removal.losses, force=options.force)
        actions = ", ".join(f"{plan.action} {plan.record.name}" for plan in plans if plan.action != "keep")
        share = "more than" if any(each.unpriced_sizes for each in shown) else "about"
        caller.confirm(f"{actions}, for {share} ${plan_output.sum_cost(shown):.2f} per hour in total?")


def _preview(
    caller: Caller, described: MeshFile, file: str, plans: Sequence[Plan], wider: Sequence[Change]
) -> tuple[Change, ...]:
    """Return the changes after those of the clusters. Until all clusters exist, only the widenings are known."""
    wanted = described.federation
    listed = {entry.name for entry in read_contexts()}
    if all(plan.action in ("keep", "update") and plan.record.name in listed for plan in plans):
        changes = _federate(caller, desired_state.from_file(caller, described, file), dry_run=True)
    else:
        changes = (Change("create", f"federation {wanted.name} of {', '.join(wanted.contexts)}"), *wider)
    return (*changes, *preview_applications(described))


def _delete_clusters(
    caller: Caller, described: MeshFile, provisioner: Provisioner, removal: Removal, *, force: bool
) -> None:
    for record in provisioner.inventory.clusters.values():
        if record.name in described.clusters:  # another operator may have created it
            provisioned_contexts.add(provisioner.inventory, record)
    deprovisioning.remove(caller, provisioner, removal, force=force)


def _apply(described: MeshFile, provisioner: Provisioner, plans: Sequence[Plan]) -> ProvisionResult:
    provisioner.apply(plans, described.federation.primary.name)
    records = provisioner.inventory.clusters
    done = (replace(plan, record=records.get(plan.record.name, plan.record)) for plan in plans)
    return ProvisionResult(described.federation.name, tuple(plan.describe() for plan in done))


def _install(
    caller: Caller, described: MeshFile, file: str, inventory: Inventory, result: ProvisionResult
) -> ProvisionResult:
    found = desired_state.from_file(caller, described, file)
    if not found.state.identity():
        inventory.set_federation(is_owned=True)
    changes = _federate(caller, found, dry_run=False)
    if sum(each.action == "create" for each in result.clusters) == len(found.federation.datacenters):
        unattended = replace(caller, confirm=lambda _: None)  # new clusters have nothing to lose
        caller = unattended if has_only_own_applications(described) else caller
    installed, verified = install_applications(caller, described)
    mesh = ("requests cross the mesh between all datacenters",) if found.federation.pairs else ()
    return replace(result, changes=(*changes, *installed), verified=(*mesh, *verified))


def _federate(caller: Caller, found: desired_state.DesiredState, *, dry_run: bool) -> tuple[Change, ...]:
    done = federations.federate(caller, found, canary="", parallel=1, shared=None, is_ambiguous=False, dry_run=dry_run)
    return done.changes


def check_applications(described: MeshFile) -> None:
    """Raise UsageError for an invalid application, without contacting a cluster."""
    if len(described.digits) == 1:
        raise UsageError(f"the application {DIGITS} needs two datacenters", hint="add a datacenter to the file")
    for path in described.applications:
        app_yaml.load(path)


def has_only_own_applications(described: MeshFile) -> bool:
    """Return whether the applications can change only the file's own clusters."""
    own = set(described.federation.contexts.values())
    return all(not app.tags and own.issuperset(app.contexts) for app in map(app_yaml.load, described.applications))


def preview_applications(described: MeshFile) -> tuple[Change, ...]:
    """Return an entry of the plan for each application."""
    names = (*([DIGITS] if described.digits else []), *described.applications)
    return tuple(Change("verify", f"application {name}", why="installed or updated if necessary") for name in names)


def install_applications(caller: Caller, described: MeshFile) -> tuple[list[Change], list[str]]:
    """Install or update the applications. Return the changes, and a line for each verification."""
    changes = list[Change]()
    verified = list[str]()
    if described.digits:
        with caller.connect(*FederationChoice(described.federation.name).find(caller)) as context:
            here, there = map(context.get_cluster, described.digits)
            changes += digits.install(caller, context, here, there)
            verified.append(digits.verify(context, here, there))
    wanted = described.federation
    for path in described.applications:
        app = app_yaml.load(path)
        contexts = () if app.contexts or app.tags else tuple(wanted.contexts.values())
        choice = ReleaseChoice(contexts=contexts, federation=app.federation or wanted.name)
        for each in deployments.deploy(caller, choice, deployments.DeployRequest(file=str(path)), dry_run=False):
            changes += [Change("update", f"Helm release {each.name}", cluster) for cluster in each.changed]
    return changes, verified
