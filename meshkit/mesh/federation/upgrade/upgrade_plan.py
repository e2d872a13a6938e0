"""Plan an upgrade: the version of Consul, the chart that installs it, and each datacenter's way to it.

The current version comes from the servers' StatefulSet. After an interrupted run or a manual rollback, it can differ
from the version in the state directory. The plan checks the chart of each stop before anything changes.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.changes import DatacenterUpgrade, InstalledVersion, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.deploy.rollout import get_groups
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.consul.versions import parse_series
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.preflight import admission_dry_runs, chart_checks
from meshkit.mesh.federation.upgrade import upgrade_route
from meshkit.mesh.federation.upgrade_commands import format_command


def resolve_target(context: Context, consul: str, chart: str, path: str) -> UpgradeTarget:
    """Return the target for the given versions, or raise UsageError if the versions are unknown or don't match.

    ``path`` is an archive or folder with version ``chart`` of the chart.
    """
    if consul and not versions.is_version(consul):
        raise UsageError(f"invalid Consul version {consul}", hint=f"use three numbers, such as {versions.NEWEST}")
    return get_chart(context.federation).upgrades.resolve_target(context, consul=consul, chart=chart, path=path)


def apply_target(federation: Federation, datacenter: Datacenter, target: UpgradeTarget) -> Datacenter:
    """Return a datacenter's configuration after its upgrade."""
    if "@" in mesh_images.get_user_image(datacenter.values):
        raise UsageError(
            "values.global.image refers to an image by its digest",
            hint="replace the digest with a tag, or set the new image's digest and run meshkit federate",
            scope=datacenter.name,
        )
    values = get_chart(federation).upgrades.update_images(federation, datacenter, target)
    return replace(
        datacenter, values=values, consul_version=target.consul, chart_version=target.chart, chart_path=target.path
    )


def create_plan(context: Context, target: UpgradeTarget, *, partial: bool = False) -> tuple[DatacenterUpgrade, ...]:
    """Return the upgrade of each datacenter, in the order of the rollout.

    Raise CombinedError if an upgrade is not supported. Unreachable clusters raise an error, or have an unknown version
    if ``partial`` is set.
    """
    if context.state.identity() is None or context.state.ca_certificate() is None:
        raise MeshkitError(
            "the federation's state directory is missing",
            hint=f"run the upgrade on the machine with the directory, or copy the directory to {context.state.path}",
        )
    federation = context.federation
    if federation.gitops:
        raise MeshkitError(
            "GitOps installs the releases of this federation, so meshkit can't upgrade them",
            hint=upgrade_route.format_gitops_hint(
                federation, upgrade_route.get_desired_target(federation, federation.primary), target
            ),
        )
    direct = read_moves(context, target, partial=partial)
    stops = upgrade_route.find_stops(federation, (move.before.consul for move in direct), target)
    moves = tuple(replace(move, stops=_select_stops(move, stops)) for move in direct)
    problems = tuple(MeshkitError(why, scope=m.datacenter.name) for m in moves if (why := _explain_refusal(m)))
    if problems:
        raise CombinedError(
            f"can't upgrade to Consul {target.consul}; no changes were made",
            problems,
            hint=f"see the supported upgrades: {versions.UPGRADE_RULES}",
        )
    upgrade_route.require_local_charts(federation, stops)
    reachable = {move.datacenter.name for move in moves if not move.before.error}
    for desired in list_desired_states(federation, moves):
        _check_chart(replace(context, federation=desired), reachable)
    return moves


def _select_stops(move: DatacenterUpgrade, stops: Sequence[UpgradeTarget]) -> tuple[UpgradeTarget, ...]:
    """Return the stops that a datacenter has not left yet. An interrupted run may not have finished its current one."""
    return tuple(stop for stop in stops if parse_series(stop.consul) >= parse_series(move.before.consul))


def list_desired_states(federation: Federation, moves: Sequence[DatacenterUpgrade]) -> list[Federation]:
    """Return the desired state at each stop, and at the target."""
    by_name = {move.datacenter.name: move for move in moves}

    def create(target: UpgradeTarget) -> Federation:
        datacenters = (
            apply_target(federation, dc, target) if target in (*by_name[dc.name].stops, moves[0].target) else dc
            for dc in federation.datacenters
        )
        return replace(federation, datacenters=tuple(datacenters))

    return [create(each) for each in (*upgrade_route.list_stops(moves), moves[0].target)]


