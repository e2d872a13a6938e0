"""Remove a federation, or some of its datacenters, from the clusters.

The user approves the list of deleted data first. Namespaces remain if meshkit did not create them, or if they contain
other objects.

meshkit deletes only a Consul that belongs to this federation, as the marker shows. The marker is created first and
deleted last, so that the next run can finish an interrupted removal. If a cluster has Consul but no marker, the
marker was lost, an adoption was interrupted, or the context refers to another cluster. meshkit recognizes Helm
releases that it installed itself, but releases from GitOps need a new marker first.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.config.wording import format_names
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Finished, Note, Progress, Started
from meshkit.base.kubernetes import MANAGED_SELECTOR, get_name, kubectl
from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.protected_objects import CLAIM, is_own_secret
from meshkit.deploy import helm_releases
from meshkit.mesh.consul.consul_names import (
    CONSUL_RELEASE,
    GATEWAY,
    GATEWAY_SELECTOR,
    PROBE,
    SERVER_SELECTOR,
    SERVER_SETTINGS,
    SERVERS,
)
from meshkit.mesh.federation import markers, server_policy
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.official import stale_resources
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding
from meshkit.mesh.federation.markers import Marker
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP, LEASE
from meshkit.probes.control import schedule_release
from meshkit.probes.control.agent_names import PROBE_RELEASE, PROBES_OBJECTS, SCHEDULE_RELEASE

TASK = "remove"
GITOPS_HINT = (
    "remove the releases consul and mesh-probe from Git, or delete their Argo CD Applications with all resources. Then "
    "run the command again"
)
UNREACHABLE_HINT = "check the connection, or skip the cluster if it no longer exists"
DELETION_TIMEOUT_S = 180.0
REMOVE_EXPECTED_S = 20.0

Removal = Callable[[Context, Datacenter], None]


def exclude_skipped(federation: Federation, skipped: Collection[str], known: Federation) -> tuple[Datacenter, ...]:
    """Return the datacenters to remove, or raise UsageError if some are unknown or missing.

    ``federation`` may contain only the datacenters that were found, and ``known`` contains all datacenters.
    """
    names = [dc.name for dc in known.datacenters]
    found = [dc.name for dc in federation.datacenters]
    for name in skipped:
        if name not in names:
            raise UsageError(
                f"federation {federation.name} has no datacenter {name}",
                hint=f"use one of these datacenters: {', '.join(names)}",
            )
    missing = [name for name in names if name not in found and name not in skipped]
    if missing:
        raise UsageError(
            f"federation {federation.name} also has these datacenters: {', '.join(missing)}",
            hint="add the contexts of their clusters with --context, or skip clusters that no longer exist with --skip",
        )
    return tuple(dc for dc in federation.datacenters if dc.name not in skipped)


def find_unreachable(context: Context) -> list[str]:
    """Return the datacenters whose clusters don't respond, or are no longer in the kubeconfig.

    Raise UnreachableError if no cluster responds, because the fault is then probably on this machine.
    """
    reached, errors = context.try_each(lambda dc: context.kube[dc.name].version())
    names = [name for name, error in errors.items() if isinstance(error, UnreachableError | UsageError)]
    if names and not reached:
        options = " ".join(f"--skip {name}" for name in names)
        raise UnreachableError(
            f"can't reach any cluster of federation {context.federation.name}",
            hint=f"check your VPN and kubeconfig. If the clusters no longer exist, run: meshkit destroy {options}",
        )
    return names


def suggest_skipping(dc: Datacenter) -> str:
    """Return the end of a hint about how to leave a cluster unchanged."""
    return f"add --skip {dc.name}"


def check_removal(context: Context, datacenters: tuple[Datacenter, ...]) -> None:
    """Raise the errors with which ``remove_datacenters`` would refuse these clusters. Change nothing."""

    def check(dc: Datacenter) -> None:
        try:
            _check_ownership(context, dc, suggest_skipping(dc))
        except UnreachableError as error:
            error.hint = f"{UNREACHABLE_HINT}: {suggest_skipping(dc)}"
            raise

    context.each(check, datacenters)
    get_chart(context.federation).removal.check_crds(context, datacenters)


def destroy_federation(
    context: Context, datacenters: tuple[Datacenter, ...], remove_users: Removal = lambda *_: None
) -> None:
    """Remove the federation from these clusters, then delete its state directory."""
    remove_datacenters(context, datacenters, suggest_skipping, remove_users)
    context.state.remove()


def remove_datacenters(
    context: Context,
    datacenters: tuple[Datacenter, ...],
    get_alternative: Callable[[Datacenter], str],
    remove_users: Removal = lambda *_: None,
) -> None:
    """Remove Consul and everything that meshkit created from these clusters, all at the same time.

    The run must have approved ``list_deletions``.

    Change nothing if a cluster does not belong to the federation. Delete all custom resources before uninstalling
    Consul, because a secondary's controller needs the primary to delete config entries. ``get_alternative`` returns the
    command or option that leaves a cluster unchanged. ``remove_users`` removes workloads that depend on Consul.
    """

    def check(context: Context, dc: Datacenter) -> None:
        _check_ownership(context, dc, get_alternative(dc))

    def run(work: Removal, dc: Datacenter, postponed: type[MeshkitError] = MeshkitError) -> MeshkitError | None:
        """Run ``work`` and return errors of type ``postponed``, which are raised after the other datacenters finish."""
        try:
            work(context, dc)
        except MeshkitError as error:
            if isinstance(error, UnreachableError):
                error.hint = f"{UNREACHABLE_HINT}: {get_alternative(dc)}"
            if isinstance(error, postponed):
                return error
            raise
        return None

    def finish(dc: Datacenter) -> None:
        error = errors[dc.name] or run(remove_users, dc) or run(_remove_datacenter, dc)
        if error:
            raise error

    errors = context.each(lambda dc: run(check, dc, UnreachableError), datacenters)
    chart = get_chart(context.federation)
    chart.removal.check_crds(context, datacenters)
    if chart.has_crds:
        reachable = [dc for dc in datacenters if not errors[dc.name]]
        delete = partial(chart.removal.delete_custom_resources, has_primary=has_primary(context, reachable))
        errors |= context.each(lambda dc: run(delete, dc), reachable)
    context.each(finish, datacenters)


def has_primary(context: Context, reachable: Collection[Datacenter]) -> bool:
    """Return whether the primary is available. Controllers need the primary to delete config entries."""
    primary = next((dc for dc in context.federation.datacenters if dc.primary), None)
    if primary is None or primary in reachable:
        return primary is not None
    try:
        return bool(context.kube[primary.name].version())
    except MeshkitError:
        return False


def remove_wan_members(context: Context, gone: tuple[Datacenter, ...]) -> None:
    """Remove the servers of deleted datacenters from the WAN members of the remaining datacenters.

    Consul has no API to delete the federation states of deleted datacenters. Consul deletes these states itself within
    an hour.
    """
    if gone:
        remaining = tuple(dc for dc in context.federation.datacenters if dc not in gone)
        names = {dc.name for dc in gone}
        context.each(lambda dc: _remove_members(context, dc, names), remaining)


def find_leftovers(context: Context, datacenter: Datacenter) -> Iterator[Ref]:
    """Yield meshkit's objects that are still in a cluster."""
    yield from list_secrets(context, datacenter)
    yield from list_claims(context, datacenter)
    selections = (
        ("Service", MANAGED_SELECTOR),
        ("ConfigMap", MANAGED_SELECTOR),
        ("ConfigMap", PROBES_OBJECTS),
        ("Pod", SERVER_SELECTOR),
        ("Pod", GATEWAY_SELECTOR),
        ("Pod", PROBES_OBJECTS),
    )
    for kind, selector in selections:
        for found in context.kube[datacenter.name].list(kind, datacenter.namespace, selector=selector):
            yield Ref(kind, get_name(found), datacenter.namespace)


