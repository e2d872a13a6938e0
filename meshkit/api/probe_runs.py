"""Start probes, for the commands and for the Python API.

Each operation takes three steps. ``_choose_clusters`` decides between a federation and plain clusters. ``prepare`` then
finds or starts the agents, and gives them their probes:

    in a federation           the mesh probes, with temporary intentions    mesh_runs
    to an exposure            a pod in a namespace that may call it         exposure_probes
    without a federation      temporary pods, and routes between them       plain_probes
    from this machine         a child process, and no cluster at all

All of these yield the same ``PreparedRun``, which sends the probes and creates the report. Probes from every node share
only the first step, because their agents run on their own, and their report has faults instead of series.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from meshkit.api import exposure_probes, node_probes, plain_probes
from meshkit.api.plain_clusters import AnyChoice, ClusterChoice
from meshkit.base.errors import UsageError
from meshkit.base.events import Finished, Note, Observer, Progress, Started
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
from meshkit.probes.control.agent_runs import PreparedRun
from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.plain.plain_settings import AgentSettings
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, ProbeSpec
from meshkit.probes.reasons import REFUSALS
from meshkit.probes.sample import Series
from meshkit.probes.specs.probe_request import Pace, ProbeRequest, RunRequest, create_spec

TASK = "probe"
INTENTIONS_S = 0.5
INTENTIONS_COUNT = 3
DEFAULT_AGENTS = AgentSettings()

Clusters = AnyChoice | ClusterChoice | FederationChoice


def probe(caller: Caller, clusters: Clusters, run: RunRequest, agents: AgentSettings = DEFAULT_AGENTS) -> ProbeReport:
    """Send probes once, and return the report. Ask before creating load balancers."""
    with prepare(caller, clusters, run, agents) as (prepared, timing):
        return run_with_progress(caller.observe, prepared, timing)


def probe_matrix(
    caller: Caller, clusters: Clusters, run: RunRequest, agents: AgentSettings = DEFAULT_AGENTS
) -> ProbeReport:
    """Probe between clusters. In a federation, first check that the mesh enforces the intentions."""
    choice = _choose_clusters(clusters, run.wanted, agents)
    if isinstance(choice, ClusterChoice):
        return probe(caller, choice, run, agents)
    with caller.connect(*_find_federation(caller, choice, run.wanted)) as context:
        spec = _create_mesh_spec(context, run)
        if spec.kind != LAYER_PROBES:
            hint = "probe services and addresses with meshkit probe run"
            raise UsageError("probe matrix supports only datacenters", hint=hint)
        view = discover_mesh(context)
        intentions = _check_intentions(context, spec, view)
        layers = run_with_progress(caller.observe, _resolve(context, (spec,), view), _fit_pace(spec, run.timing))
        return _merge_reports(intentions, layers)


def probe_nodes(
    caller: Caller, clusters: Clusters, run: RunRequest, by: str, agents: AgentSettings = DEFAULT_AGENTS
) -> NodeReport:
    """Probe from every node. Ask before creating load balancers or many pods."""
    from_nodes = node_probes.NodeRun(run.wanted, run.timing, run.expect, by=by)
    choice = _choose_clusters(clusters, run.wanted, agents, named=from_nodes.clusters)
    if isinstance(choice, ClusterChoice):
        return node_probes.probe_plain(caller, choice, from_nodes, agents)
    return node_probes.probe_mesh(caller, choice, from_nodes)


@contextmanager
def prepare(
    caller: Caller, clusters: Clusters, run: RunRequest, agents: AgentSettings = DEFAULT_AGENTS
) -> Iterator[tuple[PreparedRun, Pace]]:
    """Yield agents that are ready to probe, and the pace for them. Delete temporary agents afterwards."""
    choice = _choose_clusters(clusters, run.wanted, agents)
    if isinstance(choice, ClusterChoice):
        with plain_probes.start_agents(caller, choice, run, agents) as prepared:
            yield prepared, run.timing
        return
    with caller.connect(*_find_federation(caller, choice, run.wanted)) as context:
        spec = _create_mesh_spec(context, run)
        if isinstance(spec, exposure_probes.CallerSpec):
            with exposure_probes.start_agents(context, spec) as prepared:
                yield prepared, run.timing
        else:
            yield _resolve(context, (spec,)), _fit_pace(spec, run.timing)


def _choose_clusters(
    clusters: Clusters, wanted: ProbeRequest, agents: AgentSettings, *, named: Sequence[str] | None = None
) -> ClusterChoice | FederationChoice:
    """Return the clusters of a run. ``named`` are those in its arguments, by default all except for addresses."""
    if not isinstance(clusters, AnyChoice):
        return clusters
    needs_clusters = not wanted.is_local or bool(clusters.contexts or clusters.tags)
    if needs_clusters and (plain := clusters.find_plain(wanted.places if named is None else named)):
        return plain
    if not clusters.no_mesh:
        agents.require_defaults()
    return clusters.federation


def _find_federation(caller: Caller, choice: FederationChoice, wanted: ProbeRequest) -> tuple[Federation, State]:
    """Return the federation of a run. For probes from this machine to an address, it has no datacenters."""
    if not wanted.is_local or choice.name or choice.contexts:
        return choice.find(caller)
    known = state_directory.known()
    name = known[0] if len(known) == 1 else LOCAL
    return Federation(name, ()), State(name)


def _create_mesh_spec(context: Context, run: RunRequest) -> ProbeSpec:
    """Check a request against a federation, and return its probes."""
    if to_exposure := exposure_probes.find_spec(context, run.wanted, run.timing, run.expect):
        return to_exposure
    spec = create_spec(run.wanted, [dc.name for dc in context.federation.datacenters], run.timing, run.expect)
    exposure_probes.warn_of_policies(context, (spec,))
    return _fit_to_nat(context, spec, run.timing)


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


def _fit_pace(spec: ProbeSpec, timing: Pace) -> Pace:
    """Return the pace with the interval that fits the NAT, and with the default count shared between the layers."""
    return replace(timing, interval_s=spec.every_s, count=port_budget.fit_count(spec, timing))


def _resolve(context: Context, wanted: Sequence[ProbeSpec], view: MeshView | None = None) -> PreparedRun:
    """Return a run in the mesh probes. Without a ``view`` of the mesh, discover the mesh first."""
    return mesh_runs.prepare_run(context, mesh_runs.resolve_probes(context, wanted, view))


def _check_intentions(context: Context, spec: ProbeSpec, view: MeshView) -> ProbeReport:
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
    outcome = run_with_progress(context.observe, _resolve(context, wanted, view), timing)
    return replace(outcome, target_statuses=(), notes=(*found.notes, *outcome.notes))


def _is_within(names: Sequence[str], selected: Sequence[str]) -> bool:
    """Return whether all names are selected. An empty selection contains every name."""
    return not selected or set(names) <= set(selected)


def _merge_reports(first: ProbeReport, second: ProbeReport) -> ProbeReport:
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


def run_with_progress(observe: Observer, prepared: PreparedRun, timing: Pace) -> ProbeReport:
    """Send the probes of a run, and report their progress."""
    plan = prepared.plan
    series = sum(len(probes) for probes in plan.probes.values())
    each = timing.count if timing.count is not None else int((timing.for_s or 0) / timing.interval_s)
    refusals = {each_series for each_series, texts in agent_runs.get_expectations(plan).items() if REFUSED in texts}
    began = time.monotonic()
    progress = ProgressCounter(observe, max(1, series * each), refusals)
    observe(Started(TASK, expected_s=each * timing.interval_s))
    length = agent_runs.RunLength(timing.count, timing.for_s, may_repeat=timing.may_repeat)
    is_repeated = timing.may_repeat and each > 1
    outcome = prepared.run(length, on_windows=_add_warnings(observe, progress) if is_repeated else progress)
    observe(Finished(TASK, time.monotonic() - began, text=progress.text))
    notes = (
        run_warnings.describe_found_risks(outcome.summaries.values(), may_repeat=timing.may_repeat) if each > 1 else ()
    )
    failed = [key for key, summary in outcome.summaries.items() if summary.is_down]
    unused = run_warnings.describe_unused_proxy(plan.probes.get(LOCAL, ()), failed)
    return replace(outcome, notes=(*outcome.notes, *notes, *unused))


def _add_warnings(observe: Observer, on_windows: agent_runs.OnWindows) -> agent_runs.OnWindows:
    """Return a callback that also warns, once and during the run, of each target that counts connections."""
    shown: set[str] = set()

    def receive(windows: Sequence[Summary]) -> None:
        for text in run_warnings.describe_found_risks(windows):
            if text not in shown:
                shown.add(text)
                observe(Note(text))
        on_windows(windows)

    return receive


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
