"""Decide from the kubeconfig and the clusters which path the arguments of a trace name.

A URL or a name in the style of kubectl needs no federation, and the kubeconfig completes it with a context and a
namespace. ``aks/web`` is ambiguous, because its first part can be a namespace or a datacenter. A datacenter wins.
If this machine knows none with that name, the clusters decide.

For other arguments, the source's cluster tells which federation applies. A trace from a workload uses that federation
only if it exposes or exports the destination. Otherwise, the path is a plain one, which needs no rights to Consul.
"""

from __future__ import annotations

import difflib
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace

from meshkit.api.traces.trace_paths import ExposurePath, PlainPath, TracePath
from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.base.model.federation import DEFAULT_NAMESPACE, Federation
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.base.process import invocation
from meshkit.clusters import clients
from meshkit.clusters.backends.kubeconfig_files import (
    NO_CONTEXTS_HINT,
    read_contexts,
    read_current_context,
    read_namespace,
)
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.context_names import find_context
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, TraceOptions
from meshkit.diagnosis.trace.trace_arguments import Arguments, ShortName, check_namespace
from meshkit.mesh.federation import state_directory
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
    has_site = _has_site(arguments, choice)
    if not has_site and (arguments.has_address or is_short(arguments, choice)):
        yield resolve_plain(arguments, choice.contexts, choice.namespace)
        return
    if not has_site and not arguments.has_workload:
        arguments.check_federated()
    if not (found := _require_federation(caller, choice) if has_site else _find_federation(caller, choice, arguments)):
        yield resolve_plain(arguments, choice.contexts)
        return

    from meshkit.api.traces import federated_traces
    from meshkit.services.observer import team_visibility

    federation, state = found
    if (
        arguments.has_workload
        and not has_site
        and not federated_traces.is_carried(caller, federation, state, arguments)
    ):
        invocation.get().federation = ""
        yield resolve_plain(_replace_datacenters(federation, arguments), choice.contexts)
        return
    if options != TraceOptions(options.path, headers=options.headers):
        hint = "remove the other options, or trace from CONTEXT/NAMESPACE/WORKLOAD to a URL"
        raise UsageError("traces through a federation support only --path, --header and --by-name", hint)
    with denials.explain(), caller.connect(federation, state) as context:
        path = federated_traces.resolve(context, arguments)
        if isinstance(path, ExposurePath):
            team_visibility.select_visible(context, [path.ports[0].exposure])  # refuses another team's Service
        yield path


def resolve_plain(arguments: Arguments, contexts: Sequence[str], namespace: str = "") -> PlainPath:
    """Return a path that needs no federation. A short source is in the first of ``contexts``."""
    start, end = expand_names(arguments, contexts, namespace)
    title = f"{start} to {end}"
    servers = {entry.name: entry.server for entry in read_contexts(strict=True)}
    clusters: dict[str, PlainCluster] = {}

    def add(word: str, namespace: str) -> str:
        """Return the context for an argument. Contexts with the same API server are one cluster."""
        context = _require_context(word)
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
    if choice.name or _is_datacenter(cluster):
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
        contexts.append(_require_context(cluster))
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
    if contexts or is_cluster(cluster):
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


def expand_names(
    arguments: Arguments, contexts: Sequence[str], namespace: str
) -> tuple[ObjectName, ObjectName | Target]:
    """Return both arguments in their full form. A short destination is in the source's cluster."""
    start, end = arguments.get_plain()
    if namespace:
        check_namespace(namespace)
    if isinstance(start, ShortName):
        context = _find_home(contexts)
        _check_prefix(start, context, "NAMESPACE")
        if not context:
            shown = str(end) if isinstance(end, Target) else arguments.destination.text
            raise _create_context_error(arguments.source.text, shown, namespace)
        start = start.expand(context, namespace or read_namespace(context))
        check_namespace(start.namespace)
    if isinstance(end, ShortName):
        _check_prefix(end, start.cluster, start.namespace)
        end = end.expand(start.cluster, namespace or start.namespace)
    return start, end


def is_short(arguments: Arguments, choice: FederationChoice) -> bool:
    """Return whether the arguments are in the style of kubectl. A datacenter wins over a namespace with its name."""
    source = arguments.source
    destination = arguments.destination
    start = source.short
    end = destination.short
    prefixes = {each.prefix for each in (source, destination) if each.slashes == 1}
    lacks_namespace = destination.slashes > 1 and not source.slashes and _is_datacenter(source.prefix)
    if lacks_namespace or any(_is_datacenter(each) for each in prefixes):
        return False
    if arguments.has_workload:
        return bool(end and end.kind)
    if not start or choice.name:
        return False
    if not start.namespace and (not end or not end.namespace):
        return True
    return bool(start.kind and end and end.kind) or _is_short_in_clusters(start, end, choice, prefixes)


