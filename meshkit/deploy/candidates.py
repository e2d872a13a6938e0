"""Hold the clusters that a command may use, and resolve the user's words for them."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.config.tags import has_tags, parse_selectors
from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.clusters.backends.kubeconfig_files import ContextEntry, read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.cluster_selection import Selection
from meshkit.clusters.context_names import find_context
from meshkit.clusters.session import Session
from meshkit.deploy import release_values
from meshkit.deploy.release import Release


@dataclass(frozen=True)
class Candidates:
    """The selected clusters. ``session`` has the reachable ones, and ``aliases`` are contexts by datacenter."""

    session: Session[PlainCluster]
    selection: Selection
    aliases: Mapping[str, str] = field(default_factory=dict)

    @cached_property
    def _entries(self) -> Sequence[ContextEntry]:
        return read_contexts()

    @cached_property
    def _contexts(self) -> dict[str, str]:
        clusters = (*self.session.clusters, *(each.cluster for each in self.selection.unreachable))
        listed = {name: each.name for each in self._entries for name in (datacenter_name(each.name), each.name)}
        return {**listed, **self.aliases, **{each.name: each.context for each in clusters}}

    def open(self, namespace: str, names: Collection[str] | None = None) -> Session[PlainCluster]:
        """Return a session for a namespace in these reachable clusters (default: all)."""
        chosen = (each for each in self.session.clusters if names is None or each.name in names)
        return replace(self.session, clusters=tuple(replace(each, namespace=namespace) for each in chosen))

    def find_context(self, word: str, key: str) -> str:
        """Return the context for a cluster's name under a key of app.yaml, or raise UsageError."""
        context = self._contexts.get(word) or self._contexts.get(find_context(word, self._entries))
        if not context:
            text = describe_unknown(word, sorted(self._contexts), "cluster")
            raise UsageError(f"{key}: {word}: {text}", "list your clusters: meshkit discover")
        return self.selection.duplicates.get(context, context)

    def matches(self, word: str, cluster: PlainCluster, key: str) -> bool:
        """Return whether a word is ``*``, a name of the cluster, or some of its tags as ``TAG=VALUE[,TAG=VALUE]``."""
        if "=" in word:
            return has_tags(cluster.tags, parse_selectors(word.split(",")))
        return word in ("*", cluster.name) or self.find_context(word, key) == cluster.context

    def require_match(self, word: str, key: str, release: Release) -> None:
        """Raise UsageError if a word under a key of a release matches no reachable cluster."""
        if not any(self.matches(word, each, key) for each in self.session.clusters):
            hint = "correct or remove it. To list the clusters with their tags, run: meshkit discover"
            raise UsageError(f"{key}: {word} matches no cluster of release {release.name}", hint)

    def get_values(self, release: Release, cluster: PlainCluster) -> release_values.Values:
        """Return a cluster's values with their placeholders: those for all clusters, by tag, and by cluster."""
        by_tag = (
            each
            for tags, each in release.values_by_tag.items()
            if has_tags(cluster.tags, parse_selectors(tags.split(",")))
        )
        own = (
            each for word, each in release.values_by_cluster.items() if self.matches(word, cluster, "valuesByCluster")
        )
        return release_values.combine([release.values, *by_tag, *own])

    def require_reachable(self, names: Collection[str]) -> None:
        """Raise the errors of those of the clusters that can't be read."""
        errors = {each.cluster.name: each.error for each in self.selection.unreachable if each.cluster.name in names}
        try:
            self.session.raise_errors(errors, len(errors) + len(self.session.clusters))
        except MeshkitError as error:
            error.add_note(f"nothing was changed. To continue without {', '.join(errors)}, add --skip-unreachable")
            raise
