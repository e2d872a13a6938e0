"""Find the objects that a release has lost, or that it would lose in an upgrade. Helm reports neither.

A release counts as deployed even if its objects were deleted or edited, or its workloads stopped. For its own charts,
meshkit finds these objects and restores them. An upgrade of the Consul chart can delete data, such as a CRD that the
chart no longer has. The user must approve that first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from meshkit.base.kubernetes import create_patch, get_value, merge_values
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.concurrent_calls import PER_SERVER, call_each, call_together
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.deploy import field_managers, helm_releases, rendered_objects
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.deploy.helm_revisions import Revisions
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, GATEWAY, KEEPER, PROBE, SERVERS
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases

SELECTORS = {"Service": "selector", "NetworkPolicy": "podSelector"}
"""By kind, the field in which an added label is an edit too. Helm keeps added fields, so a patch removes it."""

OF_HELM = "app.kubernetes.io/managed-by=Helm"


@dataclass(frozen=True)
class Damage:
    """A deleted or edited object. ``patch`` repairs what an upgrade doesn't."""

    ref: Ref
    change: Change
    patch: Manifest | None = None


def find_damage(context: Context, datacenter: Datacenter, addresses: Mapping[str, str]) -> list[Change]:
    """Return a change for each deleted or edited object. ``addresses`` are the gateways' addresses by datacenter."""
    return [each.change for _, damages in _examine_releases(context, datacenter, addresses) for each in damages]


def find_hidden_damage(
    context: Context, datacenter: Datacenter, get_addresses: Callable[[], Mapping[str, str]]
) -> Iterator[Change]:
    """Yield a stopped mesh probe, deleted ConfigMaps that new pods need, and edits. Requests can work despite these.

    Unlike ``find_damage``, this reads the releases only if people have written to a workload, one of its ConfigMaps, a
    Service or a NetworkPolicy.
    """
    if context.federation.gitops:
        return
    kube = context.kube[datacenter.name]
    namespace = datacenter.namespace
    refs = [Ref("Deployment", PROBE, namespace), Ref("Deployment", KEEPER, namespace)]
    federation = context.federation.with_chart_of(datacenter)
    if helm_releases.is_packaged(get_chart(federation).source.get_path(federation)):
        refs += [Ref("Deployment", GATEWAY, namespace), Ref("StatefulSet", SERVERS, namespace)]
    list_managers = partial(kube.list, namespace=namespace, only=("metadata.name", "metadata.managedFields"))
    workloads, config_maps, selecting = call_together(
        partial(call_each, kube.get, refs),
        partial(list_managers, "ConfigMap"),
        partial(call_each, partial(list_managers, selector=OF_HELM), SELECTORS),
    )
    if workloads[0] is None or _is_stopped(workloads[0]):
        yield Change("create", f"Deployment {PROBE}", datacenter.name, "missing or scaled to 0")
    needed = {name for each in workloads for name in _list_mounted_config_maps(each)}
    for name in sorted(needed - {each["metadata"]["name"] for each in config_maps}):
        yield Change("create", f"ConfigMap {name}", datacenter.name, "missing, so new pods can't start")
    used = [*filter(None, workloads), *(each for each in config_maps if each["metadata"]["name"] in needed)]
    used += [each for listed in selecting for each in listed]
    if any(map(field_managers.is_edited, used)) and (addresses := get_addresses()):
        yield from (each for each in find_damage(context, datacenter, addresses) if each.action == "update")


def _list_mounted_config_maps(workload: Manifest | None) -> list[str]:
    sources = [each.get("configMap") for each in get_value(workload, "spec.template.spec.volumes") or ()]
    return [each["name"] for each in sources if each and not each.get("optional")]


def recreate(context: Context, datacenter: Datacenter, addresses: Mapping[str, str]) -> None:
    """Upgrade each release with a deleted or edited object to its current values."""
    for release, damages in _examine_releases(context, datacenter, addresses):
        for each in damages:
            if each.patch:
                context.kube[datacenter.name].patch(each.ref, each.patch)
        if damages:
            helm = context.helm(datacenter.name)
            helm.install(release.name, datacenter.namespace, release.chart, release.values, release.mark)


def _examine_releases(
    context: Context, datacenter: Datacenter, addresses: Mapping[str, str]
) -> list[tuple[ReleaseSpec, list[Damage]]]:
    """Return each release with the damage that neither GitOps nor a due upgrade repairs."""
    if context.federation.gitops:
        return []
    both = (
        mesh_releases.create_consul_spec(context, datacenter, addresses),
        mesh_releases.create_probe_spec(context, datacenter),
    )
    return list(zip(both, call_each(partial(_examine_release, context, datacenter), both), strict=True))


