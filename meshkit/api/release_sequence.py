"""Plan the releases of one command, and roll out one after the other."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.deletions import Approvals
from meshkit.deploy.outcomes import ClusterChange, Rollout
from meshkit.deploy.plan_description import describe_rollout
from meshkit.deploy.planning import Planner
from meshkit.deploy.release import Release
from meshkit.deploy.release_charts import ChartArchive
from meshkit.deploy.target import Plan
from meshkit.deploy.traffic_control import TrafficControl
from meshkit.deploy.waves import Waves
from meshkit.mesh.federation.caller import Caller
from meshkit.report import release_output


@dataclass(frozen=True)
class Step:
    """A release. ``plan`` is from before the mesh has changed its waves, and ``shown`` is what the user sees."""

    chart: ChartArchive
    plan: Plan
    rollout: Waves
    shown: Rollout
    is_provisional: bool = False
    """Whether the release is planned again after the releases that it needs."""


@dataclass
class ReleaseSequence:
    """The releases in the order of their needs. ``add_traffic`` completes a plan."""

    caller: Caller
    planner: Planner
    add_traffic: Callable[[Plan], Waves]
    steps: list[Step] = field(default_factory=list)

    def add(self, release: Release, chart: ChartArchive) -> None:
        """Plan the next release, or raise MeshkitError."""
        plan = self.planner.plan(release, chart, self._find_needed(release))
        self.steps.append(self._create_step(plan, chart))

    def run(self) -> list[Rollout]:
        """Ask for confirmation, and roll out all releases."""
        wanted = [each for each in self.steps if each.rollout.has_work or each.is_provisional]
        if wanted:
            self._show([each.shown for each in wanted])
            self.caller.confirm(f"deploy {', '.join(each.shown.name for each in wanted)}?")
        results = []
        for number, step in enumerate(self.steps):
            try:
                results.append(self._run_step(self._plan_again(step) if step.is_provisional else step))
            except MeshkitError as error:
                later = {each.shown.name for each in self.steps[number + 1 :]}
                if names := [each.shown.name for each in wanted if each.shown.name in later]:
                    error.add_note(f"releases that were not started: {', '.join(names)}")
                raise
        return results

    def _find_needed(self, release: Release) -> list[Plan]:
        """Return the plans of the releases that a release needs, also through others."""
        names = {*release.needs}
        for step in reversed(self.steps):
            if step.plan.release.name in names:
                names.update(step.plan.release.needs)
        return [each.plan for each in self.steps if each.plan.release.name in names]

    def _create_step(self, plan: Plan, chart: ChartArchive) -> Step:
        targets = plan.targets.values()
        is_provisional = any(each.is_provisional for each in targets)
        unknown = [each for each in targets if not each.is_previewed]
        if unknown and is_provisional:  # the mesh needs the Services
            rollout = Waves(plan, self.planner.targets.deployer, TrafficControl())
        elif unknown and plan.release.expose:
            raise UsageError(
                f"can't expose the Services of release {plan.release.name}, because its chart has no preview",
                "deploy the release without expose first",
                "\n".join(unknown[0].warnings),
            )
        else:
            rollout = self.add_traffic(plan)
        return Step(chart, plan, rollout, describe_rollout(rollout), is_provisional)

    def _plan_again(self, old: Step) -> Step:
        try:
            new = self._create_step(self.planner.plan_again(old.plan, old.chart), old.chart)
        except UsageError as error:  # its exit code would claim that nothing was changed
            failure = MeshkitError(error.text, error.hint, error.detail, scope=error.scope)
            failure.add_note(f"release {old.shown.name} was not started, but the releases that it needs are deployed")
            raise failure from None
        if new.rollout.has_work and new.shown != old.shown:
            self._show([new.shown])
            confirmed = Approvals()
            confirmed.add(old.shown.deletions)
            if not all(each in confirmed for each in new.shown.deletions):
                self.caller.confirm(f"deploy {new.shown.name} with these deletions?")
        return new

    def _run_step(self, step: Step) -> Rollout:
        if step.rollout.has_work:
            step.rollout.run()
        clusters = (
            ClusterChange(each.cluster, "skipped", "unreachable") if each.cluster in step.rollout.lost else each
            for each in step.shown.clusters
        )
        return replace(step.shown, clusters=tuple(clusters))

    def _show(self, plans: Sequence[Rollout]) -> None:
        self.caller.say("\n\n".join(release_output.format_plan(each, limit=release_output.MAX_LINES) for each in plans))
