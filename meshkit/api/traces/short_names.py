"""Complete the arguments of a trace from the kubeconfig, and tell namespaces from datacenters."""

from __future__ import annotations

import difflib
import shlex
from collections.abc import Sequence
from contextlib import suppress

from meshkit.base.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters import clients
from meshkit.clusters.backends.kubeconfig_files import (
    NO_CONTEXTS_HINT,
    read_contexts,
    read_current_context,
    read_namespace,
)
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.context_names import find_context
from meshkit.diagnosis.trace.arguments.plain_forms import ShortName, check_namespace
from meshkit.diagnosis.trace.arguments.readings import Arguments
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target
from meshkit.mesh.federation import state_directory
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.mesh.federation.state_directory import State


def expand(arguments: Arguments, contexts: Sequence[str], namespace: str) -> tuple[ObjectName, ObjectName | Target]:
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
    lacks_namespace = destination.slashes > 1 and not source.slashes and is_datacenter(source.prefix)
    if lacks_namespace or any(is_datacenter(each) for each in prefixes):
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
    if not cluster or not (is_cluster(cluster) or is_datacenter(cluster)):
        return
    with suppress(ForbiddenError):
        if is_context(context) and _has_pods(require_context(context), cluster):
            return
    hint = f"add the namespace: {ObjectName(cluster, namespace, short.name, short.port)}"
    raise UsageError(f"{cluster}/{short.name} names a cluster, but no namespace", hint)


def is_datacenter(name: str) -> bool:
    """Return whether a federation on this machine has a datacenter with this name."""
    for federation in state_directory.known():
        with suppress(MeshkitError):  # the damaged state of a federation must not prevent other traces
            identity = State(federation).identity()
            if identity and any(dc.name == name for dc in identity.federation.datacenters):
                return True
    return False


def is_context(word: str) -> bool:
    """Return whether a word refers to exactly one context."""
    listed = read_contexts()
    with suppress(UsageError):
        return find_context(word, listed) in {entry.name for entry in listed}
    return False


def require_context(word: str) -> str:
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
    return require_context(contexts[0]) if contexts else read_current_context()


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
