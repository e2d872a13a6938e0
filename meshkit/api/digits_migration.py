"""Remove releases of version 0.1 of charts/digits, whose pods have sidecars, and their objects in Consul."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans
from meshkit.clusters.protected_objects import is_own_secret
from meshkit.mesh.consul.config_entries import INTENTIONS, RESOLVER, SERVICE_DEFAULTS
from meshkit.mesh.federation import entry_store, service_failover
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_manifests import CA_COPIES

(CREDENTIALS,) = CA_COPIES
NAMESPACE = CREDENTIALS.namespace


def list_deletions(context: Context, releases: Mapping[str, Sequence[str]]) -> list[Deletion]:
    """Return what ``remove`` deletes."""

    def find(dc: Datacenter) -> Iterator[Deletion]:
        for name in releases.get(dc.name, ()):
            if _is_old(context, dc, name):
                yield from deletion_plans.find_for_uninstall(context, dc.name, name, NAMESPACE)

    return deletion_plans.collect(context, find)


def remove(context: Context, releases: Mapping[str, Sequence[str]]) -> None:
    """Remove the old ones among each datacenter's releases, with their config entries and their token.

    An interrupted run finds the config entries by the releases, and the token by its Secrets. So these go last.
    """
    old = context.each(lambda dc: [name for name in releases.get(dc.name, ()) if _is_old(context, dc, name)])
    if services := sorted({name for names in old.values() for name in names}):
        for service in services:
            service_failover.remove(context, service)
        for kind in (RESOLVER, INTENTIONS, SERVICE_DEFAULTS):
            entry_store.rewrite(chart_choice.create_entry_store(context), lambda _, __: None, services, kind=kind)
        context.each(lambda dc: _uninstall(context, dc, old[dc.name]))
    identity = context.state.identity()
    accessor = uuid.uuid5(uuid.NAMESPACE_URL, f"meshkit:{identity.id if identity else ''}:digits")
    for name in releases:
        if (found := context.kube[name].get(CREDENTIALS)) and is_own_secret(found["metadata"]):
            context.consul(context.federation.primary.name).delete_token(str(accessor))
            context.kube[name].delete(CREDENTIALS)


def _is_old(context: Context, dc: Datacenter, release: str) -> bool:
    helm = context.helm(dc.name)
    return helm.release(release, NAMESPACE) is not None and "inject" in helm.values(release, NAMESPACE)


def _uninstall(context: Context, dc: Datacenter, releases: Sequence[str]) -> None:
    """Uninstall releases, and wait for the end of their pods, which need the token to leave Consul's catalog."""

    def pending(name: str) -> str:
        return (
            "pods not deleted yet" if context.kube[dc.name].list("Pod", NAMESPACE, selector=f"release={name}") else ""
        )

    for name in releases:
        context.helm(dc.name).uninstall(name, NAMESPACE)
    for name in releases:
        context.wait("application", dc.name, partial(pending, name))
