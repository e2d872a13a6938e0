"""Probe from every node of clusters with or without a federation, and read the results of such a schedule."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.api import plain_probes, probe_verdicts
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Finished, Note, Started
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.session import AnySession
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.datacenter_values import schedule_values
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.probe_targets.mesh_discovery import discover_mesh
from meshkit.probes.control import port_budget, run_warnings
from meshkit.probes.node_control import collector_reader, node_agents, node_selection
from meshkit.probes.node_control.node_agents import NodeAgents
from meshkit.probes.node_control.node_selection import Nodes
from meshkit.probes.nodes import node_plans, node_report
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.nodes.node_results import Node
from meshkit.probes.plain import plain_agents, plain_routes, plain_settings
from meshkit.probes.plain.plain_agents import Agent
from meshkit.probes.plain.plain_settings import PODS, AgentSettings
from meshkit.probes.pod import agent_responder
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, ProbeSpec
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import RunRequest, create_spec
from meshkit.report.formatting import count, format_duration

MANY_PODS = 100
"""The number of temporary pods above which a run asks for confirmation."""

RESPONDERS = 3
"""The number of a cluster's agents that other clusters probe. All nodes probe the same ones, so they are comparable."""

FindAddresses = Callable[
    [NodeAgents, Nodes, Sequence[plain_routes.Pair]], tuple[Mapping[str, node_selection.Addresses], list[str]]
]
"""A function that returns the addresses of the pairs' destinations by source, and notes about them."""


@dataclass(frozen=True)
class NodeRun(RunRequest):
    """A run from nodes. A source is a cluster, a node, a zone, or one of these two after ``CLUSTER/``."""

    by: str = "node"

    def __post_init__(self) -> None:
        probes_file.check_by(self.by)
        if LOCAL in self.wanted.sources:
            raise UsageError("--by: this machine has no nodes", hint="use a cluster, a node or a zone as the source")
        timing = self.timing
        if (timing.count or (timing.for_s or 0) / timing.interval_s) < node_plans.MIN_PROBES:
            text = f"--by needs at least {node_plans.MIN_PROBES} probes of each kind"
            raise UsageError(text, hint="raise --count or --for, or use a shorter --interval")

    @property
    def clusters(self) -> list[str]:
        """The words of the arguments that can be clusters."""
        return list(dict.fromkeys(word.partition("/")[0] for word in self.wanted.places))


@dataclass(frozen=True)
class _Site:
    """The clusters of a run. Without a ``federation``, destinations need agents too."""

    session: AnySession
    clusters: Sequence[PlainCluster]
    find_addresses: FindAddresses
    errors: Mapping[str, MeshkitError] = field(default_factory=dict)
    federation: str = ""
    image: str = ""
    values: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)

    def find_cluster(self, word: str) -> str:
        """Return the name of the cluster with this name or context, or an empty string."""
        known = {each.context: each.name for each in self.clusters} | {each.name: each.name for each in self.clusters}
        return known.get(word, "")


def probe_plain(caller: Caller, choice: ClusterChoice, run: NodeRun, given: AgentSettings) -> NodeReport:
    """Probe from the nodes of clusters without a federation. Ask before creating load balancers or many pods."""
    found = choice.connect(caller, plain_settings.RUN_NAMESPACE)
    find = partial(_find_routes, caller, found.session, given)
    return _probe(caller, _Site(found.session, found.clusters, find, found.errors, image=given.image), run)


def probe_mesh(caller: Caller, choice: FederationChoice, run: NodeRun) -> NodeReport:
    """Probe from the nodes of a federation. The other datacenters are their mesh gateways."""
    with caller.connect(*choice.find(caller)) as context:
        federation = context.federation

        def find_gateways(*_: object) -> tuple[dict[str, node_selection.Addresses], list[str]]:
            known = discover_mesh(context, catalogs=False).gateways
            addresses = {name: [address] for name, address in known.items()}
            unknown = [dc.name for dc in federation.datacenters if dc.name not in known]
            notes = [f"{name}: not probed, because the address of its mesh gateway is unknown" for name in unknown]
            return {dc.name: addresses for dc in federation.datacenters}, notes

        clusters = [PlainCluster(dc.name, dc.context) for dc in federation.datacenters]
        values = {dc.name: schedule_values(federation, dc, "") for dc in federation.datacenters}
        return _probe(caller, _Site(context, clusters, find_gateways, federation=federation.name, values=values), run)


