"""Decide from the kubeconfig and the clusters which path the arguments of a trace name."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace

from meshkit.api.traces import short_names
from meshkit.api.traces.paths import ExposurePath, PlainPath, TracePath
from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.federation import DEFAULT_NAMESPACE, Federation
from meshkit.base.process import invocation
from meshkit.clusters import clients
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.diagnosis.trace.arguments.readings import Arguments
from meshkit.diagnosis.trace.plain.arguments import ObjectName, TraceOptions
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice, IncompleteSearchError
from meshkit.mesh.federation.state_directory import State


@contextmanager
def resolve(
    caller: Caller, arguments: Arguments, choice: FederationChoice, options: TraceOptions
) -> Iterator[TracePath]:
    """Yield a path through a federation if the arguments name its services or exposures, and else a plain path."""
    arguments = arguments.place_export()
    if arguments.has_address or short_names.is_short(arguments, choice):
        yield resolve_plain(arguments, choice.contexts, choice.namespace)
        return
    if not arguments.has_workload:
        arguments.check_federated()
    if not (found := _find_federation(caller, choice, arguments)):
        yield resolve_plain(arguments, choice.contexts)
        return

    from meshkit.api.traces import federated
    from meshkit.services.observer import team_visibility

    federation, state = found
    if arguments.has_workload and not federated.is_carried(caller, federation, state, arguments):
        invocation.get().federation = ""
        yield resolve_plain(_replace_datacenters(federation, arguments), choice.contexts)
        return
    if options != TraceOptions(options.path, headers=options.headers):
        hint = "remove the other options, or trace from CONTEXT/NAMESPACE/WORKLOAD to a URL"
        raise UsageError("traces through a federation support only --path, --header and --by-name", hint)
    with denials.explain(), caller.connect(federation, state) as context:
        path = federated.resolve(context, arguments)
        if isinstance(path, ExposurePath):
            team_visibility.select_visible(context, [path.ports[0].exposure])  # refuses another team's Service
        yield path


def resolve_plain(arguments: Arguments, contexts: Sequence[str], namespace: str = "") -> PlainPath:
    """Return a path that needs no federation. A short source is in the first of ``contexts``."""
    start, end = short_names.expand(arguments, contexts, namespace)
    title = f"{start} to {end}"
    servers = {entry.name: entry.server for entry in read_contexts(strict=True)}
    clusters: dict[str, PlainCluster] = {}

    def add(word: str, namespace: str) -> str:
        """Return the context for an argument. Contexts with the same API server are one cluster."""
        context = short_names.require_context(word)
        return clusters.setdefault(servers[context] or context, PlainCluster(context, context, namespace)).context

    start = replace(start, cluster=add(start.cluster, start.namespace))
    if isinstance(end, ObjectName):
        end = replace(end, cluster=add(end.cluster, end.namespace))
    for word in contexts:
        add(word, start.namespace)
    return PlainPath(title, source=start, destination=end, clusters=list(clusters.values()))


def _require_federation(caller: Caller, choice: FederationChoice) -> tuple[Federation, State]:
    try:
        return choice.find_for_reading(caller, partial=True)
    except (UsageError, IncompleteSearchError) as error:
        is_missing = isinstance(error, IncompleteSearchError) or error.code == "state_unavailable"
        if is_missing and not choice.name:
            error.add_note("without a federation, name the source as CONTEXT/NAMESPACE/WORKLOAD or as deploy/NAME")
        raise


def _find_federation(caller: Caller, choice: FederationChoice, arguments: Arguments) -> tuple[Federation, State] | None:
    """Return the federation of the source's cluster. Leave other clusters alone if that cluster has none."""
    if not arguments.has_kubernetes_form:
        return _require_federation(caller, choice)
    cluster = arguments.source.prefix
    if choice.name or short_names.is_datacenter(cluster):
        try:
            return choice.find_for_reading(caller, partial=True)
        except MeshkitError as error:
            # A trace from a workload needs no rights to the federation. --context may name a cluster outside it.
            can_be_plain = arguments.has_workload if denials.is_denial(error) else bool(choice.contexts)
            if choice.name or not can_be_plain:
                raise
            return None
    contexts = []
    with suppress(UsageError):  # a datacenter can have another name than its context
        contexts.append(short_names.require_context(cluster))
    try:
        if not contexts or federation_lookup.find_common(contexts, choice.namespace):
            return choice.find_for_reading(caller, partial=True)
    except MeshkitError as error:
        if not arguments.has_workload and denials.is_denial(error):
            raise
    if not arguments.has_workload:
        _require_search(cluster, contexts, choice)
    return None


def _require_search(cluster: str, contexts: Sequence[str], choice: FederationChoice) -> None:
    """Raise the missing permission that hides whether the source means ``DATACENTER/NAMESPACE``."""
    if contexts or short_names.is_cluster(cluster):
        searched = contexts or [entry.name for entry in read_contexts()]
        _, errors = federation_lookup.read_markers(
            clients.open_unasked, searched, choice.namespace or DEFAULT_NAMESPACE
        )
        with denials.explain():
            denials.raise_first(errors.values())


def _replace_datacenters(federation: Federation, arguments: Arguments) -> Arguments:
    """Return arguments whose full names have the contexts of their datacenters."""

    def move(name: ObjectName) -> ObjectName:
        datacenter, slash, rest = name.cluster.partition("/")  # so that DATACENTER/NAMESPACE/KIND/NAME gets its hint
        return replace(name, cluster=f"{federation.contexts.get(datacenter) or datacenter}{slash}{rest}")

    start, end = arguments.get_plain()
    return Arguments(
        replace(arguments.source, plain=move(start) if isinstance(start, ObjectName) else start),
        replace(arguments.destination, plain=move(end) if isinstance(end, ObjectName) else end),
    )
