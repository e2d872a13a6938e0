"""Format the commands for an upgrade, to use in hints."""

from __future__ import annotations

import shlex

from meshkit.base.model.changes import UpgradeTarget
from meshkit.base.model.federation import DEFAULT_FEDERATION, Federation
from meshkit.mesh.consul import versions
from meshkit.mesh.federation import state_directory


def format_command(federation: Federation, target: UpgradeTarget) -> str:
    """Return the command for an upgrade, to use in a hint."""
    is_other = versions.parse(target.consul) > versions.parse(versions.CHART_CONSUL.get(target.chart, ""))
    consul = f"--consul-version {target.consul} " if target.chart and is_other else ""
    return f"meshkit upgrade {consul}{_format_options(federation, target)}"


def format_gitops_steps(federation: Federation, target: UpgradeTarget) -> str:
    """Return the steps for an upgrade with GitOps, to use in a hint."""
    if not target.chart:
        return (
            f"set values.global.image in mesh.yaml to Consul's image with the tag {target.consul}, "
            "run meshkit render -f mesh.yaml, commit the files, then run meshkit federate -f mesh.yaml"
        )
    clusters = (dc.name if dc.name == dc.context else f"{dc.name}={dc.context}" for dc in federation.datacenters)
    command = f"meshkit federate --gitops {shlex.join(clusters)} {_format_options(federation, target)}"
    return f"run {command}. While the command waits, run meshkit render and commit the files"


def _format_options(federation: Federation, target: UpgradeTarget) -> str:
    """Return command-line options for a target.

    For the official chart, the options contain the chart's version, because several charts install the same Consul
    version.
    """
    if target.path:
        words = f"--chart {shlex.quote(target.path)}"
    elif target.chart:
        words = f"--chart-version {target.chart}"
    else:
        words = f"--consul-version {target.consul}"
    alone = federation.name == DEFAULT_FEDERATION and len(state_directory.known()) <= 1
    return words if alone else f"{words} --federation {federation.name}"
