"""Find the data that a write would delete. Plans and the guard call the same functions, so that they agree."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import ForbiddenError, NotFoundError
from meshkit.base.kubernetes import MANAGED, get_value
from meshkit.base.model.changes import PROTECTED_KINDS, RELEASE, Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.concurrent_calls import call_each

CRD = "CustomResourceDefinition"
CLAIM = "PersistentVolumeClaim"
NAMESPACED_KINDS = (CLAIM, "Secret")
NUMEROUS_KINDS = ("Namespace", "PersistentVolume")
HELM_SELECTOR = "app.kubernetes.io/managed-by=Helm"
RESERVED_SECRETS = re.compile(
    r"meshkit-(ca|ca-key|server-cert|gossip|state|proxy|(bootstrap|replication|agent|dns|mesh-gateway|probe)-token)"
    r"|meshkit-future-certs|meshkit-proxy-(cache|junction)|meshkit-observer|digits-mesh"
)
"""The names of the Secrets that meshkit creates. A label alone isn't enough, because a user's copy has it too."""

REVISION_SECRET = re.compile(r"sh\.helm\.release\.v1\.(.+)\.v\d+")
KEEP_ANNOTATION = "helm.sh/resource-policy"


def is_managed(metadata: Manifest) -> bool:
    """Return whether an object has meshkit's label."""
    return MANAGED.items() <= (metadata.get("labels") or {}).items()


def is_own_secret(metadata: Manifest) -> bool:
    """Return whether meshkit created a Secret."""
    return is_managed(metadata) and bool(RESERVED_SECRETS.fullmatch(metadata["name"]))


def is_users_secret(metadata: Manifest) -> bool:
    """Return whether a Secret is neither meshkit's nor a revision of a Helm release."""
    return not is_own_secret(metadata) and not REVISION_SECRET.fullmatch(metadata["name"])


def get_resources_path(crd: Manifest) -> str:
    """Return the kind of a CRD's resources as ``plural.version.group``."""
    spec = crd["spec"]
    version = next((each for each in spec["versions"] if each.get("served")), spec["versions"][0])
    return f"{spec['names']['plural']}.{version['name']}.{spec['group']}"


