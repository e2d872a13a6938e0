"""Find the addresses at which agents reach each other, and create the probes for them.

A route leads to the address of the other agent's pod, or to a load balancer, which outlasts the pod. Clusters often
have the same range for pods. So an address counts as reachable only if the right agent answers there.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import cycle

from meshkit.base.errors import DeadlineError, MeshkitError, UsageError
from meshkit.base.events import Progress
from meshkit.base.kubernetes import MANAGED, kubectl, load_balancer_address
from meshkit.base.model.federation import host_port
from meshkit.base.platforms.platform_catalog import LoadBalancer, detect_load_balancer, get_platform
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_runs
from meshkit.probes.control.agent_names import PROBE_RELEASE
from meshkit.probes.control.agent_runs import ProbePlan
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.evaluation.probe_summary import merge_summaries
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.plain import plain_agents
from meshkit.probes.plain.plain_agents import Agent
from meshkit.probes.plain.plain_settings import INTERNAL, PODS, list_pairs
from meshkit.probes.pod import agent_responder
from meshkit.probes.probe import Probe, ProbeTarget
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, ProbeSpec
from meshkit.probes.sample import Series
from meshkit.probes.transport.host_names import parse_address

TASK = "routes"


@dataclass(frozen=True)
class LoadBalancers:
    """Creates load balancers. ``read_features`` returns a cluster's features, which select its kind of balancer."""

    session: AnySession
    read_features: Callable[[Kube], Collection[str]]
    source_ranges: Sequence[str] = ()
    extra_ports: Sequence[int] = ()

    def find_provider(self, cluster: Cluster, route: str) -> LoadBalancer:
        """Return the cluster's kind of load balancer. Raise UsageError if it has none for this route."""
        features = self.read_features(self.session.kube[cluster.name])
        found = detect_load_balancer(get_platform(cluster.platform), features)
        if found is None or (route == INTERNAL and found.internal is None):
            text = f"meshkit can't create {'internal ' if found else ''}load balancers on this cluster's platform"
            other = "allow public load balancers with --via public, or " if found else ""
            raise UsageError(text, hint=f"{other}use the addresses of the pods: --via pods", scope=cluster.name)
        return found

    def create(self, cluster: Cluster, agent: Agent, route: str) -> str:
        """Create an internal or public load balancer that is deleted with the agent. Return its address."""
        kube = self.session.kube[cluster.name]
        provider = self.find_provider(cluster, route)
        ref = Ref("Service", f"{agent.owner['metadata']['name']}-{route}", cluster.namespace)
        annotations = {**provider.annotations, **((provider.internal or {}) if route == INTERNAL else provider.public)}
        metadata = plain_agents.create_metadata(ref.name, agent.owner, MANAGED) | {"annotations": annotations}
        spec = {"type": "LoadBalancer", "selector": dict(agent.labels), "ports": [{"port": agent_responder.PORT}]}
        if self.extra_ports:
            spec["ports"] = [
                {"name": f"tcp-{port}", "port": port} for port in (agent_responder.PORT, *self.extra_ports)
            ]
        if provider.service_class:
            spec["loadBalancerClass"] = provider.service_class
        # A new schedule must not open a load balancer that an earlier one restricted.
        ranges = self.source_ranges or (kube.get(ref) or {}).get("spec", {}).get("loadBalancerSourceRanges")
        if ranges:
            spec["loadBalancerSourceRanges"] = list(ranges)
        kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})

        def read() -> str:
            return load_balancer_address(kube.get(ref) or {})

        hint = provider.no_address or f"look for the cause: {kubectl(cluster.context, cluster.namespace)} get events"
        self.session.wait(TASK, cluster.name, lambda: "" if read() else "load balancer has no address yet", hint=hint)
        return read()


CHECK = ProbeSpec("check", every_s=0.2)
CHECK_COUNT = 3
NOT_CONNECTED = frozenset({"timeout_connect", "refused", "unreachable", "no_route", "prohibited"})

# Seconds to wait until a new load balancer works. Those of AWS have a host name, and need minutes.
ADDRESS_S = 60.0
HOST_NAME_S = 300.0

OTHER_ROUTES = "repair the route between the pods, or choose load balancers with --via internal or --via public"

Pair = tuple[str, str]


@dataclass(frozen=True)
class Route:
    """An address of another agent. ``is_foreign`` means that a different program accepts connections there."""

    via: str
    host: str
    works: bool = False
    is_foreign: bool = False


Routes = Mapping[Pair, Route]

Spares = Sequence[Mapping[str, Agent]]
"""Agents on other nodes, which check the routes that don't work for the first agents."""


def check_pods(
    session: AnySession, agents: Mapping[str, Agent], pairs: Sequence[Pair], spares: Spares = ()
) -> dict[Pair, Route]:
    """Return the routes to the addresses of the agents' pods."""
    session.observe(Progress(TASK, "checking whether the pods reach each other"))
    routes: dict[Pair, Route] = {}
    for some in (agents, *spares):
        if left := [pair for pair in pairs if pair not in routes or not routes[pair].works]:
            checked = {pair: Route(PODS, some[pair[1]].address) for pair in left}
            routes |= _check(session, some, checked, has_spares=bool(spares))
    return routes


