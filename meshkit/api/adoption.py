"""Create a federation from existing Consul installations."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from meshkit.api import federations
from meshkit.api.operation_results import Result
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.files import spool
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.changes import ComparedFact, StepResult
from meshkit.base.model.federation import LIGHT_CHART, Federation
from meshkit.clusters import clients, context_names, deletion_plans
from meshkit.clusters.cluster import PlainCluster
from meshkit.mesh.federation import backup_creation, federation_lock, runner, shared_state
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.charts.chart_description import ChartDescription
from meshkit.mesh.federation.charts.official.adopt import adoption_checks, adoption_import, existing_consul
from meshkit.mesh.federation.charts.official.adopt.adoption_import import ChartOptions
from meshkit.mesh.federation.charts.official.adopt.existing_consul import Installation
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.install import release_objects
from meshkit.mesh.federation.mesh_yaml import mesh_file
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import AUTHORITY, SECRETS, FederationSecrets
from meshkit.mesh.federation.steps import preflight_step
from meshkit.mesh.pki.secret_types import GossipKey

MIN_CLUSTERS = 2
BACKUP = "meshkit first saves the data of each installation in the state directory"


@dataclass(frozen=True)
class Comparison:
    """How the installations differ, and either what prevents their adoption or what it changes."""

    contexts: Sequence[str]
    facts: Sequence[ComparedFact]
    problems: Sequence[MeshkitError]
    federation: Federation | None = None
    consequences: Sequence[str] = ()


def adopt(  # noqa: PLR0913 - the options of the command
    caller: Caller,
    clusters: Sequence[str],
    name: str,
    options: Mapping[str, Any],
    *,
    show: Callable[[Comparison], None],
    dry_run: bool,
) -> Result | None:
    """Compare the installations, ask for confirmation and adopt them. A dry run only calls ``show``."""
    named = [context_names.find_context(cluster) for cluster in clusters]
    if len(named) < MIN_CLUSTERS or len(set(named)) < len(named):
        raise UsageError(
            "--adopt needs at least two different contexts", hint="pass the contexts: meshkit federate --adopt aks eks"
        )
    source = _chart(mesh_file.get_chart_keys(options))
    state = State(name, caller.passphrase)
    session = clients.connect([PlainCluster(each, each) for each in named], caller.observe, caller.timeout_s)
    read = session.each(
        lambda each: existing_consul.find_installation(session.kube[each.name], session.helm(each.name))
    )
    found = tuple(read.values())
    identity = state.identity()
    begun = identity.federation if identity and adoption_import.has_same_clusters(identity.federation, found) else None
    leader = adoption_import.choose_primary(found, options.get("primary", ""), begun)
    problems = tuple(adoption_checks.find_problems(found, leader, identity.id if identity and begun else ""))
    compared = Comparison(named, existing_consul.create_rows(found), problems)
    if problems:
        show(compared)
        raise CombinedError("can't adopt these installations as one federation; no changes were made", problems)
    adoption_import.check_state_directory(state, found)
    federation = begun or adoption_import.create_federation(found, name, leader, source)
    with caller.connect(federation, state, all_of_them=True) as opened:
        context = default_settings.resolve_defaults(opened)
        preflight_step.check_clusters(context, has_consul=True)

        def ask() -> None:
            consequences = (BACKUP, *adoption_import.list_consequences(found, federation))
            show(replace(compared, federation=federation, consequences=consequences))
            if not dry_run:
                caller.confirm(f"adopt these {len(found)} installations as federation {federation.name}?")

        losses = _describe_losses(found, federation)
        deletion_plans.approve(context, release_objects.list_dropped(context), ask, losses=losses)
        if dry_run:
            return None
        return federations.create_result(context, _take_over(caller, context, found))


def _describe_losses(found: Sequence[Installation], federation: Federation) -> list[str]:
    """Return the data that installations lose when they become secondaries."""
    primary = federation.primary.name
    names = ", ".join(one.datacenter for one in found if one.datacenter != primary and not one.primary_datacenter)
    what = "Consul's ACL tokens, policies, config entries and intentions"
    return [deletion_plans.describe_loss(names, what, f"replaced by those of {primary}")] if names else []


def _chart(given: Mapping[str, str]) -> ChartOptions:
    """Return the source and version of the official chart.

    Empty fields mean HashiCorp's repository and the newest version that is installed.
    """
    problem = next(mesh_file.find_chart_problems(given, Path.cwd()), None)
    found = ChartDescription() if problem else mesh_file.choose_chart(given, Path.cwd())
    if found.kind == LIGHT_CHART:
        problem = Problem(("chart",), "meshkit can adopt only installations of the official chart", "remove --chart")
    if problem:
        raise UsageError(problem.text, hint=problem.hint)
    return ChartOptions(found.path, found.version, given["chartRepo"])


def _read_snapshots(caller: Caller, federation: Federation, found: Sequence[Installation]) -> dict[str, spool.Content]:
    """Return the data of each installation. Until the adoption, each one can have its own management token."""
    leader = next(one for one in found if one.datacenter == federation.primary.name)
    snapshots = {}
    for one in found:
        token = None if one.primary_datacenter else one.secrets.bootstrap
        token = token or leader.secrets.bootstrap
        assert token  # noqa: S101 - validation requires the primary's
        secrets = FederationSecrets(GossipKey.create(), {"bootstrap": token})
        state = State(federation.name)
        state.use({AUTHORITY: one.secrets.ca.encode(), SECRETS: secrets.dump()}, is_confirmed=False)
        with caller.connect(federation, state, all_of_them=True) as context:
            try:
                snapshots[one.datacenter] = backup_creation.read_snapshot(context, context.get_cluster(one.datacenter))
            except MeshkitError as error:
                error.text = f"can't back up Consul's data before the adoption: {error.text}"
                error.hint = (
                    f"check that Consul has a leader, and that Secret {one.prefix}-bootstrap-acl-token has its "
                    f"management token: {kubectl(one.context, one.namespace)} get pods,secrets"
                )
                raise
    return snapshots


def _save_snapshots(context: Context, found: Sequence[Installation], snapshots: Mapping[str, spool.Content]) -> None:
    """Save a backup. Also keep each snapshot as a file that Consul can restore without the federation."""
    versions = {one.datacenter: one.version for one in found}
    path = backup_creation.store(
        context, replace(backup_creation.create_without_data(context), snapshots=snapshots, versions=versions)
    )
    for name, content in snapshots.items():
        PrivateFolder(path.parent).write(f"before-adoption-{name}.snap", spool.split(content))
    context.observe(Note(f"saved a backup, and a snapshot of each installation, in {path.parent}"))


def _take_over(caller: Caller, context: Context, found: Sequence[Installation]) -> tuple[StepResult, ...]:
    """Create the state directory, store the desired state in all clusters and run the steps of ``federate``."""
    is_continued = any(one.marker for one in found)  # the first run has saved the data before it marked a cluster
    snapshots = {} if is_continued else _read_snapshots(caller, context.federation, found)
    with federation_lock.held(context) as locked:
        adoption_import.import_secrets(context.state, found, context.federation)
        if snapshots:
            _save_snapshots(locked, found, snapshots)
        shared_state.publish_everywhere(locked)
        return runner.run(locked)
