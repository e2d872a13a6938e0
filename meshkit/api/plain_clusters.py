"""Decide whether options refer to a federation or to plain clusters, and connect to plain clusters."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from meshkit.base.config import datacenter_names
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.clusters import clients, cluster_selection
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.context_names import find_context
from meshkit.clusters.session import Session
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
from meshkit.probes.control import agent_reader
from meshkit.probes.plain.plain_agents import AgentPodRules
from meshkit.probes.plain.plain_settings import SCHEDULE_NAMESPACE

_NAMESPACE = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True)
class Connected:
    """The selected clusters. The session has the reachable ones, and ``errors`` the others by name."""

    session: Session[PlainCluster]
    clusters: tuple[PlainCluster, ...]
    errors: Mapping[str, MeshkitError]

    def require_all(self) -> Session[PlainCluster]:
        """Return the session, or raise the errors of the unreachable clusters."""
        self.session.raise_errors(self.errors, len(self.clusters))
        return self.session


@dataclass(frozen=True)
class ClusterChoice:
    """Contexts and tags that select clusters without a federation."""

    contexts: Sequence[str] = ()
    tags: Sequence[str] = ()
    namespace: str = ""

    def __post_init__(self) -> None:
        if not self.contexts and not self.tags:
            raise UsageError("no clusters selected", hint="select clusters with --context or --tag")
        if self.namespace and not _NAMESPACE.fullmatch(self.namespace):
            hint = "use at most 63 lowercase letters, digits and dashes"
            raise UsageError(f"--namespace: invalid name {self.namespace!r}", hint=hint)

    @property
    def options(self) -> str:
        """Return the options with which another command selects the same clusters."""
        words = []
        for context in self.contexts:
            words += ["--context", context]
        for tag in self.tags:
            words += ["--tag", tag]
        if self.namespace:
            words += ["-n", self.namespace]
        return shlex.join(words if self.tags else [*words, "--no-mesh"])

    def is_federation(self, *, partial: bool = False) -> bool:
        """Return whether the contexts belong to a federation. With ``partial``, one such context is enough."""
        named = list(dict.fromkeys(map(find_context, self.contexts)))
        try:
            kube = clients.open_clusters([PlainCluster(context, context) for context in named])
        except MeshkitError:  # a federation needs all of its contexts, and ``connect`` reports the error
            return False
        namespace = self.namespace or DEFAULT_NAMESPACE
        markers, errors = federation_lookup.read_markers(lambda context: kube[context], named, namespace)
        if not markers:
            # Other errors, such as a damaged or newer ConfigMap, come from a federation.
            return any(not isinstance(error, ForbiddenError | UnreachableError) for error in errors.values())
        return partial or len(markers) + len(errors) == len(named)

    def connect(self, caller: Caller, namespace: str) -> Connected:
        """Connect to the clusters, with a default namespace. Raise MeshkitError if no cluster is reachable."""
        found = cluster_selection.select(self.contexts, self.tags, namespace=self.namespace or namespace)
        for line in found.describe_skipped():
            caller.say(line)
        if not found.clusters:
            found.require_reachable()
        lost = [each for each in found.unreachable if each.is_selected]
        clusters = (*found.clusters, *(each.cluster for each in lost))
        return Connected(_open(caller, found.clusters), clusters, {each.cluster.name: each.error for each in lost})

    def connect_to_agents(self, caller: Caller) -> Connected:
        """Connect, and name the clusters as their schedule does, because contexts differ between machines."""
        found = self.connect(caller, SCHEDULE_NAMESPACE)
        stored, _ = found.session.try_each(lambda cluster: agent_reader.read_name(found.session, cluster))
        renamed = tuple(replace(each, name=stored.get(each.name) or each.name) for each in found.clusters)
        if len({each.name for each in renamed if datacenter_names.is_valid(each.name)}) < len(renamed):
            return found
        return Connected(_open(caller, [c for c in renamed if c.name not in found.errors]), renamed, found.errors)


@dataclass(frozen=True)
class AnyChoice:
    """Options that select a federation, or clusters without one. Tags imply ``no_mesh``."""

    name: str = ""
    contexts: Sequence[str] = ()
    tags: Sequence[str] = ()
    namespace: str = ""
    no_mesh: bool = False

    @property
    def federation(self) -> FederationChoice:
        """Return the options for the search for a federation."""
        return FederationChoice(self.name, self.contexts, self.namespace)

    def find_plain(self, named: Sequence[str] = (), *, partial: bool = False) -> ClusterChoice | None:
        """Return the choice of plain clusters, or None for a federation.

        ``named`` are the clusters in the command's arguments. They count as contexts if there is no federation.
        """
        if self.tags or self.no_mesh:
            if self.name:
                raise UsageError("--federation can't be combined with --tag or --no-mesh", hint="remove --federation")
            return ClusterChoice(self.contexts or (() if self.tags else named), self.tags, self.namespace)
        if self.name:
            return None
        if self.contexts:
            choice = ClusterChoice(self.contexts, (), self.namespace)
            return None if choice.is_federation(partial=partial) else choice
        if named:
            return None if federation_lookup.find("") else ClusterChoice(named, (), self.namespace)
        if federation_lookup.find_everywhere(
            "", note="without a federation, select any clusters with --context or --tag"
        ):
            return None
        hint = "select any clusters with --context or --tag. To list your clusters, run: meshkit discover"
        raise UsageError("found no federation, and no clusters are selected", hint=hint)


def _open(caller: Caller, clusters: Sequence[PlainCluster]) -> Session[PlainCluster]:
    return replace(clients.connect(clusters, caller.observe, caller.timeout_s), pod_rules=AgentPodRules())
