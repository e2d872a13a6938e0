"""Check all clusters, and report all their problems together before anything changes.

Afterwards, create missing namespaces for the dry run of the workloads. Also delete unused resources of an earlier
installation, and test the connections that the chart needs.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import kubectl, parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import find_skew
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.concurrent_calls import call_together
from meshkit.mesh.consul import failover_entries, mesh_images
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.chart_interface import StaleFindings
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.markers import Marker, create_primary_error
from meshkit.mesh.federation.preflight import admission_dry_runs, chart_checks, cluster_facts, cluster_requirements
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts
from meshkit.mesh.federation.state_directory import State, known
from meshkit.mesh.pki import certs

MINIMUM_VERSION = (1, 25)
"""The oldest supported Kubernetes version."""


def plan(context: Context) -> tuple[Change, ...]:
    """Check all clusters. Return what ``act`` deletes and tests, or raise an error with all problems."""
    deletions = check_clusters(context, has_consul=context.federation.gitops)
    plan_network_test = get_chart(context.federation).network_test.plan
    dry_runs, tests = call_together(partial(admission_dry_runs.plan, context), partial(plan_network_test, context))
    return (*deletions, *dry_runs, *tests)


def check_clusters(context: Context, *, has_consul: bool) -> tuple[Change, ...]:
    """Check all clusters like ``plan``. ``has_consul`` allows Consul to exist already, for GitOps and adoption."""
    chart = get_chart(context.federation)
    seen: dict[str, ClusterFacts] = {}
    problems: list[MeshkitError] = []
    for name, found in context.each(lambda dc: _observe(context, dc, has_consul=has_consul)).items():
        if isinstance(found, ClusterFacts):
            seen[name] = found
        else:
            problems.append(found)
    problems += find_problems(seen, context.state, [dc.name for dc in context.federation.datacenters])
    problems += cluster_requirements.find_problems(context.federation, seen)
    supported = {name: facts.version for name, facts in seen.items() if not any(_check_version(facts))}
    problems += chart.webhook.check_versions(context, supported)
    identity = context.state.identity()
    upgrades = list(
        chart_checks.find_chart_changes(context.federation, identity.federation if identity else None, seen)
    )
    problems += upgrades
    problems += _check_failover(context)
    reachable = [dc for dc in context.federation.datacenters if dc.name in seen]
    stale = StaleFindings() if has_consul else chart.preflight.find_stale(context, reachable)
    problems += stale.problems
    helm_problems = list(_check_helm(context))
    # The chart's version is certain only after all clusters responded.
    render = not helm_problems and not upgrades and len(seen) == len(context.federation.datacenters)
    problems += (*helm_problems, *chart_checks.find_problems(context, render=render, reachable=seen))
    if problems:
        raise admission_dry_runs.combine_problems(problems, "changed nothing")
    for note in (
        *cluster_requirements.create_notes(context.federation, seen),
        *cluster_requirements.recommend_stable_addresses(context.federation, seen),
        *stale.notes,
    ):
        context.observe(note)
    return tuple(stale.deletions)


def act(context: Context) -> None:
    """Delete stale resources of an earlier installation. Then test the workloads in new namespaces, and the network."""
    chart = get_chart(context.federation)
    if not context.federation.gitops:
        chart.preflight.delete_stale(context)
    admission_dry_runs.act(context)
    chart.network_test.act(context)


def _observe(context: Context, datacenter: Datacenter, *, has_consul: bool) -> ClusterFacts | MeshkitError:
    """Return a cluster's facts or the error, so that an unreachable cluster doesn't hide problems of other clusters."""
    try:
        kube = context.kube[datacenter.name]
        permissions = get_chart(context.federation).preflight.list_permissions(datacenter.namespace)
        seen = cluster_facts.observe(kube, datacenter, context.clock, permissions)
    except MeshkitError as error:
        return error
    if has_consul:
        others = (name for name in seen.foreign_consul if not name.startswith(f"{datacenter.namespace}/"))
        return replace(seen, foreign_consul=tuple(others))
    return seen


def _check_failover(context: Context) -> Iterator[MeshkitError]:
    """Yield an error if mesh.yaml configures failover, but names a Consul image that is too old for it."""
    if context.federation.failover:
        named = {dc.name: mesh_images.get_user_image(dc.values) for dc in context.federation.datacenters}
        yield from failover_entries.find_version_problems(
            {name: mesh_images.get_version(image) for name, image in named.items()}
        )


def _check_helm(context: Context) -> Iterator[MeshkitError]:
    """Yield an error if helm can't be used."""
    try:
        context.helm(context.federation.primary.name)
    except MeshkitError as error:
        yield error