def read_latest(
    caller: Caller, choice: ClusterChoice | FederationChoice, by: str, expect: Sequence[str] = ()
) -> NodeReport:
    """Return the latest results of the scheduled probes from nodes."""
    probes_file.check_by(by)
    probe_verdicts.parse_conditions(expect)
    if isinstance(choice, ClusterChoice):
        found = choice.connect_to_agents(caller)
        return _read_collectors(found.session, by, expect, errors=found.errors, options=choice.options)
    with caller.connect(*choice.find(caller)) as context:
        return replace(_read_collectors(context, by, expect, errors={}), federation=context.federation.name)


def _read_collectors(
    session: AnySession, by: str, expect: Sequence[str], *, errors: Mapping[str, MeshkitError], options: str = ""
) -> NodeReport:
    """Return the latest results of a schedule. ``errors`` has unreachable clusters, and ``options`` select all."""
    found, failed = session.try_each(partial(collector_reader.read_results, session))
    failed |= errors
    results = [each for each in found.values() if each]
    if not results:
        session.raise_errors(failed, len(found) + len(failed))
        hint = f"create a schedule: meshkit probe schedule --by node {options}".rstrip()
        raise MeshkitError("found no scheduled probes from nodes", hint=hint)
    now = time.time()
    return replace(
        node_report.create_report(results, by, expect),
        missing={name: error.text for name, error in failed.items()},
        notes=(
            *(f"{name}: the schedule has no probes from nodes" for name, each in found.items() if each is None),
            *run_warnings.describe_found_risks(summary for each in results for summary in each.summaries),
        ),
        began=now,
        ended=now,
    )


def _probe(caller: Caller, site: _Site, run: NodeRun) -> NodeReport:
    session = site.session
    listed, errors = session.try_each(partial(node_selection.read_nodes, session))
    errors |= site.errors
    sources = _select_sources(site, run, listed, errors)
    spec = _create_spec(site, run, listed, list(sources))
    for text in run_warnings.describe_expected_risks([spec]):
        caller.observe(Note(text))
    names = [each.name for each in site.clusters]
    pairs = plain_settings.list_pairs([spec], names)
    destinations = () if site.federation else [there for _, there in pairs]
    chosen = {name: _choose_responders(listed.get(name, ())) for name in destinations} | sources
    errors = {name: error for name, error in errors.items() if name in chosen}
    with NodeAgents(session, site.image, site.values) as temporary:
        started, failed = _start(caller, temporary, {name: chosen[name] for name in chosen if name not in errors})
        errors |= failed
        if not sources.keys() & started.keys():
            session.raise_errors(errors, len(chosen))
        running = [name for name in started if any(not node.untested for node in started[name])]
        pairs = [(here, there) for here, there in pairs if here in running and (site.federation or there in running)]
        addresses, notes = site.find_addresses(temporary, started, pairs) if pairs else ({}, [])
        senders = [name for name in sources if name in started]
        crossing_s = port_budget.get_node_interval_s(run.timing)
        templates = {
            name: node_selection.create_templates(spec, name, addresses.get(name, {}), crossing_s=crossing_s)
            for name in senders
        }
        report = _measure(caller, temporary, node_agents.Measurement(session, started, templates, run.timing), run.by)
    if spec.kind == LAYER_PROBES and not site.federation:
        notes += [f"{name}: not probed, because it has no agent" for name in started if name not in running]
    failing = sorted({fault.cluster for fault in report.faults if len(fault.nodes) == fault.tested})
    notes = [*report.notes, *notes, *plain_routes.describe_policies(session, failing)]
    missing = {name: error.text for name, error in errors.items()}
    return replace(report, federation=site.federation, missing=missing, notes=tuple(dict.fromkeys(notes)))


def _select_sources(
    site: _Site, run: NodeRun, listed: Nodes, errors: Mapping[str, MeshkitError]
) -> dict[str, Sequence[Node]]:
    """Return the nodes that send probes, by cluster."""
    selected: dict[str, set[Node]] = {}
    for word in run.wanted.sources or [each.name for each in site.clusters]:
        prefix, _, name = word.rpartition("/")
        if whole := site.find_cluster(word):
            selected.setdefault(whole, set()).update(listed.get(whole, ()))
            continue
        scope = [site.find_cluster(prefix)] if site.find_cluster(prefix) else [each.name for each in site.clusters]
        known = {cluster: listed[cluster] for cluster in scope if cluster in listed}
        name = name if site.find_cluster(prefix) else word
        if not node_selection.find_named(name, known):
            site.session.raise_errors({key: errors[key] for key in scope if key in errors}, len(scope))
        for cluster, nodes in node_selection.require_named(name, known).items():
            selected.setdefault(cluster, set()).update(nodes)
    return {name: node_selection.add_references(nodes, listed.get(name, ())) for name, nodes in selected.items()}


