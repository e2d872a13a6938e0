"""Create the Kubernetes and Helm clients for clusters.

A login can take seconds or prompt the user. So clusters are opened at the same time, and all callers share a context's
client until a kubeconfig file changes. The functions differ in when an unusable context raises its error, and in
whether they may prompt. Helm clients are created on first use, because their library is slow to import.

All clients are guarded. They delete no data until a session gives them its approvals.
"""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache, partial

from meshkit.base.config.wording import limit_lines
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Observer
from meshkit.base.process import invocation
from meshkit.clusters.backends import kubeconfig_files
from meshkit.clusters.backends.client_protocols import Deployer, Helm, Kube
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import LazyMapping, Once, call_all
from meshkit.clusters.session import C, Session
from meshkit.clusters.wrappers.composition import GuardedHelms, Guards, guard_kube


def connect(clusters: Sequence[C], observe: Observer, timeout_s: float) -> Session[C]:
    """Return a session for these clusters, or raise an error with the problems of all contexts."""
    kube = open_clusters(clusters)
    helm = open_helms(clusters)
    return Session(
        clusters=tuple(clusters), kube=kube, helm=helm, clock=SystemClock(), observe=observe, timeout_s=timeout_s
    )


def open_clusters(clusters: Sequence[Cluster]) -> Mapping[str, Kube]:
    """Return a Kubernetes client for each cluster, or raise an error with the problems of all contexts."""
    opened, errors = _open_all(clusters)
    problems = list({problem.message: problem for problem in errors.values()}.values())
    if len(problems) == 1:
        raise problems[0]
    if problems:
        lines = "\n".join(limit_lines([f"{p.message} ({p.hint})" for p in problems]))
        kind = UsageError if all(isinstance(p, UsageError) for p in problems) else MeshkitError
        raise kind(f"can't use {len(problems)} contexts", hint="list your clusters: meshkit discover", detail=lines)
    return opened


def open_usable(clusters: Sequence[Cluster]) -> Mapping[str, Kube]:
    """Return Kubernetes clients. The error of an unusable context is raised only when its cluster is needed."""
    opened, errors = _open_all(clusters)

    def get(name: str) -> Kube:
        if name in errors:
            raise errors[name]
        return opened[name]

    return LazyMapping([cluster.name for cluster in clusters], get)


def open_on_use(clusters: Sequence[Cluster]) -> Mapping[str, Kube]:
    """Return Kubernetes clients that never prompt, and follow changes of the kubeconfig."""
    by_name = {cluster.name: cluster for cluster in clusters}
    return LazyMapping(by_name, lambda name: open_unasked(_require_context(by_name[name])))


def open_unasked(context: str) -> Kube:
    """Return a Kubernetes client that never starts an interactive login."""
    return _open_cluster(context, person=False)


def open_helms(clusters: Sequence[Cluster]) -> Callable[[str], Helm]:
    """Return a function that creates a cluster's Helm client on first use, with helm from PATH or from the lab."""
    contexts = {cluster.name: cluster.context for cluster in clusters}
    files = invocation.get().kubeconfig

    def open_helm(name: str) -> Helm:
        from meshkit.clusters.backends.helm_client import HelmClient  # noqa: PLC0415 - slow to import, and often not needed

        return HelmClient(contexts[name], executable=_find_helm(), kubeconfig=files)

    return GuardedHelms(Once(open_helm), open_on_use(clusters), Guards())


def open_deployer(timeout_s: float) -> Deployer:
    """Return the Helm client for the users' own charts. Raise UsageError if helm is missing."""
    from meshkit.clusters.backends.helm_deployer import HelmDeployer  # noqa: PLC0415 - slow to import, and often not needed

    return HelmDeployer(_find_helm(), invocation.get().kubeconfig, timeout_s)


def _open_all(clusters: Sequence[Cluster]) -> tuple[dict[str, Kube], dict[str, MeshkitError]]:
    """Create the clients concurrently, because credential plugins take seconds."""

    def open_one(cluster: Cluster) -> Kube:
        return _open_cluster(_require_context(cluster), person=invocation.get().can_prompt)

    return call_all({cluster.name: partial(open_one, cluster) for cluster in clusters})


def _open_cluster(context: str, *, person: bool) -> Kube:
    """Return a Kubernetes client. Callers share it until a kubeconfig file changes."""
    files = os.pathsep.join(kubeconfig_files.get_paths())
    return _share_clients(files, kubeconfig_files.get_changes())(context, person)


@lru_cache(maxsize=1)
def _share_clients(files: str, _changes: tuple[object, ...]) -> Callable[[str, bool], Kube]:
    return Once(lambda context, person: guard_kube(KubeClient(context, files, person=person), context, Guards()))


def _require_context(cluster: Cluster) -> str:
    """Return the cluster's kubeconfig context. Raise UsageError for a stored cluster that the kubeconfig lacks."""
    if not cluster.context:
        hint = f"add the cluster to your kubeconfig, or run: meshkit federate {cluster.name}=CONTEXT"
        raise UsageError("found no kubeconfig context for this datacenter", hint=hint, scope=cluster.name)
    return cluster.context


def _find_helm() -> str:
    if shutil.which("helm"):
        return "helm"
    from meshkit.lab import toolchain  # noqa: PLC0415 - slow to import, and often not needed

    try:
        return str(toolchain.tool("helm"))
    except MeshkitError:
        return "helm"  # HelmClient reports that it is missing


def is_cluster_lost(context: str) -> bool:
    """Return whether a cluster doesn't respond, or has no context. Raise other errors, such as a failed login."""
    if not context:
        return True
    try:
        open_unasked(context).version()
    except (UnreachableError, UsageError):
        return True
    except MeshkitError as error:
        command = f"kubectl config delete-context {shlex.quote(context)}"
        error.hint = f"delete the context if the cluster no longer exists: {command}"
        raise
    return False
