"""Check a release against one cluster, and refuse what would fail in the middle of a rollout. Change nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import get_labels, kubectl, secret_text
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.base.redaction import remember
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Permission, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import call_each
from meshkit.deploy import release_values, rendered_objects, routed_services
from meshkit.deploy.chart_contents import ChartContents, list_kinds
from meshkit.deploy.release import Release
from meshkit.deploy.rendered_objects import get_title
from meshkit.deploy.site import Site
from meshkit.deploy.target import Target

CORRECT_HINT = "correct the chart, or the values for this cluster"
OWN_RIGHTS = {
    "Secret": ("create", "update"),
    "ConfigMap": ("create", "patch"),
    "Lease": ("create", "patch"),
    "Pod": ("list",),
    "Event": ("list",),
}


def check_owner(site: Site, chart: str) -> None:
    """Raise UsageError if the release exists, and is not one that meshkit has deployed from this chart."""
    name = site.record.name
    if site.current.chart and (not site.record.is_member or site.current.chart != chart):
        why = (
            f"it uses the chart {site.current.chart}" if site.record.is_member else "meshkit deploy did not install it"
        )
        hint = (
            "choose another name, or take the release over with --adopt. To see its history, run: "
            f"{site.history_command}"
        )
        raise UsageError(f"Helm release {name} belongs to someone else: {why}", hint, scope=site.cluster.name)


@contextmanager
def explain_failure(name: str, cluster: PlainCluster, values: release_values.Values) -> Iterator[None]:
    """Convert a chart's error in this block to a UsageError without the values."""
    try:
        with release_values.hide_in_errors(values):
            yield
    except (UnreachableError, ForbiddenError):
        raise
    except MeshkitError as error:
        text = f"the chart of release {name} doesn't render: {error.text.removeprefix('helm: ')}"
        detail = error.detail.replace("Use --debug flag to render out invalid YAML", "").strip()
        raise UsageError(text, CORRECT_HINT, detail, scope=cluster.name) from None


def create_kind_error(target: Target, chart: ChartContents, api: str, kind: str) -> UsageError:
    """Return the error for an object whose kind the cluster won't have when Helm reads the objects."""
    cluster = target.site.cluster
    hint = "install its CRD first: with kubectl, in a release that you list under needs, or in crds/ of a new release"
    if any((api, kind) in list_kinds(each) for each in chart.crds):
        hint = "apply the CRD from crds/ with kubectl first, because Helm never changes these CRDs after an install"
    return UsageError(f"the cluster has no kind {kind} in {api}", hint, scope=cluster.name)


def check_objects(kube: Kube, target: Target, release: Release, chart: ChartContents, leaving: Collection[str]) -> None:
    """Raise MeshkitError for missing permissions, and objects that belong to someone else.

    ``leaving`` has the titles of objects that earlier releases of this run remove.
    """
    cluster = target.site.cluster
    installed = target.site.current.objects
    known = set(map(get_title, installed))
    rights = {
        _get_right(verb, Ref(kind, "", cluster.namespace)) for kind, verbs in OWN_RIGHTS.items() for verb in verbs
    }
    added = (Ref("Service", each.service + routed_services.SUFFIX, cluster.namespace) for each in release.expose)
    new = {str(each): each for each in added}
    for each in target.objects:
        if not (ref := kube.locate(each, cluster.namespace)):
            continue
        if get_title(each) in known:
            rights.add(_get_right("get" if each in installed else "patch", ref))
        else:
            rights.add(_get_right("create", ref))
            new |= {} if each in chart.crds else {get_title(each): ref}
    if missing := sorted(
        f"{each.verb} {each.resource}"
        for each, can in zip(rights, call_each(kube.can, rights, limit=4), strict=True)
        if not can
    ):
        hint = (
            "ask a cluster administrator for access, then check it: "
            f"{kubectl(cluster.context, cluster.namespace)} auth can-i {missing[0]}"
        )
        raise ForbiddenError(
            f"release {release.name} needs permission to {', '.join(missing)}", hint, scope=cluster.name
        )
    for title, ref in new.items():
        found = kube.get(ref)
        if not found and ref == Ref("Namespace", cluster.namespace):
            text = f"release {release.name} contains its own namespace, which must exist before Helm stores the release"
            raise UsageError(text, "turn the Namespace off in the chart's values", scope=cluster.name)
        if found and title not in leaving and not _can_take(found, release):
            hint = (
                "choose another name, or find the object's owner: "
                f"{kubectl(cluster.context, ref.namespace)} describe {title}"
            )
            raise UsageError(
                f"{title} already exists, and is not a part of release {release.name}", hint, scope=cluster.name
            )


def _can_take(found: Manifest, release: Release) -> bool:
    """Return whether an object is the release's own, or stands in for one of its exposed Services."""
    is_import = routed_services.is_routed(found) and PROXY_LABELS.items() <= get_labels(found).items()
    if is_import and found["metadata"]["name"] in {each.service for each in release.expose}:
        return True
    return rendered_objects.belongs_to(found, release.name, release.namespace)


def _get_right(verb: str, ref: Ref) -> Permission:
    if ref.kind in KINDS:
        return Permission(verb, KINDS[ref.kind][1], KINDS[ref.kind][0].rpartition("/")[0], ref.namespace)
    resource, _, group = ref.kind.split(".", 2)
    return Permission(verb, resource, group, ref.namespace)


def remember_secrets(site: Site, objects: Sequence[Manifest]) -> None:
    """Keep the content of Secrets out of the pods' logs in errors. A database's name can be a part of other names."""
    names = " ".join((*site.release, *map(get_title, objects)))
    for each in objects:
        if each["kind"] == "Secret":
            texts = [secret_text(each, key) for key, _ in release_values.list_texts(each.get("data"))]
            texts += [text for _, text in release_values.list_texts(each.get("stringData"))]
            remember(*(text for text in texts if text not in names))