def _create_spec(site: _Site, run: NodeRun, listed: Nodes, sources: Sequence[str]) -> ProbeSpec:
    destinations = []
    for word in run.wanted.destinations:
        if not site.find_cluster(word) and node_selection.find_named(word.rpartition("/")[2], listed):
            hint = "use a cluster or an address. Each node also probes other nodes of its own cluster"
            raise UsageError(f"{word}: a node or a zone can't be the destination", hint=hint)
        destinations.append(word if site.federation else plain_probes.find_name(word, site.clusters))
    wanted = replace(run.wanted, sources=sources, destinations=destinations)
    is_inside = len(sources) == 1 and destinations == list(sources)  # other probes refuse this
    names = [each.name for each in site.clusters]
    spec = create_spec(replace(wanted, destinations=()) if is_inside else wanted, names, run.timing, run.expect)
    return probes_file.require_for_nodes(replace(spec, destinations=tuple(sources)) if is_inside else spec, run.by)


def _choose_responders(nodes: Sequence[Node]) -> list[Node]:
    return node_selection.spread([node for node in nodes if not node.untested], RESPONDERS)


def _start(caller: Caller, temporary: NodeAgents, nodes: Nodes) -> tuple[Nodes, Mapping[str, MeshkitError]]:
    pods = sum(not node.untested for some in nodes.values() for node in some)
    if pods > MANY_PODS:
        caller.confirm(f"start a temporary pod on each of {pods:,} nodes in {', '.join(nodes)}?")
    began = time.monotonic()
    caller.observe(Started(plain_agents.TASK))
    started, errors = temporary.start_all(nodes)
    if started:
        running = sum(not node.untested for some in started.values() for node in some)
        caller.observe(Finished(plain_agents.TASK, time.monotonic() - began, text=count(running, "temporary pod")))
    return started, errors


def _find_routes(  # noqa: PLR0913, PLR0917 - a partial binds the first three
    caller: Caller,
    session: AnySession,
    given: AgentSettings,
    temporary: NodeAgents,
    nodes: Nodes,
    pairs: Sequence[plain_routes.Pair],
) -> tuple[dict[str, node_selection.Addresses], list[str]]:
    """Choose the routes with several agents of each cluster, so that a broken node doesn't decide."""
    responders = {name: found for name, some in nodes.items() if (found := _choose_responders(some))}

    def choose_agents(turn: int) -> dict[str, Agent]:
        return {name: temporary.get_agent(name, some[turn % len(some)]) for name, some in responders.items()}

    turns = max(len(some) for some in responders.values())
    first = choose_agents(0)
    spares = [choose_agents(turn) for turn in range(1, turns)]
    chosen = plain_probes.choose_routes(caller, session, first, pairs, given, spares=spares)
    # Connections to another program would succeed, and hide the broken route.
    plain_routes.require_pods({pair: route for pair, route in chosen.items() if route.is_foreign})
    addresses: dict[str, dict[str, list[tuple[str, int]]]] = {}
    for (here, there), route in chosen.items():
        hosts = [node.address for node in responders[there]] if route.via == PODS else [route.host]
        addresses.setdefault(here, {})[there] = [(host, agent_responder.PORT) for host in hosts]
    return dict(addresses), plain_routes.describe_routes(session, chosen)


def _measure(caller: Caller, temporary: NodeAgents, planned: node_agents.Measurement, by: str) -> NodeReport:
    session = planned.session
    began = time.time()
    caller.observe(Started(node_agents.TASK, expected_s=planned.duration_s))
    results = {each.cluster: each for each in planned.run()}
    clusters = map(session.get_cluster, results)
    after, _ = session.try_each(lambda cluster: temporary.mark_stopped(cluster, results[cluster.name].nodes), clusters)
    current = [replace(each, nodes=after.get(name, each.nodes)) for name, each in results.items()]
    report = node_report.create_report(current, by)
    text = f"{count(sum(row.sent for row in report.rows), 'probe')} from {count(planned.senders, 'node')}"
    caller.observe(Finished(node_agents.TASK, time.time() - began, text=text))
    summaries = (summary for each in current for summary in each.summaries)
    notes = run_warnings.describe_found_risks(summaries, may_repeat=planned.timing.may_repeat)
    interval_s = node_plans.get_shared_interval_s(planned.timing.interval_s, planned.senders)
    if interval_s > planned.timing.interval_s:
        notes.append(f"to limit the load, each node probed shared targets only every {format_duration(interval_s)}")
    return replace(report, began=began, ended=time.time(), notes=tuple(notes))
