"""Start temporary agents in clusters that have no federation, and choose the routes between them."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import UsageError
from meshkit.base.events import Finished, Started
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.context_names import find_context
from meshkit.clusters.session import AnySession
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.probes.control import regions
from meshkit.probes.control.agent_runs import PreparedRun
from meshkit.probes.control.probe_credentials import Credentials
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.plain import plain_agents, plain_routes, plain_settings
from meshkit.probes.plain.plain_agents import TemporaryAgents
from meshkit.probes.plain.plain_settings import AUTO, PODS, AgentSettings
from meshkit.probes.pod import agent_responder
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, ProbeSpec
from meshkit.probes.specs.probe_request import RunRequest, create_spec, parse_address
from meshkit.report.formatting import count


@contextmanager
def start_agents(caller: Caller, choice: ClusterChoice, run: RunRequest, given: AgentSettings) -> Iterator[PreparedRun]:
    """Start the agents, and delete them afterwards. Skip clusters that fail, unless no probe would be left."""
    found = choice.connect(caller, plain_settings.RUN_NAMESPACE)
    spec = _create_spec(run, found.clusters)
    session = found.session
    involved = plain_settings.list_involved([spec], [each.name for each in found.clusters])
    credentials = Credentials()
    sources = [each.name for each in session.clusters if spec.is_for(each.name)]
    call_each(lambda source: credentials.check(session, source, spec.find_references()), sources)
    with TemporaryAgents(session, given.image, net_raw=spec.kind == "path") as temporary:
        began = time.monotonic()
        caller.observe(Started(plain_agents.TASK))
        started, errors = session.try_each(temporary.start, [c for c in session.clusters if c.name in involved])
        errors |= {name: error for name, error in found.errors.items() if name in involved}
        pairs = plain_settings.list_pairs([spec], list(started))
        if not (pairs if spec.kind == LAYER_PROBES else started):
            session.raise_errors(errors, len(involved))
        text = f"{count(len(started), 'temporary pod')} in namespace {found.clusters[0].namespace}"
        caller.observe(Finished(plain_agents.TASK, time.monotonic() - began, text=text))
        chosen = choose_routes(caller, session, started, pairs, given) if pairs else {}
        plan = replace(
            plain_routes.create_plan([spec], started, chosen),
            credentials=credentials,
            notes=tuple(plain_routes.describe_routes(session, chosen)),
            floors=regions.get_min_rtts({each.name: each.tags["region"] for each in session.clusters}),
        )
        yield PreparedRun(session, plan, {name: error.text for name, error in errors.items()})


def choose_routes(  # noqa: PLR0913 - only probes from nodes have spares
    caller: Caller,
    session: AnySession,
    started: Mapping[str, plain_agents.Agent],
    pairs: Sequence[plain_routes.Pair],
    given: AgentSettings,
    *,
    spares: plain_routes.Spares = (),
) -> plain_routes.Routes:
    """Return routes to pods, even broken ones, unless the user has chosen load balancers.

    A fallback to a load balancer would go around a broken VPN, and report a working network.
    """
    if given.via in (AUTO, PODS):
        return plain_routes.check_pods(session, started, pairs, spares)
    kind = given.via
    via = dict.fromkeys(sorted(destination for _, destination in pairs), kind)
    balancers = plain_routes.LoadBalancers(session, read_features, given.source_ranges, given.extra_ports)
    session.each(lambda cluster: balancers.find_provider(cluster, kind), map(session.get_cluster, via))
    ports = " and ".join(f"port {port}" for port in (agent_responder.PORT, *given.extra_ports))
    caller.say(f"this run needs {kind} load balancers with {ports}, for which clouds charge")
    caller.confirm(f"create temporary {kind} load balancers in {', '.join(via)}?")
    began = time.monotonic()
    caller.observe(Started(plain_routes.TASK))
    opened = plain_routes.open_load_balancers(balancers, started, pairs, via, spares)
    caller.observe(Finished(plain_routes.TASK, time.monotonic() - began, text=count(len(via), "load balancer")))
    return opened


def _create_spec(run: RunRequest, clusters: Sequence[PlainCluster]) -> ProbeSpec:
    wanted = run.wanted
    names = [each.name for each in clusters]
    if LOCAL in names:
        context = shlex.quote(clusters[names.index(LOCAL)].context)
        raise UsageError(f"the name {LOCAL} means this machine", hint=f"rename the cluster: --context NAME={context}")
    sources = [find_name(word, clusters) for word in wanted.sources]
    destinations = [find_name(word, clusters) for word in wanted.destinations]
    is_between_clusters = not wanted.mechanism and set(destinations) <= set(names)
    layers = wanted.layers or ((NETWORK,) if is_between_clusters else ())
    wanted = replace(wanted, sources=sources, destinations=destinations, layers=layers)
    return plain_settings.adapt_spec(create_spec(wanted, names, run.timing, run.expect), names)


def find_name(word: str, clusters: Sequence[PlainCluster]) -> str:
    """Return the name of the cluster that an argument refers to. Return an address or ``local`` unchanged."""
    known = {each.context: each.name for each in clusters} | {each.name: each.name for each in clusters}
    if word not in known and (word == LOCAL or parse_address(word)):
        return word
    if name := known.get(word) or known.get(find_context(word)):
        return name
    if word.partition("/")[0] in known:
        hint = f"{plain_settings.SERVICE_HINT}. For a node or a zone, add --by node"
        raise UsageError(f"{word}: probes of a service by its name need a federation", hint=hint)
    hint = f"use one of {', '.join(each.name for each in clusters)}, or add: --context {shlex.quote(word)}"
    raise UsageError(f"{word}: not one of the selected clusters", hint=hint)