def _remove_datacenter(context: Context, dc: Datacenter) -> None:
    begin = context.clock.monotonic()
    context.observe(Started(TASK, dc.name, REMOVE_EXPECTED_S))
    kube = context.kube[dc.name]
    if context.federation.gitops:
        # GitOps would install the releases again.
        context.wait(TASK, dc.name, lambda: _describe_gitops_workloads(context, dc), hint=GITOPS_HINT)
    if dns_configuration.is_forwarding_enabled(context, dc) and (commands := dns_forwarding.disable(context, dc)):
        context.observe(Note(f"to remove the zone consul from the cluster's DNS server, run:\n{commands}", dc.name))
    schedule_release.revoke_rights(context, dc)
    for release in RELEASES:
        context.observe(Progress(TASK, f"uninstalling Helm release {release}", dc.name))
        helm_releases.uninstall(context, dc, release, hooks=False)
    get_chart(context.federation).removal.delete_remaining(context, dc)
    for ref in (*list_claims(context, dc), *list_secrets(context, dc)):
        kube.delete(ref)
    for kind, selector in (("Service", MANAGED_SELECTOR), ("ConfigMap", PROBES_OBJECTS)):
        for found in kube.list(kind, dc.namespace, selector=selector):
            kube.delete(Ref(kind, found["metadata"]["name"], dc.namespace))
    kube.delete(Ref("ConfigMap", SERVER_SETTINGS, dc.namespace))
    context.wait(TASK, dc.name, lambda: _describe_leftovers(context, dc), timeout_s=DELETION_TIMEOUT_S)
    kube.delete(server_policy.get_ref(dc))
    if dc.primary:
        kube.delete(Ref("Lease", LEASE, dc.namespace))
    kube.delete(Ref("ConfigMap", FEDERATION_CONFIGMAP, dc.namespace))
    _remove_namespace(context, dc)
    context.observe(Finished(TASK, context.clock.monotonic() - begin, dc.name, text="removed"))


