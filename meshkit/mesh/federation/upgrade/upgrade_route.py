"""Find the way from a federation's versions to newer ones, and the secrets that the old ones may have leaked.

Consul can skip only some release series. A *stop* is the newest version of a series that an upgrade must pass.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.model.changes import DatacenterUpgrade, UpgradeTarget
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import DatacenterState
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.consul_names import CONSUL_CHART
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.upgrade_commands import format_command, format_gitops_steps


def find_stops(federation: Federation, running: Iterable[str], target: UpgradeTarget) -> tuple[UpgradeTarget, ...]:
    """Return the stops between the oldest running version of Consul and the target."""
    oldest = min(filter(None, running), key=versions.parse, default="")
    choose = get_chart(federation).upgrades.choose_target
    return tuple(
        choose(federation, each, Path(target.path).parent) for each in versions.find_stops(oldest, target.consul)
    )


def list_stops(moves: Iterable[DatacenterUpgrade]) -> list[UpgradeTarget]:
    """Return the stops of all datacenters in their order."""
    return sorted({stop for move in moves for stop in move.stops}, key=lambda stop: versions.parse(stop.consul))


def find_leaks_of_upgrade(federation: Federation, moves: Iterable[DatacenterUpgrade]) -> frozenset[str]:
    """Return the secrets that the running versions may have leaked."""
    has_chart = get_chart(federation).selects_consul
    found = (versions.find_leaks(move.before.consul, move.before.chart if has_chart else "") for move in moves)
    return frozenset().union(*found)


def find_leaks(federation: Federation) -> frozenset[str]:
    """Return the secrets that the versions in a desired state can leak."""
    wanted = (get_desired_target(federation, dc) for dc in federation.datacenters)
    return frozenset().union(*(versions.find_leaks(each.consul, each.chart) for each in wanted))


def add_hint(federation: Federation, state: DatacenterState) -> DatacenterState:
    """Return a datacenter's state with its chart, and with the hint for an upgrade to the newest versions."""
    datacenter = next(dc for dc in federation.datacenters if dc.name == state.name)
    desired = get_desired_target(federation, datacenter)
    current = replace(desired, consul=state.consul_version or desired.consul)
    newest = max(versions.NEWEST, current.consul, key=versions.parse)
    target = get_chart(federation).upgrades.choose_target(federation, newest, Path())
    hint = "" if target == current else _format_hint(federation, current, target)
    return replace(state, chart_version=desired.chart, upgrade_hint=hint)


def _format_hint(federation: Federation, current: UpgradeTarget, target: UpgradeTarget) -> str:
    if federation.gitops:
        return format_gitops_hint(federation, current, target)
    route = (*find_stops(federation, [current.consul], target), target)
    downloads = [_format_download(federation, each) for each in route if each.path not in ("", current.path)]
    # Without a local file, the version of Consul selects the chart.
    command = format_command(federation, target if target.path else UpgradeTarget(target.consul))
    has_leaks = versions.find_leaks(current.consul, current.chart)
    action = "upgrade Consul, and replace the secrets that may have leaked" if has_leaks else "upgrade Consul"
    return f"{action}: {' && '.join([*downloads, command])}"


def format_gitops_hint(federation: Federation, current: UpgradeTarget, target: UpgradeTarget) -> str:
    """Return the steps to the next stop, because each one needs a commit. A new chart comes before a newer image."""
    first = (*find_stops(federation, [current.consul], target), target)[0]
    steps = format_gitops_steps(federation, first if first.chart != current.chart else UpgradeTarget(first.consul))
    return f"{steps}. To get the next step, run: meshkit status"


def require_local_charts(federation: Federation, stops: Iterable[UpgradeTarget]) -> None:
    """Raise UsageError if the chart of a stop is not next to the target's local chart."""
    if missing := [stop for stop in stops if stop.path and not Path(stop.path).exists()]:
        commands = (
            f"{_format_download(federation, stop)} -d {shlex.quote(str(Path(stop.path).parent))}" for stop in missing
        )
        raise UsageError(
            f"the upgrade must pass the chart {missing[0].chart}, but {missing[0].path} does not exist",
            hint=f"download the missing charts: {' && '.join(commands)}",
        )


def _format_download(federation: Federation, target: UpgradeTarget) -> str:
    repository = shlex.quote(federation.chart_repo or versions.CHART_REPOSITORY)
    return f"helm pull {CONSUL_CHART} --repo {repository} --version {target.chart}"


def get_desired_target(federation: Federation, datacenter: Datacenter) -> UpgradeTarget:
    """Return a datacenter's desired versions. Only a chart that selects Consul has vulnerabilities of its own."""
    chart = get_chart(federation)
    image = mesh_images.get_user_image(datacenter.values).partition("@")[0]
    consul = mesh_images.get_version(image) if image else chart.values.get_consul_version(federation, datacenter)
    if not chart.selects_consul:
        return UpgradeTarget(consul)
    own = federation.with_chart_of(datacenter)
    return UpgradeTarget(consul, own.chart_version, own.chart_path)
