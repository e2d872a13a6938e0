"""Describe a rollout before it starts."""

from __future__ import annotations

import math

from meshkit.deploy import differences, routed_services
from meshkit.deploy.outcomes import ClusterChange, Rollout
from meshkit.deploy.waves import Waves


def describe_rollout(rollout: Waves) -> Rollout:
    """Return what a rollout would change."""
    plan = rollout.plan
    routes = rollout.traffic.get_routes()
    waves = {name: number for number, wave in enumerate(plan.waves, 1) for name in wave}
    changed = map(plan.session.get_cluster, rollout.transitions)
    kept = plan.session.each(lambda each: rollout.transitions[each.name].find_kept(), changed)

    def describe(name: str, reason: str) -> ClusterChange:
        if not (target := plan.targets.get(name)):
            return ClusterChange(name, "skipped" if name in plan.extent.skipped else "not chosen", reason)
        current = target.site.current
        if name not in waves or not target.is_outdated:
            if name in waves:
                action = "verify"
            elif target.is_outdated:
                action = "standby"
            else:
                action = "none"
            return ClusterChange(
                cluster=name, action=action, reason=reason, wave=waves.get(name, 0), installed=current.version
            )
        transition = rollout.transitions[name]
        new = routed_services.route(transition.new, routes) if target.is_previewed else transition.new
        lines = differences.compare_objects(transition.old, new, plan.release.namespace, kept[name])
        return ClusterChange(
            cluster=name,
            action="upgrade" if current.chart else "install",
            reason=reason,
            wave=waves[name],
            installed=current.version,
            differences=tuple(lines),
        )

    traffic = list(rollout.traffic.describe_changes())
    steps = ", ".join(f"{each}%" for each in plan.release.rollout.steps)
    if plan.extent.standby:
        traffic.append(f"switch all requests to {', '.join(waves)}, and drain {', '.join(plan.extent.standby)}")
    elif plan.extent.gated and waves:
        traffic.append(
            f"drain each wave, then return its requests {f'through gates at {steps}' if steps else 'without gates'}"
        )
    clusters = sorted((describe(*each) for each in plan.reasons.items()), key=lambda each: each.wave or math.inf)
    previews = dict.fromkeys(text for each in plan.targets.values() for text in each.warnings)
    warnings = (*previews, *rollout.traffic.list_warnings())
    return Rollout(
        plan.release.name,
        plan.release.namespace,
        plan.version,
        clusters=tuple(clusters),
        traffic=tuple(traffic),
        warnings=warnings,
        deletions=tuple(rollout.deletions),
        rollback_deletions=tuple(rollout.rollback_deletions),
    )
