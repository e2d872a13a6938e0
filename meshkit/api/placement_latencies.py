"""Measure the network's round trips for the placement of releases."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.api import probe_runs
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.clusters.cluster import PlainCluster
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.plain.plain_settings import PODS, AgentSettings
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_pace


def measure(
    caller: Caller, federation: str, sources: Sequence[PlainCluster], destination: str, via: str
) -> dict[str, float]:
    """Return the median round trips to the cluster of a context, by source. Leave out sources without an answer."""
    times = {destination: 0.0}
    if others := [each.context for each in sources if each.context != destination]:
        contexts, report = _probe(caller, federation, others, destination, via)
        times |= {
            contexts[series.source]: each.median_s
            for series, each in report.summaries.items()
            if each.median_s is not None
        }
    return {each.name: times[each.context] for each in sources if each.context in times}


def _probe(
    caller: Caller, federation: str, sources: Sequence[str], destination: str, via: str
) -> tuple[Mapping[str, str], ProbeReport]:
    """Return the contexts by their names in the report, and the report. Use a federation's mesh probes if possible."""
    pace = parse_pace(count=10, interval="100ms")
    choice = FederationChoice(federation or federation_lookup.find_common([*sources, destination], ""))
    if not choice.name:
        named = {f"cluster-{number}": context for number, context in enumerate((destination, *sources))}
        caller.confirm(f"measure the latency with temporary pods in {', '.join(named.values())}?")
        clusters = ClusterChoice(list(map("=".join, named.items())))
        destination_name, *source_names = named
        request = ProbeRequest(sources=source_names, destinations=[destination_name])
        report = probe_runs.probe(caller, clusters, RunRequest(request, pace), AgentSettings(via))
        if via == PODS and all(each.is_down for each in report.summaries.values()):
            hint = "repair the route, or measure through load balancers: set placement.near.via to internal or public"
            raise MeshkitError(f"placement.near: no cluster reaches the pod addresses of {destination}", hint)
        return named, report
    contexts = choice.find(caller)[0].contexts
    names = {context: name for name, context in contexts.items()}
    if outside := sorted({*sources, destination} - names.keys()):
        raise UsageError(f"federation {choice.name} doesn't contain {', '.join(outside)}", "select only its clusters")
    wanted = ProbeRequest([names[each] for each in sources], [names[destination]], layers=[NETWORK])
    return contexts, probe_runs.probe(caller, choice, RunRequest(wanted, pace))