def open_load_balancers(
    balancers: LoadBalancers,
    agents: Mapping[str, Agent],
    pairs: Sequence[Pair],
    via: Mapping[str, str],
    spares: Spares = (),
) -> dict[Pair, Route]:
    """Create a load balancer for each destination in ``via``. Return the routes, also those that never work."""
    session = balancers.session
    hosts = session.each(lambda c: balancers.create(c, agents[c.name], via[c.name]), map(session.get_cluster, via))
    routes = {pair: Route(via[pair[1]], hosts[pair[1]]) for pair in pairs}
    turns = cycle((agents, *spares))

    def pending() -> str:
        left = {pair: route for pair, route in routes.items() if not route.works}
        routes.update(_check(session, next(turns), left, has_spares=bool(spares)))
        waiting = (pair for pair, route in routes.items() if not route.works)
        return next((f"load balancer of {there} not reachable from {here} yet" for here, there in waiting), "")

    has_names = not all(parse_address(host, agent_responder.PORT) for host in hosts.values())
    with suppress(DeadlineError):  # a broken path is a result
        session.wait(TASK, "", pending, timeout_s=min(session.timeout_s, HOST_NAME_S if has_names else ADDRESS_S))
    return routes


def create_plan(wanted: Sequence[ProbeSpec], agents: Mapping[str, Agent], routes: Routes) -> ProbePlan:
    """Return the probes of these agents. The series have the same labels as in a federation."""
    probes: dict[str, list[Probe]] = {}
    entries = {}
    for spec in wanted:
        for series, target in _list_targets(spec, list(agents), routes):
            probe = spec.create_probe(series, target)
            probes.setdefault(series.source, []).append(probe)
            entries[probe.id] = spec.name
    pods = {name: agent.pod for name, agent in agents.items()}
    return ProbePlan({source: tuple(found) for source, found in probes.items()}, entries=entries, pods=pods)


def describe_routes(session: AnySession, routes: Routes) -> list[str]:
    """Return notes about the addresses that the probes use, and about possible causes if they don't work."""
    notes = []
    for via in sorted({route.via for route in routes.values()}):
        used = [f"{here} to {there}" for (here, there), route in routes.items() if route.via == via]
        which = "all paths" if len(used) == len(routes) else ", ".join(used)
        notes.append(f"probed through {'pod addresses' if via == PODS else f'{via} load balancers'}: {which}")
    for (here, there), route in routes.items():
        if route.is_foreign:
            notes.append(f"{here} reaches another program at {route.host}, not {there}: the pod ranges may overlap")
    failing = {name for pair, route in routes.items() if not route.works for name in pair}
    notes += describe_policies(session, sorted(failing))
    if broken := [" to ".join(pair) for pair, route in routes.items() if route.via == PODS and not route.works]:
        notes += [f"pod addresses are unreachable from {', '.join(broken)}", OTHER_ROUTES]
    return notes


def require_pods(routes: Routes) -> None:
    """Raise MeshkitError if one of these routes leads to a pod's address, and doesn't reach the agent."""
    for (here, there), route in routes.items():
        if route.via == PODS and not route.works:
            why = ": another program answers, so the pod ranges may overlap" if route.is_foreign else ""
            raise MeshkitError(f"can't reach the pod of {there} at {route.host}{why}", OTHER_ROUTES, scope=here)


def describe_policies(session: AnySession, names: Sequence[str]) -> list[str]:
    """Return a note for each of these clusters with NetworkPolicies for all pods of the agent's namespace."""
    found, _ = session.try_each(
        lambda cluster: session.kube[cluster.name].list("NetworkPolicy", cluster.namespace),
        map(session.get_cluster, names),
    )
    notes = []
    for name, policies in found.items():
        general = [each["metadata"]["name"] for each in policies if not each["spec"].get("podSelector")]
        if general:
            notes.append(
                f"{name}: these NetworkPolicies apply to the probe agent, and may block it: {', '.join(general)}"
            )
    return notes


def _list_targets(spec: ProbeSpec, names: Sequence[str], routes: Routes) -> list[tuple[Series, ProbeTarget]]:
    if spec.kind == LAYER_PROBES:
        return [(_get_series(pair), _create_target(pair, routes[pair])) for pair in list_pairs([spec], names)]
    target = spec.create_target()
    return [(spec.get_series(source), target) for source in spec.sources or names if source in (*names, LOCAL)]


def _get_series(pair: Pair) -> Series:
    source, destination = pair
    return Series(source, destination, service=f"{PROBE_RELEASE}-{destination}", probe=NETWORK)


def _create_target(pair: Pair, route: Route) -> ProbeTarget:
    return _create_name_request(pair, route) if route.is_foreign else TcpTarget(route.host, agent_responder.PORT)


def _create_name_request(pair: Pair, route: Route) -> ProbeTarget:
    url = f"http://{host_port(route.host, agent_responder.PORT)}/name"
    return HttpTarget(url=url, contains=f'"meshkit-probe": "{pair[1]}"')


def _check(
    session: AnySession, agents: Mapping[str, Agent], routes: Routes, *, has_spares: bool = False
) -> dict[Pair, Route]:
    """Return the routes with the result of a few requests. Raise MeshkitError if the only agent can't send them."""
    probes: dict[str, tuple[Probe, ...]] = {}
    for pair, route in routes.items():
        probe = CHECK.create_probe(_get_series(pair), _create_name_request(pair, route))
        probes[pair[0]] = (*probes.get(pair[0], ()), probe)
    plan = ProbePlan(probes, pods={name: agent.pod for name, agent in agents.items()})
    length = agent_runs.RunLength(CHECK_COUNT, grace_s=None if has_spares else session.timeout_s)
    windows, missing = agent_runs.collect_windows(session, plan, length)
    errors = {name: MeshkitError(f"can't run the probe agent: {why}", scope=name) for name, why in missing.items()}
    session.raise_errors({} if has_spares else errors, len(probes))
    checked = dict(routes)
    for series, summary in merge_summaries(windows).items():
        pair = series.source, series.destination
        is_foreign = summary.is_down and routes[pair].via == PODS and NOT_CONNECTED.isdisjoint(summary.reasons)
        checked[pair] = replace(routes[pair], works=summary.failed < summary.sent, is_foreign=is_foreign)
    return checked
