"""Check that the last rollout of each release has reached all of its clusters."""

from __future__ import annotations

from collections import defaultdict

from meshkit.base.model.problems import Problem, Problems
from meshkit.deploy.release_outcomes import RUNNING
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.mesh.checks.health_check import Check


def _find_incomplete(observation: Observation) -> Problems:
    by_release = defaultdict(list)
    for each in observation.releases:
        by_release[f"{each.namespace}/{each.name}"].append(each)
    for title, statuses in by_release.items():
        faulty = [each for each in statuses if not each.healthy]
        if faulty and all(each.state != RUNNING for each in statuses):
            first, *others = sorted(faulty, key=lambda each: each.state == "behind")
            noun = "cluster" if len(others) == 1 else "clusters"
            more = f"; not up to date in {len(others)} other {noun}" if others else ""
            yield Problem(
                f"{first.state} in {first.cluster}: {first.detail}{more}",
                first.cluster,
                fix=f"show the state in each cluster: meshkit deploy status {first.name} -n {first.namespace}",
                subject=title,
            )


CHECKS = (
    Check[Observation](
        code="release_incomplete",
        category="releases",
        fact="the last rollout of each release has reached all of its clusters",
        fix="show the state in each cluster: meshkit deploy status",
        detect=_find_incomplete,
        needs="nothing",
        severity="warning",
        applies=lambda observation: bool(observation.releases),
    ),
)