def _is_short_in_clusters(
    start: ShortName, end: ShortName | None, choice: FederationChoice, prefixes: set[str]
) -> bool:
    """Decide by the clusters, because they can have a federation that this machine has never used."""
    has_kind = bool(start.kind or (end and end.kind))
    if not (home := _find_home(choice.contexts)):
        return has_kind
    try:
        if start.namespace and not _has_pods(home, start.namespace):
            return has_kind
    except MeshkitError:  # if no federation applies, the trace reports this error
        return not is_cluster(start.namespace) and not _has_federation((), choice, prefixes)
    contexts = [home, *map(find_context, filter(is_context, (*choice.contexts, *prefixes)))]
    return not _has_federation(contexts, choice, prefixes)


def _check_prefix(short: ShortName, context: str, namespace: str) -> None:
    """Raise UsageError for ``CLUSTER/NAME``, which looks like ``NAMESPACE/NAME``. ``namespace`` is for the hint."""
    cluster = short.namespace
    if not cluster or not (is_cluster(cluster) or _is_datacenter(cluster)):
        return
    with suppress(ForbiddenError):
        if is_context(context) and _has_pods(_require_context(context), cluster):
            return
    hint = f"add the namespace: {ObjectName(cluster, namespace, short.name, short.port)}"
    raise UsageError(f"{cluster}/{short.name} names a cluster, but no namespace", hint)


def _is_datacenter(name: str) -> bool:
    """Return whether a federation on this machine has a datacenter with this name."""
    return any(dc.name == name for federation in _list_federations() for dc in federation.datacenters)


def _has_site(arguments: Arguments, choice: FederationChoice) -> bool:
    """Return whether an argument names a site. On a machine without the state, only ``--federation`` shows that."""
    if arguments.may_name_site and choice.name:
        return True
    names = [arguments.source.text] if arguments.may_name_site else []
    if arguments.destination.slashes == 1 and _is_datacenter(arguments.source.prefix):
        names.append(arguments.destination.prefix)
    return any(federation.find_site(name) for name in names for federation in _list_federations())


def _list_federations() -> Iterator[Federation]:
    for name in state_directory.known():
        identity = None
        with suppress(MeshkitError):  # the damaged state of a federation must not prevent other traces
            identity = State(name).identity()
        if identity:
            yield identity.federation


def is_context(word: str) -> bool:
    """Return whether a word refers to exactly one context."""
    listed = read_contexts()
    with suppress(UsageError):
        return find_context(word, listed) in {entry.name for entry in listed}
    return False


def _require_context(word: str) -> str:
    """Return the context that a word refers to, or raise UsageError."""
    listed = read_contexts(strict=True)
    context = find_context(word, listed)
    names = [entry.name for entry in listed]
    if context not in names:
        near = ", ".join(sorted(difflib.get_close_matches(word, names, 10, cutoff=0)))
        hint = f"use one of these contexts: {near}" if near else NO_CONTEXTS_HINT
        if word.rpartition("/")[0] in names:
            hint = f"leave out the kind, such as deploy/ or svc/: {word}/NAME"
        raise UsageError(f"the kubeconfig has no context {word!r}", hint)
    return context


def _find_home(contexts: Sequence[str]) -> str:
    """Return the context of a short source, or an empty string."""
    return _require_context(contexts[0]) if contexts else read_current_context()


def is_cluster(word: str) -> bool:
    """Return whether a word is the name of a platform or of a context."""
    return word in get_catalog().platforms or word in {entry.name for entry in read_contexts()}


def _has_pods(context: str, namespace: str) -> bool:
    """Return whether a namespace has pods. Users who may trace often can't read the namespace itself."""
    kube = clients.open_clusters((PlainCluster(context, context),))[context]
    return bool(kube.list("Pod", namespace, only=("metadata.name",)))


def _has_federation(contexts: Sequence[str], choice: FederationChoice, datacenters: set[str]) -> bool:
    """Return whether the federation in these clusters (default: all) has one of these datacenters."""
    searched = list(dict.fromkeys(contexts)) or [entry.name for entry in read_contexts()]
    with suppress(MeshkitError):
        found = federation_lookup.search(
            clients.open_unasked, searched, namespace=choice.namespace or DEFAULT_NAMESPACE, name="", federation_id=""
        )
        return bool(found and datacenters & {dc.name for dc in found.federation.datacenters})
    return False


def _create_context_error(source: str, destination: str, namespace: str) -> UsageError:
    names = [entry.name for entry in read_contexts(strict=True)]
    if not names:
        return UsageError("the kubeconfig has no context", hint=NO_CONTEXTS_HINT)
    options = shlex.join([*(["-n", namespace] if namespace else []), "--context", names[0]])
    hint = f"name the source's context, as in: meshkit trace {source} {shlex.quote(destination)} {options}"
    return UsageError("the kubeconfig has no current context", hint)
