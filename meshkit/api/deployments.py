"""Plan, confirm and roll out the releases of an app.yaml or of a command's arguments.

``deploy`` fetches all charts, and plans each release for all clusters before it changes anything. The user confirms
all plans at once. ``ReleaseSequence`` then rolls out one release after the other, in the order of their needs.

A chart can depend on what an earlier release installs, so its first plan is provisional. The sequence plans such a
release again at its turn, and asks again if the new plan deletes more. Only a release that is or was exposed connects
to a federation, which then moves the requests during the rollout.
"""

from __future__ import annotations

import shlex
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import get_args

from meshkit.api import installed_releases
from meshkit.api.release_access import Access, ReleaseChoice
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Finished, Note, Started
from meshkit.base.model.changes import Approvals
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Deployer
from meshkit.clusters.concurrent_calls import call_each
from meshkit.deploy import app_yaml, release_charts, release_values
from meshkit.deploy.app_yaml import App, OnFailure, Release, Wait
from meshkit.deploy.release_charts import ChartArchive
from meshkit.deploy.release_outcomes import ClusterChange, Rollout
from meshkit.deploy.release_planner import Planner, TargetFactory
from meshkit.deploy.release_plans import Plan
from meshkit.deploy.traffic_control import TrafficControl
from meshkit.deploy.waves import Waves, describe_rollout
from meshkit.mesh.federation.caller import Caller
from meshkit.report import formatting, release_output


@dataclass(frozen=True)
class DeployRequest:
    """The arguments of ``meshkit deploy``, except those that select clusters. They take precedence over the file."""

    file: str = ""
    chart: str = ""
    repo: str = ""
    version: str = ""
    values: Sequence[release_values.Layer] = field(default=(), repr=False)
    settings: Sequence[str] = field(default=(), repr=False)
    text_settings: Sequence[str] = field(default=(), repr=False)
    canary: str = ""
    parallel: int | None = None
    on_failure: OnFailure | None = None
    adopt: bool = False
    heal: bool = False
    heal_secrets: bool = False
    wait: Wait | None = None
    new_revision: bool = False
    no_placeholders: bool = False


def deploy(caller: Caller, choice: ReleaseChoice, request: DeployRequest, *, dry_run: bool) -> tuple[Rollout, ...]:
    """Check all releases against all clusters, then roll out one release after the other."""
    request = replace(request, heal=request.heal or request.heal_secrets)
    if request == DeployRequest(heal=True, heal_secrets=request.heal_secrets):
        return installed_releases.heal(caller, choice, secrets=request.heal_secrets, dry_run=dry_run)
    app = _read(choice, request)
    with ExitStack() as stack:
        sequence = _plan(caller, choice, request, app, stack)
        results = [each.shown for each in sequence.steps] if dry_run else sequence.run()
        if request.heal:
            results += _heal(sequence, secrets=request.heal_secrets, dry_run=dry_run)
        return tuple(results)


def _plan(caller: Caller, choice: ReleaseChoice, request: DeployRequest, app: App, stack: ExitStack) -> ReleaseSequence:
    """Plan all releases. The connections and the fetched charts last until ``stack`` closes."""
    overrides = release_values.combine(request.values, lambda text: caller.observe(Note(text)))
    settings = _read_settings(request)
    for text in app.notes:
        caller.observe(Note(text))
    access = Access(caller, _complete_choice(choice, app), stack)
    deployer = clients.open_deployer(caller.timeout_s)
    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="meshkit-")))

    began = time.monotonic()
    caller.observe(Started("plan"))
    charts = call_each(lambda each: release_charts.fetch(deployer, each, app.folder, scratch), app.releases, limit=4)
    federation_id = _read_federation_id(access) if any(each.expose for each in app.releases) else ""
    found = access.select()
    targets = TargetFactory(
        found=found,
        deployer=deployer,
        overrides=overrides,
        settings=settings,
        adopt=request.adopt,
        new_revision=request.new_revision,
        federation_id=federation_id,
    )
    is_narrowed = bool(choice.options)
    planner = Planner(found, targets, access.measure_latency, choice.skip_unreachable, is_narrowed)
    sequence = ReleaseSequence(caller, planner, lambda plan: _add_traffic(access, plan, deployer))
    for release, chart in zip(app.releases, charts, strict=True):
        sequence.add(release, chart)

    has_work = any(each.rollout.has_work for each in sequence.steps)
    text = f"read {formatting.count(len(planner.found.session.clusters), 'cluster')}"
    caller.observe(Finished("plan", time.monotonic() - began, changed=has_work, text=text))
    return sequence


def _complete_choice(choice: ReleaseChoice, app: App) -> ReleaseChoice:
    """Return the choice with the clusters, the federation and the namespace of an app.yaml."""
    return replace(
        choice,
        contexts=choice.contexts or app.contexts,
        tags=(*app.tags, *choice.tags),
        federation=choice.federation or app.federation,
        namespace=app.releases[0].namespace,
    )


