"""List the data that the removal of a datacenter deletes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.kubernetes import MANAGED_SELECTOR
from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.protected_objects import CLAIM, is_own_secret
from meshkit.deploy import helm_releases
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, SERVER_SELECTOR
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import PROBE_RELEASE, SCHEDULE_RELEASE

RELEASES = (SCHEDULE_RELEASE, PROBE_RELEASE, CONSUL_RELEASE)
"""A datacenter's releases in the order of their removal. Each one has the name of its chart."""


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return what ``teardown`` deletes in these datacenters. Skip unreachable clusters."""
    return deletion_plans.collect(context, partial(_find_deletions, context), datacenters)


def list_claims(context: Context, dc: Datacenter) -> list[Ref]:
    """Return the volume claims of the servers, without those that another Consul release has left."""
    listed = context.kube[dc.name].list_metadata(CLAIM, dc.namespace, selector=SERVER_SELECTOR)
    own = (each for each in listed if each["labels"].get("release", CONSUL_RELEASE) == CONSUL_RELEASE)
    return [Ref(CLAIM, each["name"], dc.namespace) for each in own]


def list_secrets(context: Context, dc: Datacenter) -> list[Ref]:
    """Return meshkit's Secrets, without the user's copies of them."""
    listed = context.kube[dc.name].list_metadata("Secret", dc.namespace, selector=MANAGED_SELECTOR)
    return [Ref("Secret", each["name"], dc.namespace) for each in listed if is_own_secret(each)]


def _find_deletions(context: Context, dc: Datacenter) -> Iterator[Deletion]:
    for ref in list_claims(context, dc):
        yield Deletion(dc.name, CLAIM, ref.name, ref.namespace, why="Consul's data")
    yield from get_chart(context.federation).removal.list_deletions(context, dc)
    for release in RELEASES:
        # The settings for a new installation go with the datacenter.
        yield from (replace(each, is_final=True) for each in helm_releases.plan_uninstall(context, dc, release))
    yield from own_namespaces.plan_deletion(context, dc.name, dc.namespace)
