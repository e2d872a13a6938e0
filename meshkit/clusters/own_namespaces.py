"""Delete a namespace that meshkit created, unless it contains objects of the user."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from meshkit.base.errors import ForbiddenError, NotFoundError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.protected_objects import CLAIM, CRD, get_resources_path, is_managed, is_own_secret
from meshkit.clusters.session import AnySession

BUILT_IN_KINDS = (
    *("Deployment", "StatefulSet", "daemonsets.v1.apps", "ReplicaSet", "replicationcontrollers.v1.", "Pod"),
    *("CronJob", "Job", "podtemplates.v1.", "horizontalpodautoscalers.v2.autoscaling", "PodDisruptionBudget"),
    *(CLAIM, "Secret", "ConfigMap", "Service", "Ingress", "NetworkPolicy", "ServiceAccount", "Role", "RoleBinding"),
    *("ResourceQuota", "limitranges.v1.", "resourceclaims.v1.resource.k8s.io"),
    "resourceclaimtemplates.v1.resource.k8s.io",
)
"""The kinds that users create in a namespace. Controllers create Events, Leases and the endpoints of Services."""

DEFAULT_OBJECTS = frozenset(
    {
        *(("ConfigMap", name) for name in ("kube-root-ca.crt", "openshift-service-ca.crt", "istio-ca-root-cert")),
        *(("ServiceAccount", name) for name in ("default", "builder", "deployer")),
        *(("RoleBinding", f"system:{name}") for name in ("deployers", "image-builders", "image-pullers")),
    }
)
"""The objects that Kubernetes, OpenShift and Istio add to each namespace."""

CRD_FIELDS = ("spec.group", "spec.scope", "spec.names.plural", "spec.versions.name", "spec.versions.served")
API_FIELDS = ("spec.group", "spec.version", "spec.service")
MIRRORS = ("roles.v1.authorization.openshift.io", "rolebindings.v1.authorization.openshift.io")
"""The kinds of extension API servers that only show built-in objects in another form."""

MAX_NAMES = 5


def plan_deletion(session: AnySession, cluster: str, namespace: str) -> list[Deletion]:
    """Return the deletion of a namespace, or nothing if meshkit did not create the namespace."""
    found = session.kube[cluster].get(Ref("Namespace", namespace))
    if found is None or not is_managed(found["metadata"]):
        return []
    return [Deletion(cluster, "Namespace", namespace, why="unless it contains your objects", is_final=False)]


def delete_if_unused(session: AnySession, cluster: str, namespace: str, own: Mapping[str, str] | None = None) -> bool:
    """Request the deletion of a namespace, and return whether meshkit did so. Report why a namespace stays.

    ``own`` are the labels of meshkit's ConfigMaps that may go with the namespace.
    """
    if not plan_deletion(session, cluster, namespace):
        return False
    kube = session.kube[cluster]
    try:
        others = _find_users_objects(kube, namespace, own)
    except (ForbiddenError, UnreachableError) as error:  # an extension API server may be down
        session.observe(Note(f"keeping namespace {namespace}, which may contain your objects: {error.text}", cluster))
        return False
    if others:
        session.observe(Note(f"keeping namespace {namespace}, which contains {', '.join(others[:MAX_NAMES])}", cluster))
        return False
    kube.delete(Ref("Namespace", namespace))
    return True


def _find_users_objects(kube: Kube, namespace: str, own: Mapping[str, str] | None) -> list[str]:
    crds = kube.list(CRD, only=CRD_FIELDS)
    kinds = [*BUILT_IN_KINDS, *(get_resources_path(each) for each in crds if each["spec"]["scope"] == "Namespaced")]
    kinds += _list_extension_kinds(kube)
    listed = call_each(partial(_list, kube, namespace), kinds, limit=4)
    return [
        f"{kind.partition('.')[0].lower()}/{metadata['name']}"
        for kind, found in zip(kinds, listed, strict=True)
        for metadata in found
        if _is_users(kind, metadata, own)
    ]


def _list_extension_kinds(kube: Kube) -> list[str]:
    """Return the kinds that extension API servers provide, such as OpenShift's Routes and ImageStreams."""
    apis = [each["spec"] for each in kube.list("APIService", only=API_FIELDS) if each["spec"].get("service")]
    found = call_each(lambda api: kube.list_namespaced_kinds(api["group"], api["version"]), apis, limit=4)
    return [kind for kinds in found for kind in kinds if kind not in MIRRORS]


def _list(kube: Kube, namespace: str, kind: str) -> list[Manifest]:
    try:
        return list(kube.list_metadata(kind, namespace))
    except NotFoundError:  # the cluster doesn't serve this kind
        return []


def _is_users(kind: str, metadata: Manifest, own: Mapping[str, str] | None) -> bool:
    """Return whether an object must stay. An object with an owner goes with that owner, unless it holds data."""
    if kind == CLAIM:
        return True
    if kind == "Secret":
        return not is_own_secret(metadata)
    if (kind, metadata["name"]) in DEFAULT_OBJECTS or metadata.get("deletionTimestamp"):
        return False
    if kind == "ConfigMap":  # meshkit also stores the history of the user's releases in ConfigMaps
        return not (own and own.items() <= (metadata.get("labels") or {}).items())
    return not metadata.get("ownerReferences") and not is_managed(metadata)
