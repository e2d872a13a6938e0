"""Measure the bandwidth between two clusters, through the mesh or between temporary pods."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshkit.api import plain_probes
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import UsageError
from meshkit.base.events import Finished, Started
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import find_datacenter
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.probe_targets import bandwidth_paths
from meshkit.probes.bandwidth import bandwidth_settings, transfers
from meshkit.probes.bandwidth.bandwidth_report import BandwidthReport, Direction
from meshkit.probes.bandwidth.bandwidth_settings import Settings
from meshkit.probes.bandwidth.pod import transfer_sockets
from meshkit.probes.bandwidth.transfers import Container, Path
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.plain import plain_agents, plain_routes
from meshkit.probes.plain.plain_agents import TemporaryAgents
from meshkit.probes.plain.plain_settings import RUN_NAMESPACE, AgentSettings
from meshkit.report.bandwidth_output import describe_plan
from meshkit.services.expose import prices


@dataclass(frozen=True)
class BandwidthRun:
    """The arguments of a run. ``prices`` are ``CLUSTER=PRICE`` texts."""

    settings: Settings
    prices: Sequence[str] = ()
    price_file: str = ""
    dry_run: bool = False


def measure_mesh(caller: Caller, choice: FederationChoice, run: BandwidthRun) -> BandwidthReport:
    """Show the bytes and their price, ask for confirmation, and measure between the mesh probes."""
    with caller.connect(*choice.find(caller)) as context:
        pairs = [(find_datacenter(context, a), find_datacenter(context, b)) for a, b in run.settings.directions]
        plan = _create_plan(context.federation, run)
        paths = [bandwidth_paths.find_path(context, pair) for pair in pairs]
        undecided = bandwidth_paths.find_undecided(context, pairs)
        if not _ask(caller, plan):
            return plan
        notes: list[str] = []
        with bandwidth_paths.allow(context, undecided, len(pairs) * transfers.get_lifetime_s(run.settings), notes):
            report = _measure(caller, plan, paths, run.settings)
    return replace(report, notes=(*report.notes, *notes))


def measure_plain(caller: Caller, choice: ClusterChoice, given: AgentSettings, run: BandwidthRun) -> BandwidthReport:
    """Show the bytes and their price, ask for confirmation, and measure between temporary pods."""
    found = choice.connect(caller, RUN_NAMESPACE)
    names = {word: _find_name(word, found.clusters) for word in run.settings.directions[0]}
    if len(set(names.values())) == 1:
        raise UsageError(f"{' and '.join(names)} are the same cluster", hint="name a source and another destination")
    session = found.session
    session.raise_errors({name: error for name, error in found.errors.items() if name in names.values()}, len(names))
    pairs = tuple((names[source], names[destination]) for source, destination in run.settings.directions)
    run = replace(run, settings=replace(run.settings, directions=pairs))
    plan = _create_plan(Federation("", tuple(map(_as_datacenter, found.clusters))), run)
    if not _ask(caller, plan):
        return plan
    with TemporaryAgents(session, given.image, net_raw=False) as temporary:
        began = time.monotonic()
        caller.observe(Started(plain_agents.TASK))
        started = session.each(temporary.start, map(session.get_cluster, names.values()))
        text = f"2 temporary pods in namespace {found.clusters[0].namespace}"
        caller.observe(Finished(plain_agents.TASK, time.monotonic() - began, text=text))
        chosen = plain_probes.choose_routes(
            caller, session, started, pairs, replace(given, extra_ports=(transfer_sockets.PORT,))
        )
        plain_routes.require_pods(chosen)
        ends = {name: _locate(session, name, agent.pod) for name, agent in started.items()}
        paths = [
            Path(
                source=a,
                destination=b,
                route=chosen[a, b].via,
                sender=ends[a],
                receiver=ends[b],
                host=chosen[a, b].host,
            )
            for a, b in pairs
        ]
        notes = plain_routes.describe_routes(session, chosen)
        report = _measure(caller, plan, paths, run.settings)
    return replace(report, notes=(*notes, *report.notes))


def _find_name(word: str, clusters: Sequence[PlainCluster]) -> str:
    name = plain_probes.find_name(word, clusters)
    known = [each.name for each in clusters]
    if name not in known:
        raise UsageError(f"{word}: bandwidth needs a cluster at each end", hint=f"use one of {', '.join(known)}")
    return name


def _as_datacenter(cluster: PlainCluster) -> Datacenter:
    """Return a datacenter whose platform selects the list prices of the cluster's cloud."""
    cloud = cluster.tags.get("cloud", "")
    return Datacenter(cluster.name, cluster.context, platform=cloud if cloud in prices.CLOUDS else cluster.platform)


def _locate(session: AnySession, name: str, pod: str) -> Container:
    return Container(session.kube[name], session.get_cluster(name).namespace, pod, AGENT_CONTAINER)


def _create_plan(federation: Federation, run: BandwidthRun) -> BandwidthReport:
    settings = run.settings
    known = prices.load(federation, run.price_file, run.prices)
    each_bytes = settings.test_bytes * len(settings.connections)
    return BandwidthReport(
        federation=federation.name,
        directions=tuple(Direction(*pair, each_bytes, known.find(*pair)) for pair in settings.directions),
        connections=settings.connections,
        test_s=settings.test_s,
        prices=known.origin,
        is_dry_run=run.dry_run,
    )


def _ask(caller: Caller, plan: BandwidthReport) -> bool:
    """Show the plan. Return False for a dry run, and True after the confirmation."""
    caller.say(describe_plan(plan))
    if not plan.is_dry_run:
        first = plan.directions[0]
        caller.confirm(f"fill the path between {first.source} and {first.destination}, which can slow other traffic?")
    return not plan.is_dry_run


def _measure(caller: Caller, plan: BandwidthReport, paths: Sequence[Path], settings: Settings) -> BandwidthReport:
    """Measure one direction after the other. Raise the first error if no test finishes."""
    outcomes = [transfers.run_tests(path, settings, caller.observe) for path in paths]
    measurements = tuple(test for outcome in outcomes for test in outcome.measurements)
    directions = []
    for direction, path, outcome in zip(plan.directions, paths, outcomes, strict=True):
        error = outcome.error
        if error and not measurements:
            raise error
        routed = replace(direction, route=path.route)
        directions.append(replace(routed, error=error.message, hint=error.hint) if error else routed)
    return replace(
        plan,
        directions=tuple(directions),
        measurements=measurements,
        verdicts=bandwidth_settings.evaluate_conditions(
            settings.conditions, measurements, most=max(settings.connections)
        ),
        notes=tuple(dict.fromkeys(note for outcome in outcomes for note in outcome.notes)),
    )
