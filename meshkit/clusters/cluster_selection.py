"""Select clusters by ``--context`` and ``--tag``. The clusters need no federation, and the user no special rights.

A cluster's tags are ``cloud``, ``region``, the labels that all its nodes share, the labels of its namespace kube-system
and its entry in tags.yaml. Later sources take precedence. So ``select`` first rules out contexts by tags.yaml, and then
reads all others at the same time. It leaves out labels that the user may not read, and returns unreachable clusters
separately, because their tags are unknown. Of several contexts for the same cluster, it keeps the first.
"""

from __future__ import annotations

import difflib
import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from meshkit.base.config import datacenter_names, tags
from meshkit.base.config.tags import get_file, has_tags, parse_selectors
from meshkit.base.config.wording import MAX_LISTED, format_names
from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError, UsageError
from meshkit.base.kubernetes import NAMESPACE_LABEL
from meshkit.base.model.federation_state import Candidate
from meshkit.base.platforms import platform_catalog
from meshkit.base.platforms.platform_catalog import ClusterAttributes
from meshkit.base.redaction import escape_breaks
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.backends.kubeconfig_files import NO_CONTEXTS_HINT, read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.context_names import find_context, find_platform

_NODE_FIELDS = ("metadata.name", "metadata.labels", "spec.providerID")


def list_candidates() -> list[Candidate]:
    """Return all kubeconfig contexts with their tags from tags.yaml, without connecting. Raise UsageError for none."""
    listed = read_contexts(strict=True)
    if not listed:
        raise UsageError("found no kubeconfig context", hint=NO_CONTEXTS_HINT)
    own = tags.load()
    return [Candidate(e.name, e.file, e.server, find_platform(e), tags=own.get(e.name, {})) for e in listed]


def read_cluster(kube: Kube, bare: Candidate) -> Candidate:
    """Return the candidate with its cluster's attributes and tags. Leave out labels that the user may not read."""
    version = kube.version()
    groups = kube.api_groups()
    nodes = _read_nodes(kube)
    system = read_namespace(kube, "kube-system")
    platform = platform_catalog.detect_platform(ClusterAttributes(groups, version, nodes, bare.server, bare.context))
    key = platform.key if platform else bare.platform
    region = platform_catalog.detect_region(nodes, platform)
    labels = _find_common_labels(nodes) | _get_labels(system)
    return replace(
        bare,
        platform=key,
        region=region,
        zones=platform_catalog.detect_zones(nodes, platform),
        version=version,
        nodes=len(nodes),
        uid=system["metadata"].get("uid", ""),
        tags={"cloud": key, "region": region} | labels | dict(bare.tags),
        # Labels from clouds and Kubernetes have a domain in their names.
        shown={name: value for name, value in labels.items() if "/" not in name} | dict(bare.tags),
    )


def read_namespace(kube: Kube, name: str) -> Manifest:
    """Return a namespace, or empty metadata if it doesn't exist or the user may not read it."""
    try:
        return kube.get(Ref("Namespace", name)) or {"metadata": {}}
    except ForbiddenError:
        return {"metadata": {}}


def _read_nodes(kube: Kube) -> Sequence[Manifest]:
    try:
        return kube.list("Node", only=_NODE_FIELDS)
    except ForbiddenError:
        return ()


def _find_common_labels(nodes: Sequence[Manifest]) -> dict[str, str]:
    """Return the labels that all nodes have with the same value."""
    each = [_get_labels(node) for node in nodes]
    return {k: v for k, v in each[0].items() if all(other.get(k) == v for other in each)} if each else {}


def _get_labels(manifest: Manifest) -> dict[str, str]:
    labels = manifest["metadata"].get("labels") or {}
    return {str(k): str(v) for k, v in labels.items() if k != NAMESPACE_LABEL}


TIMEOUT_S = 20.0

Wanted = Mapping[str, str | None]