def read_moves(context: Context, target: UpgradeTarget, *, partial: bool = False) -> tuple[DatacenterUpgrade, ...]:
    """Return the direct upgrade of each datacenter from its running version, without checking it."""
    federation = context.federation

    def read(dc: Datacenter) -> InstalledVersion:
        try:
            installed = read_running_version(context, dc)
        except UnreachableError as error:
            if partial:
                context.observe(Note(f"the installed version is unknown: {error.text}", dc.name))
                return InstalledVersion(consul="", chart="", revision=0, error=error.text)
            if not dc.primary:
                command = f"meshkit leave {dc.name} --skip-unreachable"
                error.hint = f"remove the datacenter if its cluster was deleted: {command}"
            raise
        is_variant_of_target = mesh_images.has_version(installed.consul, target.consul)
        return replace(installed, consul=target.consul) if is_variant_of_target else installed

    running = context.each(read)
    return tuple(
        DatacenterUpgrade(dc, wanted=apply_target(federation, dc, target), before=running[dc.name], target=target)
        for group in get_groups(context)
        for dc in group
    )


def _check_chart(afterwards: Context, reachable: Collection[str]) -> None:
    """Raise CombinedError if the new chart is unavailable, rejects the Helm values, or a cluster refuses its pods."""
    datacenters = [dc for dc in afterwards.clusters if dc.name in reachable]
    problems = tuple(chart_checks.find_problems(afterwards)) or admission_dry_runs.find_problems(
        afterwards, datacenters
    )
    if problems:
        raise CombinedError("can't install the new chart; no changes were made", problems)


def keep_release_series(context: Context) -> Context:
    """Return the context with the installed version for datacenters whose upgrade to another series was rolled back.

    Only ``meshkit upgrade`` may repeat such an upgrade, because it saves a backup first.
    """
    federation = context.federation

    def keep(dc: Datacenter) -> Datacenter:
        if not dc.consul_version or federation.gitops:
            return dc
        try:
            if versions.get_series(_read_server_version(context, dc)) == versions.get_series(dc.consul_version):
                return dc  # without asking helm, which is slow
            installed = read_running_version(context, dc)
        except MeshkitError:
            return dc  # the cluster is new, or preflight reports the problem
        if versions.get_series(installed.consul) in ("", versions.get_series(dc.consul_version)):
            return dc
        command = format_command(federation, UpgradeTarget(dc.consul_version, dc.chart_version, dc.chart_path))
        text = f"keeping Consul {installed.consul}. To upgrade to {dc.consul_version}, run: {command}"
        context.observe(Note(text, dc.name))
        target = get_chart(federation).upgrades.get_installed_target(federation, dc, installed)
        return apply_target(federation, dc, target)

    kept = context.each(keep)
    return context.limit_to(*(kept[dc.name] for dc in federation.datacenters))


def read_running_version(context: Context, datacenter: Datacenter) -> InstalledVersion:
    """Return the version in the servers' StatefulSet, and the chart and revision of the Helm release."""
    installed = _read_server_version(context, datacenter)
    helm = context.helm(datacenter.name)
    chart = helm.chart(CONSUL_RELEASE, datacenter.namespace)
    release = helm.release(CONSUL_RELEASE, datacenter.namespace)
    version = installed or (chart.app_version if chart else "")
    return InstalledVersion(version, chart.version if chart else "", release.revision if release else 0)


def _read_server_version(context: Context, datacenter: Datacenter) -> str:
    found = mesh_components.SERVERS.read(context, datacenter)
    if found is None:
        raise MeshkitError(
            "the cluster has no Consul servers", hint="install Consul: meshkit federate", scope=datacenter.name
        )
    return mesh_images.get_server_version(found)


def _explain_refusal(move: DatacenterUpgrade) -> str:
    if move.before.error:
        return ""
    return versions.explain_refused_upgrade(move.before.consul, (*move.stops, move.target)[0].consul)