@dataclass(frozen=True)
class ProtectedObjects:
    """The objects of one cluster that a command may delete only if its plan has named them."""

    cluster: str
    kube: Kube

    def find_for_delete(self, ref: Ref) -> list[Deletion]:
        """Return what the deletion of an object takes: the object itself, and the data in a namespace or of a CRD."""
        kind = _get_protected_kind(ref.kind)
        if not kind or (kind == "Secret" and REVISION_SECRET.fullmatch(ref.name)):
            return []
        itself = Deletion(self.cluster, kind, ref.name, ref.namespace)
        try:
            found = self.kube.get(ref)
        except ForbiddenError:  # the permission to delete doesn't include this one
            if kind in (CRD, "Namespace"):
                raise
            return [itself]
        if found is None or (kind == "Secret" and is_own_secret(found["metadata"])):
            return []
        if kind == "Namespace":
            return [replace(itself, is_final=False), *self._find_in_namespace(ref.name)]
        return [itself, *self._find_resources(found)] if kind == CRD else [itself]

    def find_for_write(self, ref: Ref, body: Manifest, *, is_apply: bool) -> list[Deletion]:
        """Return the keys of a user's Secret that a merge patch or a server-side apply removes or overwrites."""
        if _get_protected_kind(ref.kind) != "Secret" or REVISION_SECRET.fullmatch(ref.name):
            return []
        if not is_apply and not body.keys() & {"data", "stringData"}:
            return []
        found = self.kube.get(ref)
        if found is None or is_own_secret(found["metadata"]):
            return []
        before = found.get("data") or {}
        written = dict(body.get("data") or {})
        for key, text in (body.get("stringData") or {}).items():
            written[key] = None if text is None else base64.b64encode(text.encode()).decode()
        if is_apply:
            written = dict.fromkeys(_list_applied_keys(found)) | written
        elif body.get("data", {}) is None:
            written = dict.fromkeys(before) | written
        lost = (key for key, value in before.items() if value and written.get(key, value) != value)
        return [Deletion(self.cluster, "Secret", ref.name, ref.namespace, key) for key in lost]

    def find_for_uninstall(self, release: str, namespace: str) -> list[Deletion]:
        """Return an existing release with its protected objects.

        These include objects with the annotation to keep them, because Helm reads it from the chart's manifest.
        """
        itself = Deletion(self.cluster, RELEASE, release, namespace, is_final=False)  # it stores only settings
        refs = [ref for ref, _ in self._list_of_release(release, namespace)]
        return [itself, *self._find_for_refs(refs, f"part of Helm release {release}")]

    def list_removable(self, release: str, namespace: str) -> list[Ref]:
        """Return the protected objects that Helm deletes if a release's next revision doesn't contain them."""
        return [
            ref
            for ref, metadata in self._list_of_release(release, namespace)
            if metadata["annotations"].get(KEEP_ANNOTATION) != "keep"
        ]

    def find_for_upgrade(self, release: str, removable: Sequence[Ref], rendered: Sequence[Manifest]) -> list[Deletion]:
        """Return what an upgrade to the ``rendered`` objects takes. ``removable`` comes from ``list_removable``."""
        staying = {(each["kind"], each["metadata"]["name"]) for each in rendered}
        dropped = [ref for ref in removable if (ref.kind, ref.name) not in staying]
        return self._find_for_refs(dropped, f"no longer part of Helm release {release}")

    def _find_for_refs(self, refs: Sequence[Ref], why: str) -> list[Deletion]:
        return [replace(each, why=each.why or why) for ref in refs for each in self.find_for_delete(ref)]

    def _list_of_release(self, release: str, namespace: str) -> Iterator[tuple[Ref, Manifest]]:
        owner = {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace}
        for listed in call_each(partial(self._list_kind, namespace), PROTECTED_KINDS):
            for ref, metadata in listed:
                if owner.items() <= (metadata.get("annotations") or {}).items():
                    yield ref, metadata

    def _list_kind(self, namespace: str, kind: str) -> list[tuple[Ref, Manifest]]:
        place = namespace if kind in NAMESPACED_KINDS else ""
        selector = HELM_SELECTOR if kind in NUMEROUS_KINDS else ""
        try:
            listed = self.kube.list_metadata(kind, place, selector=selector)
        except ForbiddenError:  # a team may have rights only within the namespace, and so has its helm
            return []
        return [(Ref(kind, metadata["name"], place), metadata) for metadata in listed]

    def _find_in_namespace(self, namespace: str) -> Iterator[Deletion]:
        why = f"namespace {namespace} is deleted"
        for metadata in self.kube.list_metadata(CLAIM, namespace):
            yield Deletion(self.cluster, CLAIM, metadata["name"], namespace, why=why)
        releases = set()
        for metadata in self.kube.list_metadata("Secret", namespace):
            if revision := REVISION_SECRET.fullmatch(metadata["name"]):
                releases.add(revision[1])
            elif is_users_secret(metadata):
                yield Deletion(self.cluster, "Secret", metadata["name"], namespace, why=why)
        yield from (Deletion(self.cluster, RELEASE, name, namespace, why=why) for name in sorted(releases))

    def _find_resources(self, crd: Manifest) -> list[Deletion]:
        try:
            listed = self.kube.list_metadata(get_resources_path(crd))
        except NotFoundError:  # the CRD isn't established, or was deleted in the meantime
            return []
        kind = crd["spec"]["names"]["kind"]
        return [
            Deletion(self.cluster, kind, each["name"], each.get("namespace", ""), why="its CRD is deleted")
            for each in listed
            if not is_managed(each)
        ]


def _get_protected_kind(kind: str) -> str:
    """Return the protected kind that a reference names, also as ``plural.version.group``, or an empty string."""
    if "." not in kind:
        return kind if kind in PROTECTED_KINDS else ""
    plural, _, group = kind.split(".", 2)
    return next((each for each in PROTECTED_KINDS if (KINDS[each][1], _get_group(each)) == (plural, group)), "")


def _get_group(kind: str) -> str:
    return KINDS[kind][0].rpartition("/")[0]


def _list_applied_keys(secret: Manifest) -> Iterator[str]:
    """Yield the keys that meshkit has applied before. The API server removes them if the next apply omits them."""
    for entry in secret["metadata"].get("managedFields") or ():
        if (entry.get("manager"), entry.get("operation")) == ("meshkit", "Apply"):
            fields: Mapping[str, object] = get_value(entry, "fieldsV1.f:data") or {}
            yield from (name.removeprefix("f:") for name in fields)