def _describe_gitops_workloads(context: Context, dc: Datacenter) -> str:
    workloads = (Ref("StatefulSet", SERVERS), Ref("Deployment", GATEWAY), Ref("Deployment", PROBE))
    kube = context.kube[dc.name]
    left = [str(ref) for ref in workloads if kube.get(replace(ref, namespace=dc.namespace))]
    return f"not deleted by GitOps yet: {', '.join(left)}" if left else ""


def _describe_leftovers(context: Context, dc: Datacenter) -> str:
    marker = Ref("ConfigMap", FEDERATION_CONFIGMAP, dc.namespace)
    left = [str(ref) for ref in find_leftovers(context, dc) if ref != marker]
    left += get_chart(context.federation).removal.find_leftovers(context.kube[dc.name], dc)
    return f"not deleted yet: {', '.join(left)}" if left else ""


def _remove_namespace(context: Context, dc: Datacenter) -> None:
    kube = context.kube[dc.name]
    if not own_namespaces.delete_if_unused(context, dc.name, dc.namespace):
        return
    context.wait(
        TASK,
        dc.name,
        lambda: f"namespace {dc.namespace} not deleted yet" if kube.get(Ref("Namespace", dc.namespace)) else "",
        timeout_s=DELETION_TIMEOUT_S,
        hint="find out what prevents the namespace's deletion: "
        f"{kubectl(dc.context)} get namespace {dc.namespace} -o yaml",
    )


def _remove_members(context: Context, dc: Datacenter, gone: Collection[str]) -> None:
    def pending() -> str:
        consul = context.consul(dc.name)  # the leader may have changed since the last attempt
        members = [member.name for member in consul.wan_members() if member.datacenter in gone]
        for name in members:
            with suppress(MeshkitError):  # retried by the next call
                consul.force_leave(name)
        return f"WAN members not removed yet: {', '.join(members)}" if members else ""

    context.wait(TASK, dc.name, pending, timeout_s=DELETION_TIMEOUT_S)


RELEASES = (SCHEDULE_RELEASE, PROBE_RELEASE, CONSUL_RELEASE)
"""A datacenter's releases in the order of their removal. Each one has the name of its chart."""


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return what ``remove_datacenters`` deletes in these datacenters. Skip unreachable clusters."""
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


MAX_NAMES = 3


def _check_ownership(context: Context, dc: Datacenter, alternative: str) -> None:
    """Raise MeshkitError if the cluster's Consul does not belong to this datacenter of the federation.

    ``alternative`` is the command or option that leaves the cluster unchanged.
    """
    marker = markers.read_marker(context.kube[dc.name], dc.namespace)
    if marker is None:
        _check_unmarked(context, dc, alternative)
        return
    if not _is_same_federation(context, marker):
        text = f"the cluster belongs to another federation, {marker.federation}"
    elif marker.datacenter != dc.name:
        text = f"the cluster belongs to datacenter {marker.datacenter} of this federation"
    else:
        return
    hint = f"check that {dc.context} is the right context, or leave the cluster unchanged: {alternative}"
    raise MeshkitError(text, hint=hint, scope=dc.name)


def _is_same_federation(context: Context, marker: Marker) -> bool:
    """Return whether the marker belongs to this federation. Compare names if the state directory is missing."""
    identity = context.state.identity()
    if identity is None:
        return marker.federation == context.federation.name
    return marker.federation_id == identity.id


def _check_unmarked(context: Context, dc: Datacenter, alternative: str) -> None:
    """Raise MeshkitError if a cluster without a marker has a Consul installation that is not from meshkit."""
    release = context.helm(dc.name).release(CONSUL_RELEASE, dc.namespace)
    if release and helm_releases.is_installed_by_meshkit(release):
        return
    found = ([f"Helm release {CONSUL_RELEASE}"] if release else []) + list(_find_consul(context, dc))
    if found:
        federation = context.federation
        clusters = shlex.join(f"{each.name}={each.context}" for each in federation.datacenters)
        command = f"meshkit federate {clusters} --federation {federation.name}"
        mark = f"mark this Consul if it belongs to the federation: {command}. Otherwise " if federation.gitops else ""
        raise MeshkitError(
            f"the cluster has a Consul installation without a marker of federation {federation.name}: "
            f"{format_names(found, MAX_NAMES)}",
            hint=f"{mark}leave the cluster unchanged: {alternative}",
            scope=dc.name,
        )


def _find_consul(context: Context, dc: Datacenter) -> Iterator[str]:
    """Yield Consul servers in all namespaces, and Consul's data in the datacenter's namespace.

    Servers in other namespaces matter, because the removal also deletes cluster-wide objects.
    """
    kube = context.kube[dc.name]
    for servers in kube.list("StatefulSet", selector=SERVER_SELECTOR):
        yield f"StatefulSet {servers['metadata']['namespace']}/{servers['metadata']['name']}"
    yield from stale_resources.list_data(kube, dc.namespace)
