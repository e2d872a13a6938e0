"""Run probes, and evaluate their results."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from meshkit.api import exposure_probes
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Finished, Note, Observer, Progress, Started, ignore
from meshkit.base.model.federation import Federation
from meshkit.base.platforms.nat_ports import get_nat
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.probe_targets import intention_probes, mesh_runs
from meshkit.mesh.federation.probe_targets.mesh_discovery import MeshView, discover_mesh
from meshkit.mesh.federation.state_directory import State
from meshkit.probes.control import agent_runs, port_budget, run_warnings
from meshkit.probes.evaluation import expect as expectations
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.connection_layers import order
from meshkit.probes.evaluation.expect import REFUSED, Condition, Verdict
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, ProbeSpec
from meshkit.probes.reasons import OK, REFUSALS
from meshkit.probes.sample import Series
from meshkit.probes.specs.probe_request import Pace, ProbeRequest, create_spec
from meshkit.report.probes.probe_text_tables import format_availability

TASK = "probe"
MIN_AGE_S = 60.0
MAX_AGE_S = 366 * 86400.0
INTENTIONS_S = 0.5
INTENTIONS_COUNT = 3


@contextmanager
def prepare(
    caller: Caller, choice: FederationChoice, wanted: ProbeRequest, timing: Pace, expect: Sequence[str] = ()
) -> Iterator[tuple[Context, ProbeSpec]]:
    """Connect to the federation's datacenters, and check a request against them."""
    found, state = _find_federation(caller, choice, wanted)
    with caller.connect(found, state) as context:
        spec: ProbeSpec | None = exposure_probes.find_spec(context, wanted, timing, expect)
        if spec is None:
            spec = create_spec(wanted, [dc.name for dc in found.datacenters], timing, expect)
            exposure_probes.warn_of_policies(context, (spec,))
            spec = _fit_to_nat(context, spec, timing)
        yield context, spec


def _fit_to_nat(context: Context, spec: ProbeSpec, timing: Pace) -> ProbeSpec:
    """Return the probes with an interval that the smallest NAT of their sources allows, or warn of the user's pace."""
    datacenters = context.federation.datacenters
    sources = [dc for dc in datacenters if spec.is_for(dc.name) and get_nat(dc.platform).is_known]
    if not sources or all(dc.gateway_internal for dc in datacenters):
        return spec
    source = min(sources, key=lambda dc: get_nat(dc.platform).ports)
    nat = get_nat(source.platform)
    limit = f"a NAT may give each node only {nat.ports:,} ports for another datacenter"
    fitted = replace(spec, every_s=port_budget.fit_interval_s(spec, timing, nat))
    if fitted != spec:
        text = f"probing every {fitted.every_s:g} s, because {limit}. If the nodes have more, add --interval"
        context.observe(Note(text, source.name))
    elif port_budget.is_risky(spec, timing, nat):
        ports = port_budget.count_ports(spec, timing)
        context.observe(
            Note(f"these probes need {ports:,} ports, but {limit}. Other connections can then fail", source.name)
        )
    return fitted


def _find_federation(caller: Caller, choice: FederationChoice, wanted: ProbeRequest) -> tuple[Federation, State]:
    """Return the federation of a run. For probes from this machine to an address, it has no datacenters."""
    if not wanted.is_local or choice.name or choice.contexts:
        return choice.find(caller)
    known = state_directory.known()
    name = known[0] if len(known) == 1 else LOCAL
    return Federation(name, ()), State(name)


def run_probes(
    context: Context, wanted: Sequence[ProbeSpec], timing: Pace, view: MeshView | None = None
) -> ProbeReport:
    """Run probes, and report their progress. Without a ``view`` of the mesh, discover the mesh first."""
    if wanted and isinstance(wanted[0], exposure_probes.CallerSpec):
        with exposure_probes.start_agents(context, wanted[0]) as prepared:
            return run_with_progress(context.observe, prepared.plan, timing, prepared.run)
    if len(wanted) == 1:
        timing = replace(timing, interval_s=wanted[0].every_s, count=port_budget.fit_count(wanted[0], timing))
    plan = mesh_runs.resolve_probes(context, wanted, view)
    return run_with_progress(context.observe, plan, timing, partial(mesh_runs.run_probes, context, plan))