def _examine_release(context: Context, datacenter: Datacenter, release: ReleaseSpec) -> list[Damage]:
    if not helm_releases.is_packaged(release.chart) or helm_releases.find_change(context, datacenter, release):
        return []
    rendered = _read_objects(context, datacenter, release)
    objects = [each for each in rendered if not mesh_releases.is_hook(each) and not _is_stopped(each)]
    refs = [Ref(_get_kind(each), each["metadata"]["name"], datacenter.namespace) for each in objects]
    found = call_each(context.kube[datacenter.name].get, refs, limit=PER_SERVER)
    damages = []
    for ref, wanted, live in zip(refs, objects, found, strict=True):
        if live is None or _is_stopped(live):
            why = f"deleted or stopped in Helm release {release.name}"
            damages.append(Damage(ref, Change("create", str(ref), datacenter.name, why)))
        elif field_managers.is_edited(live) and (edits := _list_edits(wanted, live)):
            change = Change("update", f"{ref.kind} {ref.name}", datacenter.name, f"edited: {', '.join(edits)}")
            damages.append(Damage(ref, change, create_patch(_get_selector(live), _get_selector(wanted))))
    return damages


def _read_objects(context: Context, datacenter: Datacenter, release: ReleaseSpec) -> Sequence[Manifest]:
    """Return the objects of a current release. Run helm only if it doesn't store its revisions in Secrets."""
    revisions = Revisions(context.kube[datacenter.name], datacenter.namespace, release.name)
    if stored := revisions.read(max(revisions.list_statuses(), default=0)).objects:
        return stored
    return context.helm(datacenter.name).template(release.name, datacenter.namespace, release.chart, release.values)


def _list_edits(wanted: Manifest, live: Manifest) -> list[str]:
    """Return the changes by hand. Scaling is none, because undoing it could cost the servers their quorum."""
    if "spec" in wanted:
        wanted = merge_values(wanted, {"spec": {"replicas": get_value(live, "spec.replicas")}})
    of_selector = rendered_objects.compare(_get_selector(wanted), _get_selector(live))
    return list(dict.fromkeys([*of_selector, *field_managers.list_edits(wanted, live)]))


def _get_selector(manifest: Manifest) -> Manifest:
    """Return an object without all fields but its selector."""
    name = SELECTORS.get(manifest["kind"])
    return {"spec": {name: manifest["spec"].get(name)}} if name else {}


def _is_stopped(item: Manifest) -> bool:
    return bool(get_value(item, "spec.replicas") == 0)


def _get_kind(manifest: Manifest) -> str:
    """Return the kind for a reference. The charts' other kinds, such as PodMonitor, have regular plurals."""
    kind: str = manifest["kind"]
    group, _, version = manifest["apiVersion"].rpartition("/")
    return kind if kind in KINDS else f"{kind.lower()}s.{version}.{group}"


def list_dropped(context: Context) -> list[Deletion]:
    """Return what the upgrade to the context's desired state deletes.

    Skip clusters with errors, which the command's steps report. No deletion is allowed in these clusters.
    """
    chart = get_chart(context.federation)
    if not chart.has_crds or context.federation.gitops:
        return []
    known, _ = context.try_each(lambda dc: mesh_releases.get_gateway_address(context, dc))
    addresses = {dc.name: known.get(dc.name) or PLACEHOLDER_ADDRESS for dc in context.clusters}

    def find(dc: Datacenter) -> list[Deletion]:
        protected = ProtectedObjects(dc.name, context.kube[dc.name])
        removable = protected.list_removable(CONSUL_RELEASE, dc.namespace)
        if not removable:
            return []
        helm = context.helm(dc.name)
        chart.source.download(context, dc)
        wanted = mesh_releases.create_consul_spec(context, dc, addresses)
        change = mesh_releases.find_change(context, dc, wanted)
        if change is None or change.action == "create":
            return []
        rendered = helm.template(wanted.name, dc.namespace, wanted.chart, wanted.values)
        return protected.find_for_upgrade(CONSUL_RELEASE, removable, rendered)

    found, _ = context.try_each(find, [dc for dc in context.clusters if dc.name in known])
    return [each for listed in found.values() for each in listed]
