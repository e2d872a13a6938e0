"""Choose the namespaces whose changes an agent records for outages, and let the agent read their events.

The Roles are not part of the schedule's Helm release. Otherwise, a deleted namespace, or a user with rights in only the
agent's namespace, would make each later change of the schedule fail.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from meshkit.base.errors import ForbiddenError, NotFoundError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.clusters.backends.client_protocols import Manifest, Permission, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import PROBE_RELEASE
from meshkit.probes.outages.outage_grouping import get_address, get_namespace
from meshkit.probes.outages.outage_settings import MAX_NEARBY, Relevance
from meshkit.probes.probe import Probe

RBAC = "rbac.authorization.k8s.io"
DEFAULTS: Mapping[str, Relevance] = {"kube-system": "all", "default": "nodes"}
"""Kubernetes stores the events of nodes in the namespace ``default``."""


def describe_namespaces(given: Sequence[str] | None) -> str:
    """Return a line for the plan. ``given`` are the user's namespaces, or None for the default."""
    others = ", ".join((*DEFAULTS, "those of probed Services") if given is None else dict.fromkeys(given))
    places = f"their namespace and in these: {others}" if others else "their namespace"
    return f"to list what changed before an outage, the agents may read events and pods in {places}"


def choose_namespaces(
    session: AnySession, cluster: Cluster, probes: Iterable[Probe], given: Sequence[str] | None
) -> dict[str, Relevance]:
    """Return the namespaces that exist and in which the user may grant rights. Name the others in a note."""
    kube = session.kube[cluster.name]
    wanted: dict[str, Relevance] = {cluster.namespace: "all"}
    if given is None:
        wanted = {**DEFAULTS, **wanted}
        for name in filter(None, (get_namespace(get_address(probe.target)[0]) for probe in probes)):
            wanted[name] = "all" if wanted.get(name) == "all" else "targets"
    else:
        wanted |= dict.fromkeys(given, "all")

    def find_obstacle(name: str) -> str:
        with suppress(ForbiddenError):
            if kube.get(Ref("Namespace", name)) is None:
                return "it doesn't exist"
        return "" if kube.can(Permission("create", "rolebindings", RBAC, name)) else "you may not create Roles there"

    chosen: dict[str, Relevance] = {}
    for name, obstacle in zip(wanted, call_each(find_obstacle, wanted), strict=True):
        if not obstacle and len(chosen) <= MAX_NEARBY:
            chosen[name] = wanted[name]
        elif wanted[name] != "targets" or not obstacle:  # a name such as example.com has no namespace
            why = obstacle or f"the limit is {MAX_NEARBY} namespaces"
            what = "lost nodes from" if wanted[name] == "nodes" else "changes in"
            session.observe(Note(f"outages won't list {what} namespace {name}, because {why}", cluster.name))
    return chosen


def grant_reading(session: AnySession, cluster: Cluster, nearby: Mapping[str, Relevance]) -> None:
    """Create a Role with its binding in each namespace. The schedule also works without them."""
    owners = _find_owners(session, cluster)

    def apply(namespace: str) -> None:
        try:
            for manifest in _create_objects(cluster, namespace, nearby[namespace], owners):
                session.kube[cluster.name].apply(manifest)
        except (ForbiddenError, NotFoundError) as error:
            session.observe(Note(f"outages won't list changes in namespace {namespace}: {error.text}", cluster.name))

    call_each(apply, nearby)


def revoke_reading(session: AnySession, cluster: Cluster, namespaces: Iterable[str]) -> None:
    """Delete the Roles and their bindings. Name those that the user may not delete."""
    name = _get_name(cluster)
    for namespace in namespaces:
        try:
            for kind in ("RoleBinding", "Role"):
                session.kube[cluster.name].delete(Ref(kind, name, namespace))
        except ForbiddenError:
            command = f"{kubectl(cluster.context, namespace)} delete role,rolebinding {name}"
            session.observe(Note(f"an unused Role stays until an administrator runs: {command}", cluster.name))


def _get_name(cluster: Cluster) -> str:
    return f"{PROBE_RELEASE}-nearby-{cluster.namespace}"


def _find_owners(session: AnySession, cluster: Cluster) -> list[Manifest]:
    """Return the agent's namespace as an owner, so that a later namespace with the same name inherits no rights."""
    with suppress(ForbiddenError):
        if found := session.kube[cluster.name].get(Ref("Namespace", cluster.namespace)):
            return [
                {"apiVersion": "v1", "kind": "Namespace", "name": cluster.namespace, "uid": found["metadata"]["uid"]}
            ]
    return []


def _create_objects(
    cluster: Cluster, namespace: str, relevance: Relevance, owners: list[Manifest]
) -> tuple[Manifest, Manifest]:
    name = _get_name(cluster)
    metadata = {"name": name, "namespace": namespace, "labels": dict(MANAGED), "ownerReferences": owners}
    head = {"apiVersion": f"{RBAC}/v1", "metadata": metadata}
    rules = [{"apiGroups": [""], "resources": ["events"], "verbs": ["list"]}]
    if relevance != "nodes":
        rules.append({"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]})
    binding = {
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": PROBE_RELEASE, "namespace": cluster.namespace}],
    }
    return {**head, "kind": "Role", "rules": rules}, {**head, "kind": "RoleBinding", **binding}