def find_problems(
    seen: Mapping[str, ClusterFacts], state: State, datacenters: Collection[str] = ()
) -> Iterator[MeshkitError]:
    """Yield the problems of each cluster and between clusters. ``datacenters`` are the names in the desired state."""
    for cluster in seen.values():
        yield from _check_version(cluster)
        yield from _check_permissions(cluster)
        if not cluster.refused:
            yield from _check_objects(cluster)
        yield from _check_membership(cluster, state)
        yield from _check_layout(cluster, state, datacenters)
    yield from _check_identity(seen)
    yield from _check_clocks(seen)


def _check_version(cluster: ClusterFacts) -> Iterator[MeshkitError]:
    numbers = parse_version(cluster.version)
    if numbers and numbers < MINIMUM_VERSION:
        yield MeshkitError(
            f"Kubernetes {cluster.version} is not supported",
            hint="upgrade the cluster to Kubernetes 1.25 or later",
            scope=cluster.datacenter,
        )


def _check_permissions(cluster: ClusterFacts) -> Iterator[MeshkitError]:
    for p in cluster.refused:
        where = f" in namespace {p.namespace}" if p.namespace else ""
        resource = f"{p.resource}.{p.group}" if p.group else p.resource
        flag = f" -n {p.namespace}" if p.namespace else " -A"
        kind, _, part = p.resource.partition("/")  # kubectl would take the subresource for an object's name
        asked = (f"{kind}.{p.group}" if p.group else kind) + (f" --subresource {part}" if part else "")
        yield MeshkitError(
            f"no permission to {p.verb} {resource}{where}",
            hint="ask a cluster administrator for this permission, then check it: "
            f"{kubectl(cluster.context or 'CONTEXT')} auth can-i {p.verb} {asked}{flag}",
            scope=cluster.datacenter,
        )


def _check_objects(cluster: ClusterFacts) -> Iterator[MeshkitError]:
    name = cluster.datacenter
    if not cluster.storage_class:
        wanted = cluster.wanted_storage_class
        command = kubectl(cluster.context or "CONTEXT")
        found = get_platform(cluster.platform)
        missing = f"StorageClass {wanted}" if wanted else "default StorageClass"
        platform = f" ({found.title}: {found.storage})" if found else ""
        hint = cluster_requirements.find_storage_hint(cluster) or (
            f"set values.server.storageClass to an existing StorageClass, or choose a default{platform}: "
            f"{command} annotate storageclass NAME storageclass.kubernetes.io/is-default-class=true"
        )
        if wanted:
            hint = f"set values.server.storageClass to an existing StorageClass: {command} get storageclasses"
        yield MeshkitError(f"the cluster has no {missing} for the servers' volumes", hint=hint, scope=name)
    if cluster.namespace_phase == "Terminating":
        yield MeshkitError(
            "the namespace is being deleted",
            hint="wait until the namespace is deleted, or choose another one with --consul-namespace",
            scope=name,
        )
    if cluster.lives_in:
        yield MeshkitError(
            f"meshkit already installed Consul in namespace {cluster.lives_in} of this cluster",
            hint=f"remove the cluster from its federation first, or use --consul-namespace {cluster.lives_in}",
            scope=name,
        )
    for foreign in cluster.foreign_consul:
        yield MeshkitError(
            f"the cluster has a Consul installation that is not from meshkit: StatefulSet {foreign}",
            hint="uninstall Consul, or let meshkit manage it: meshkit federate --adopt",
            scope=name,
        )