@dataclass(frozen=True)
class UnreachableCluster:
    """A cluster that can't be read. It has only the tags from the kubeconfig and tags.yaml."""

    cluster: PlainCluster
    error: MeshkitError
    is_selected: bool
    """True if the user asked for this cluster, and False if that depends on its unknown tags."""


@dataclass(frozen=True)
class Selection:
    """The selected clusters, in the order of the arguments, or else of the kubeconfig."""

    clusters: tuple[PlainCluster, ...]
    unreachable: tuple[UnreachableCluster, ...] = ()
    duplicates: Mapping[str, str] = field(default_factory=dict)
    """The contexts that were left out, each with the selected context of the same cluster."""

    def require_reachable(self) -> None:
        """Raise the errors of the unreachable clusters that the user asked for."""
        errors = tuple(each.error for each in self.unreachable if each.is_selected)
        if len(errors) == 1:
            raise errors[0]
        if errors:
            raise CombinedError(f"can't read {len(errors)} of {len(errors) + len(self.clusters)} clusters", errors)

    def describe_skipped(self) -> list[str]:
        """Return a line for each duplicate context, and for each cluster whose tags are unknown."""
        unknown = [each for each in self.unreachable if not each.is_selected]
        lines = [
            *(f"{each.cluster.context}: skipped, because its tags are unknown: {each.error.text}" for each in unknown),
            *(f"{one}: skipped, because context {kept} uses the same cluster" for one, kept in self.duplicates.items()),
        ]
        return [escape_breaks(line) for line in lines]


def select(
    contexts: Sequence[str] = (), tags: Sequence[str] = (), *, namespace: str = "default", timeout_s: float = TIMEOUT_S
) -> Selection:
    """Return the clusters among ``contexts`` (default: all) that have all ``tags``.

    A context can be abbreviated, or written ``NAME=CONTEXT``. Only these contexts may start an interactive login. Raise
    UsageError for an unknown context, and if no cluster has the tags.
    """
    wanted = parse_selectors(tags)
    listed = {each.context: each for each in list_candidates()}
    named = _resolve(contexts, _derive_names(list(listed.values())))
    bare = [_convert(listed[context], name, namespace) for context, name in named.items()]
    asked = [each for each in bare if _can_match(listed[each.context].tags, wanted)]
    if contexts:  # without a deadline, because a login takes as long as the user needs
        opened, errors = call_all({each.context: partial(clients.open_clusters, [each]) for each in asked})
    else:
        opened = {}
        errors = {}

    def read(cluster: PlainCluster) -> Candidate:
        kube = opened[cluster.context][cluster.name] if contexts else clients.open_unasked(cluster.context)
        found = read_cluster(kube, listed[cluster.context])
        # Users who may not read kube-system can usually read their own namespace.
        return replace(found, uid=read_namespace(kube, namespace)["metadata"].get("uid") or found.uid)

    seen, failed = call_all({c.context: partial(read, c) for c in asked if c.context not in errors}, timeout_s)
    errors |= failed
    unreachable = tuple(
        _describe_failure(each, errors[each.context], wanted) for each in asked if each.context in errors
    )
    chosen = [each for each in seen.values() if has_tags(each.tags, wanted)]
    if not chosen and not any(each.is_selected for each in unreachable):
        raise _create_no_match_error(tags, [seen.get(context, listed[context]) for context in named], unreachable)
    duplicates = find_duplicates(chosen)
    clusters = tuple(
        _convert(each, named[each.context], namespace) for each in chosen if each.context not in duplicates
    )
    _require_distinct_names(clusters)
    return Selection(clusters, unreachable, duplicates)


def find_duplicates(found: Sequence[Candidate]) -> dict[str, str]:
    """Return the contexts that use the same cluster as an earlier context, each with the earliest such context."""
    first = {each.uid: each.context for each in reversed(found)}
    return {each.context: first[each.uid] for each in found if each.uid and first[each.uid] != each.context}


