"""Format the plans, results, states and histories of releases."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Sequence

from meshkit.base.config.wording import format_names
from meshkit.base.model.changes import format_deletions
from meshkit.deploy.release_outcomes import (
    DRIFTED,
    NOT_READY,
    SECRET_DRIFT,
    UNREACHABLE,
    HistoryEntry,
    ReleaseStatus,
    Rollout,
)
from meshkit.report import formatting

MAX_LINES = 20
"""The number of differences that a confirmation shows. A dry run shows all."""

MAX_NAMES = 8
NO_RELEASE = "found no release that meshkit has deployed"
RESULTS = {
    "install": "installed in",
    "upgrade": "upgraded in",
    "verify": "verified in",
    "rollback": "rolled back in",
    "uninstall": "removed from",
    "heal": "repaired in",
    "none": "up to date in",
    "standby": "on standby in",
    "skipped": "behind in",
}


def format_plan(rollout: Rollout, *, limit: int | None = None) -> str:
    """Return all deletions, a table of the clusters, and their differences. Equal differences share a list."""
    if not rollout.clusters and not rollout.traffic:
        return format_result(rollout)
    rows = [
        (each.cluster, str(each.wave or "-"), each.action, each.installed or "-", each.reason or "-")
        for each in rollout.clusters
    ]
    table = [
        row if rollout.version else (row[0], *row[2:])
        for row in (("cluster", "wave", "action", "installed", "why"), *rows)
    ]
    groups = defaultdict(list)
    for each in rollout.clusters:
        if each.differences or each.action == "upgrade":
            groups[each.differences or ("no object changes",)].append(each.cluster)
    lines = [
        line for found, names in groups.items() for line in (f"{', '.join(names)}:", *(f"  {each}" for each in found))
    ]
    if limit and len(lines) > limit:
        lines[limit:] = [f"--dry-run shows {formatting.count(len(lines) - limit, 'more line')}"]
    title = f"release {rollout.name} in namespace {rollout.namespace}" + (
        f": {rollout.version}" if rollout.version else ""
    )
    lines += [f"traffic: {each}" for each in rollout.traffic]
    lines += [f"warning: {each}" for each in rollout.warnings]
    deletions = format_deletions(rollout.deletions)
    deletions += format_deletions(rollout.rollback_deletions, "creates, and deletes again if the rollout fails")
    return "\n".join((title, *deletions, formatting.table(table[0], table[1:]), *lines))


def format_result(rollout: Rollout) -> str:
    """Return one line about a finished operation."""
    parts = []
    for action, text in RESULTS.items():
        if names := [each.cluster for each in rollout.clusters if each.action == action]:
            parts.append(f"{text} {format_names(names, MAX_NAMES)}")
    if not parts:
        parts.append("moved the traffic" if rollout.traffic else "nothing to change")
    return f"{rollout.name}: {'; '.join(parts)}"


def format_status(found: Sequence[ReleaseStatus]) -> str:
    """Return a table of the releases, followed by their drift."""
    rows = [
        (
            each.name,
            each.namespace,
            each.cluster,
            each.version or "-",
            str(each.revision or "-"),
            each.state + (f": {each.detail}" if each.detail else ""),
        )
        for each in found
    ]
    drift = [f"✘ {each.cluster}/{each.namespace}/{each.name}: {line}" for each in found for line in each.drift]
    return "\n".join(
        (formatting.table(("release", "namespace", "cluster", "version", "revision", "state"), rows), *drift)
    )


def suggest_fix(unhealthy: Sequence[ReleaseStatus], options: Sequence[str]) -> str:
    """Return a hint for the first release that needs attention. ``options`` select the same clusters again."""
    first = min(unhealthy, key=lambda each: each.exit_code)
    release = shlex.join((first.name, "-n", first.namespace, *options))
    if first.state == DRIFTED and not first.detail:
        if all(line.endswith(SECRET_DRIFT) for line in first.drift):
            return f"add the changes to your values, or discard them: meshkit deploy --heal-secrets --name {release}"
        return f"undo the changes: meshkit deploy --heal --name {release}"
    hints = {
        UNREACHABLE: "check your access to the clusters: meshkit discover",
        DRIFTED: "run your meshkit deploy command again to replace that change",
    }
    hints[NOT_READY] = f"look at the pods and events in namespace {first.namespace} of {first.cluster}"
    return hints.get(first.state, f"run the last command again, or go back: meshkit deploy rollback {release}")


def format_history(found: Sequence[HistoryEntry]) -> str:
    """Return a table with a row for each result of each run."""
    groups = defaultdict(list)
    for each in found:
        groups[
            each.started, f"{each.namespace}/{each.name}", each.operator, each.action, each.version or "-", each.result
        ].append(f"{each.cluster} ({each.revision})" if each.revision else each.cluster)
    rows = [(f"{started[:19]}Z", *rest, format_names(names, MAX_NAMES)) for (started, *rest), names in groups.items()]
    return formatting.table(
        ("started", "release", "operator", "action", "version", "result", "clusters (revision)"), rows
    )