def _check_membership(cluster: ClusterFacts, state: State) -> Iterator[MeshkitError]:
    """Yield an error if the cluster's marker doesn't match the state directory, so that its CA isn't replaced."""
    marker = cluster.marker
    if marker is None:
        return
    identity = state.identity()
    certificate = state.ca_certificate()
    if identity is None or certificate is None or state.secrets() is None:
        yield _create_missing_state_error(cluster.datacenter, marker, state)
    elif marker.federation_id != identity.id:
        yield MeshkitError(
            f"the cluster belongs to another federation named {marker.federation}",
            hint="remove the cluster from that federation first, on a machine that manages it: "
            f"meshkit leave --federation {shlex.quote(marker.federation)} {shlex.quote(marker.datacenter)}",
            scope=cluster.datacenter,
        )
    elif marker.datacenter != cluster.datacenter:
        yield MeshkitError(
            f"the cluster is already in the federation as datacenter {marker.datacenter}",
            hint=f"use the datacenter's existing name: {marker.datacenter}=CONTEXT",
            scope=cluster.datacenter,
        )
    elif any(each.datacenter == marker.datacenter for each in identity.federation.former_primaries):
        yield MeshkitError(
            "the cluster still has its data from the time when it was the primary",
            hint=f"delete that data, then run the command again: meshkit leave {cluster.datacenter}",
            scope=cluster.datacenter,
        )
    elif marker.primary not in ("", identity.federation.primary.name):
        # The primary has the desired state, so a secondary must not be able to take its place.
        yield create_primary_error(cluster.datacenter, named=marker.primary, expected=identity.federation.primary.name)
    elif marker.ca_fingerprint not in {ca.fingerprint for ca in certs.inspect_all(certificate)}:
        yield MeshkitError(
            f"the cluster's CA differs from the CA in {state.path}",
            hint="restore the state directory from a backup",
            scope=cluster.datacenter,
        )


def _create_missing_state_error(datacenter: str, marker: Marker, state: State) -> MeshkitError:
    """Return the error for a state directory that is incomplete, or belongs to another federation."""
    if marker.federation != state.path.name and marker.federation in known():
        return MeshkitError(
            f"the cluster belongs to federation {marker.federation}",
            hint=f"choose that federation: --federation {marker.federation}",
            scope=datacenter,
        )
    path = state.path.with_name(marker.federation)
    return MeshkitError(
        f"the cluster belongs to federation {marker.federation}, whose state directory is missing or incomplete",
        hint=f"add the primary's cluster to your kubeconfig, or restore {path} from a backup. If you can do neither, "
        "remove the federation: meshkit destroy",
        scope=datacenter,
    )


def _check_layout(cluster: ClusterFacts, state: State, datacenters: Collection[str]) -> Iterator[MeshkitError]:
    """Yield an error if the state directory is older than the cluster, because meshkit would remove datacenters."""
    identity = state.identity()
    marker = cluster.marker
    if not datacenters or identity is None or marker is None or marker.federation_id != identity.id:
        return
    unknown = [dc.name for dc in marker.layout if dc.name not in datacenters]
    if unknown:
        yield MeshkitError(
            f"the cluster lists datacenters that {state.path} doesn't contain: {', '.join(unknown)}",
            hint="restore the newest backup of the state directory. But if meshkit leave was interrupted, run it "
            f"again: meshkit leave {' '.join(unknown)}",
            scope=cluster.datacenter,
        )


def _check_identity(seen: Mapping[str, ClusterFacts]) -> Iterator[MeshkitError]:
    by_uid: dict[str, str] = {}
    for cluster in seen.values():
        if cluster.uid in by_uid:
            yield MeshkitError(
                f"datacenters {by_uid[cluster.uid]} and {cluster.datacenter} are in the same cluster",
                hint="pass only one context for each cluster",
            )
        if cluster.uid:  # empty if the credentials can't read kube-system
            by_uid.setdefault(cluster.uid, cluster.datacenter)


def _check_clocks(seen: Mapping[str, ClusterFacts]) -> Iterator[MeshkitError]:
    """Yield one error for the two clusters with the largest difference."""
    if skew := find_skew({each.datacenter: each.skew_s for each in seen.values()}):
        hint = "synchronize both clocks with NTP, because certificates and tokens depend on them"
        yield MeshkitError(str(skew), hint=hint)