def _derive_names(listed: Sequence[Candidate]) -> dict[str, str]:
    """Return the name of each context. Different clusters with the same name get a hash of their server's URL."""
    short = {each.context: datacenter_names.datacenter_name(each.context) for each in listed}
    servers: dict[str, set[str]] = {}
    for each in listed:
        servers.setdefault(short[each.context], set()).add(each.server)
    for each in listed:
        name = short[each.context]
        if len(servers[name]) > 1 and name != each.context:
            suffix = "-" + hashlib.sha256(each.server.encode(errors="replace")).hexdigest()[:6]
            short[each.context] = name[: datacenter_names.MAX_NAME_LENGTH - len(suffix)] + suffix
    return short


def _resolve(words: Sequence[str], derived: Mapping[str, str]) -> dict[str, str]:
    """Return the contexts that the arguments refer to (default: all), with the names of their clusters."""
    entries = read_contexts()
    found = dict[str, str]()
    for word in words:
        name, _, short = ("", "", word) if word in derived or "=" not in word else word.partition("=")
        if name and not datacenter_names.is_valid(name):
            raise UsageError(f"invalid cluster name {name!r}", hint=f"use {datacenter_names.RULE}")
        context = find_context(short, entries)
        if context not in derived:
            context = next((each for each, known in derived.items() if known == short), "")
        if not context:
            similar = sorted(difflib.get_close_matches(short, derived, MAX_LISTED, cutoff=0))
            hint = f"use one of these contexts: {', '.join(similar)}"
            raise UsageError(f"the kubeconfig has no context {short!r}", hint=hint)
        found.setdefault(context, name or derived[context])
    return found or dict(derived)


def _convert(found: Candidate, name: str, namespace: str) -> PlainCluster:
    tags = {"cloud": found.platform, "region": found.region} | dict(found.tags)
    return PlainCluster(name, found.context, namespace, found.platform, tags)


def _can_match(own: Mapping[str, str], wanted: Wanted) -> bool:
    """Return False if a cluster's tags in tags.yaml rule it out, whatever its labels are."""
    return has_tags(own, {name: value for name, value in wanted.items() if name in own})


def _describe_failure(cluster: PlainCluster, error: MeshkitError, wanted: Wanted) -> UnreachableCluster:
    error.scope = error.scope or cluster.context
    return UnreachableCluster(cluster, error, has_tags(cluster.tags, wanted))


def _require_distinct_names(clusters: Sequence[PlainCluster]) -> None:
    first: dict[str, str] = {}
    for each in clusters:
        if first.setdefault(each.name, each.context) != each.context:
            raise UsageError(
                f"the contexts {first[each.name]} and {each.context} both have the name {each.name}",
                hint=f"select only one of them, or choose another name: --context NAME={each.context}",
            )


def _create_no_match_error(
    tags: Sequence[str], found: Sequence[Candidate], unreachable: Sequence[UnreachableCluster]
) -> UsageError:
    lines = []
    for name in parse_selectors(tags):
        values = sorted({each.tags[name] for each in found if each.tags.get(name)})
        lines.append(f"values of {name}: {_join(values) or 'none'}")
    if unreachable:
        lines.append(f"unreachable clusters, whose tags are unknown: {_join([u.cluster.context for u in unreachable])}")
    hint = "list all tags: meshkit discover"
    if hidden := [each.context for each in found if each.version and not each.nodes]:
        lines.append(f"clusters in which you can see no nodes, and so no node labels: {_join(hidden)}")
        hint = f"use --context, or add tags to {get_file()}, such as {hidden[0]}: {{env: prod}}"
    return UsageError(f"no cluster has the tags {', '.join(tags)}", hint=hint, detail="\n".join(lines))


def _join(words: Sequence[str]) -> str:
    return escape_breaks(format_names(words, MAX_LISTED))