def run_with_progress(
    observe: Observer, plan: agent_runs.ProbePlan, timing: Pace, run: Callable[..., ProbeReport]
) -> ProbeReport:
    """Call ``run`` with the length of the run and ``on_windows``, and report the progress of a plan's probes."""
    series = sum(len(probes) for probes in plan.probes.values())
    each = timing.count if timing.count is not None else int((timing.for_s or 0) / timing.interval_s)
    refusals = {each_series for each_series, texts in agent_runs.get_expectations(plan).items() if REFUSED in texts}
    began = time.monotonic()
    progress = ProgressCounter(observe, max(1, series * each), refusals)
    observe(Started(TASK, expected_s=each * timing.interval_s))
    length = agent_runs.RunLength(timing.count, timing.for_s, may_repeat=timing.may_repeat)
    is_repeated = timing.may_repeat and each > 1
    outcome = run(length, on_windows=add_warnings(observe, progress) if is_repeated else progress)
    observe(Finished(TASK, time.monotonic() - began, text=progress.text))
    notes = (
        run_warnings.describe_found_risks(outcome.summaries.values(), may_repeat=timing.may_repeat) if each > 1 else ()
    )
    failed = [key for key, summary in outcome.summaries.items() if summary.is_down]
    unused = run_warnings.describe_unused_proxy(plan.probes.get(LOCAL, ()), failed)
    return replace(outcome, notes=(*outcome.notes, *notes, *unused))


def add_warnings(observe: Observer, on_windows: agent_runs.OnWindows) -> agent_runs.OnWindows:
    """Return a callback that also warns, once and during the run, of each target that counts connections."""
    shown: set[str] = set()

    def receive(windows: Sequence[Summary]) -> None:
        for text in run_warnings.describe_found_risks(windows):
            if text not in shown:
                shown.add(text)
                observe(Note(text))
        on_windows(windows)

    return receive


def run_matrix(context: Context, spec: ProbeSpec, timing: Pace) -> ProbeReport:
    """Check the intentions, then probe all layers."""
    if spec.kind != LAYER_PROBES:
        hint = "probe services and addresses with meshkit probe run"
        raise UsageError("probe matrix supports only datacenters", hint=hint)
    view = discover_mesh(context)
    return merge_reports(check_intentions(context, spec, view), run_probes(context, (spec,), timing, view))


def watch(context: Context, spec: ProbeSpec, show: agent_runs.OnWindows) -> None:
    """Probe until Ctrl-C, without progress events, which would disturb a live view."""
    quiet = replace(context, observe=ignore)
    if isinstance(spec, exposure_probes.CallerSpec):
        with exposure_probes.start_agents(quiet, spec) as prepared:
            lost = prepared.run(agent_runs.RunLength(), on_windows=show).missing
        reasons = "; ".join(f"{name}: {why}" for name, why in lost.items())
        raise UnreachableError(f"the probes have ended: {reasons}", hint="run the command again")
    mesh_runs.run_probes(quiet, mesh_runs.resolve_probes(quiet, (spec,)), agent_runs.RunLength(), on_windows=show)


def check_intentions(context: Context, spec: ProbeSpec, view: MeshView) -> ProbeReport:
    """Check that the mesh allows and denies connections between the probed datacenters as the intentions require.

    This is a separate run, because probes of the mesh layer use temporary intentions.
    """
    timing = Pace(INTENTIONS_S, spec.timeout_s, count=INTENTIONS_COUNT)
    found = intention_probes.create_intention_probes(context, view)
    wanted = [
        replace(entry, every_s=timing.interval_s, timeout_s=timing.timeout_s)
        for entry in found.wanted
        if _is_within(entry.sources, spec.sources) and _is_within(entry.destinations, spec.destinations)
    ]
    # An expected refusal is not a broken path, so only the verdicts count.
    outcome = run_probes(context, wanted, timing, view)
    return replace(outcome, target_statuses=(), notes=(*found.notes, *outcome.notes))