def _heal(sequence: ReleaseSequence, *, secrets: bool, dry_run: bool) -> Iterator[Rollout]:
    """Undo the changes by hand to each release. A dry run leaves out the clusters that its rollout would change."""
    for plan in (each.rollout.plan for each in sequence.steps):
        names = [name for name, each in plan.targets.items() if not (dry_run and each.needs_work)]
        session = sequence.planner.found.open(plan.release.namespace, names)
        healed = installed_releases.heal_release(
            sequence.caller, session, plan.release.name, secrets=secrets, dry_run=dry_run
        )
        if healed.clusters or not (dry_run and plan.waves):
            yield healed


def _read(choice: ReleaseChoice, request: DeployRequest) -> App:
    if request.file and (request.chart or request.repo or request.version or choice.namespace):
        raise UsageError(
            "--file names an app.yaml, so it can't be combined with a chart, --repo, --version or --namespace",
            "move these arguments into app.yaml. If the file contains Helm values, pass it with --values",
        )
    if request.file:
        app = app_yaml.load(request.file)
    elif request.chart.endswith((".yaml", ".yml")):
        raise UsageError(
            f"{request.chart} is not a chart",
            f"pass an app.yaml with -f: meshkit deploy -f {shlex.quote(request.chart)}",
        )
    else:
        app = app_yaml.from_arguments(
            name=choice.name,
            namespace=choice.namespace,
            chart=request.chart,
            repo=request.repo,
            version=request.version,
        )
    chosen = [each for each in app.releases if choice.name in ("", each.name)]
    if not chosen:
        raise UsageError(
            f"{request.file} has no release {choice.name}",
            f"use one of: {', '.join(each.name for each in app.releases)}",
        )
    has_selection = choice.contexts or choice.tags or app.contexts or app.tags
    if not has_selection and not all(each.placement.clusters or each.placement.tags for each in chosen):
        raise UsageError(
            "expected the clusters to deploy to",
            "add --context or --tag, or clusters or tags in app.yaml. To list both, run: meshkit discover",
        )
    return replace(app, releases=[_apply_options(_apply_order(each, request), request) for each in chosen])


def _apply_order(release: Release, request: DeployRequest) -> Release:
    is_valid_number = request.parallel is None or request.parallel >= 1
    if not is_valid_number or request.on_failure not in (None, *get_args(OnFailure)):
        raise UsageError("parallel or on_failure is out of range", "use 1 or more, and stop, rollback or continue")
    order: dict[str, object] = {
        key: value for key in ("canary", "parallel", "on_failure") if (value := getattr(request, key))
    }
    order |= {"waves": []} if request.canary or request.parallel else {}
    return release.model_copy(update={"rollout": release.rollout.model_copy(update=order)})


def _apply_options(release: Release, request: DeployRequest) -> Release:
    wait = request.wait or release.wait
    if wait not in get_args(Wait):
        raise UsageError("wait is out of range", "use pods, helm or none")
    if wait != "pods" and release.expose:
        text = f"the rollout of the exposed release {release.name} must wait for its pods"
        raise UsageError(text, "remove --wait, and wait in app.yaml")
    if wait == "none" and release.checks:
        text = f"the checks of release {release.name} need ready pods, so the rollout must wait"
        raise UsageError(text, "remove the checks, or use --wait helm")
    placeholders = release.placeholders and not request.no_placeholders
    return release.model_copy(update={"wait": wait, "placeholders": placeholders})


def _read_settings(request: DeployRequest) -> list[release_values.Setting]:
    typed = (each for text in request.settings for each in release_values.parse_settings(text))
    texts = (each for text in request.text_settings for each in release_values.parse_settings(text, as_text=True))
    return [*typed, *texts]


def _read_federation_id(access: Access) -> str:
    from meshkit.services.expose.exposer_permissions import explain_denial

    with explain_denial():
        identity = access.open_mesh().context.state.identity()
    return identity.id if identity else ""


def _add_traffic(access: Access, plan: Plan, deployer: Deployer) -> Waves:
    link = access.open_mesh() if plan.release.expose else access.find_mesh(plan.session, plan.extent)
    if link is None:
        plan = replace(plan, extent=replace(plan.extent, federation=""))
        traffic = TrafficControl()
    else:
        from meshkit.services.expose.exposer_permissions import explain_denial
        from meshkit.services.rollouts.gated_traffic import GatedTraffic

        with explain_denial():
            traffic = GatedTraffic(link, plan)
        plan = traffic.plan
    return Waves(plan, deployer, traffic, access.choice.skip_unreachable, access.choice.options)


@dataclass(frozen=True)
class PlannedRelease:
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
    steps: list[PlannedRelease] = field(default_factory=list)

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

    def _create_step(self, plan: Plan, chart: ChartArchive) -> PlannedRelease:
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
        return PlannedRelease(chart, plan, rollout, describe_rollout(rollout), is_provisional)

    def _plan_again(self, old: PlannedRelease) -> PlannedRelease:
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

    def _run_step(self, step: PlannedRelease) -> Rollout:
        if step.rollout.has_work:
            step.rollout.run()
        clusters = (
            ClusterChange(each.cluster, "skipped", "unreachable") if each.cluster in step.rollout.lost else each
            for each in step.shown.clusters
        )
        return replace(step.shown, clusters=tuple(clusters))

    def _show(self, plans: Sequence[Rollout]) -> None:
        self.caller.say("\n\n".join(release_output.format_plan(each, limit=release_output.MAX_LINES) for each in plans))