def _is_within(names: Sequence[str], selected: Sequence[str]) -> bool:
    """Return whether all names are selected. An empty selection contains every name."""
    return not selected or set(names) <= set(selected)


def merge_reports(first: ProbeReport, second: ProbeReport) -> ProbeReport:
    """Merge the reports of two consecutive runs."""
    return replace(
        second,
        began=first.began,
        windows=(*first.windows, *second.windows),
        verdicts=(*first.verdicts, *second.verdicts),
        target_statuses=(*first.target_statuses, *second.target_statuses),
        unhealthy={**first.unhealthy, **second.unhealthy},
        missing={**first.missing, **second.missing},
        notes=tuple(dict.fromkeys((*first.notes, *second.notes))),
    )


class ProgressCounter:
    """Count finished, failed and refused probes, and report progress. Not thread-safe."""

    def __init__(self, observe: Observer, expected: int, refusals: Collection[Series] = ()) -> None:
        self._observe = observe
        self._expected = expected
        self._refusals = refusals
        self._sent = self._failed = self._refused = 0

    def __call__(self, windows: Sequence[Summary]) -> None:
        """Count the probes in these time windows and report progress."""
        self._sent += sum(window.sent for window in windows)
        for window in windows:
            refused = sum(window.reasons.get(r, 0) for r in REFUSALS) if window.series in self._refusals else 0
            self._failed += window.failed - refused
            self._refused += refused
        self._observe(Progress(TASK, self.text, share=min(1.0, self._sent / self._expected)))

    @property
    def text(self) -> str:
        """Return a text with the numbers of finished, failed and refused probes."""
        refused = f", {self._refused:,} refused as expected" if self._refused else ""
        return f"{self._sent:,} of {self._expected:,} probes finished, {self._failed:,} failed{refused}"


def parse_conditions(texts: Sequence[str]) -> tuple[Condition, ...]:
    """Return the conditions of ``--expect``, or raise UsageError."""
    try:
        return tuple(condition for text in texts for condition in expectations.parse(text))
    except ValueError as error:
        raise UsageError(f"--expect: {error}", hint="use conditions such as --expect 'p99<120ms, loss<0.1%'") from None


def evaluate(report: ProbeReport, conditions: Sequence[Condition]) -> ProbeReport:
    """Return the report with a verdict for each condition and series."""
    verdicts = (v for summary in report.summaries.values() for v in expectations.evaluate(summary, conditions))
    return replace(report, verdicts=(*report.verdicts, *verdicts))


def evaluate_objective(report: ProbeReport, percent: float | None) -> ProbeReport:
    """Return the results of a schedule with an error budget and a verdict for each series, if there is an objective."""
    if percent is None:
        return report
    refused = {verdict.summary.series for verdict in report.verdicts if verdict.condition == REFUSED}
    budgets = []
    verdicts = []
    period = (report.ended - report.period_s, report.ended)
    for series in sorted({*report.summaries, *report.intervals}, key=order):
        summary = report.summaries.get(series) or Summary(series, report.began, 0.0)
        failed = slo.count_probes(summary, REFUSALS if series in refused else (OK,))
        gaps_s = slo.find_unmeasured_s(report.timelines.get(series, ()), report.intervals.get(series, 0.0), *period)
        budget = slo.Budget(
            series=series, percent=percent, counted=slo.count_probes(summary), failed=failed, unmeasured_s=gaps_s
        )
        observed = format_availability(budget) if budget.counted else "no samples"
        budgets.append(budget)
        verdicts.append(
            Verdict(summary, f"availability>={percent:.10g}%", budget.is_met, observed, covers_failures=True)
        )
    if not budgets and not report.missing:
        raise MeshkitError("--slo: found no results in this period", hint="use a longer --since, or create a schedule")
    return replace(report, budgets=tuple(budgets), verdicts=(*report.verdicts, *verdicts))
