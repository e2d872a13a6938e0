"""Find the data that Helm would delete or overwrite in an upgrade, a rollback or an uninstall. Change nothing."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Literal, NamedTuple

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.changes import PROTECTED_KINDS, RELEASE, Deletion
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.protected_objects import CLAIM, CRD, KEEP_ANNOTATION
from meshkit.deploy.helm_revisions import Revision, Site
from meshkit.deploy.release_plans import Target
from meshkit.deploy.rendered_objects import get_events, get_title

CONTENTS = {
    CLAIM: "with its volume, unless that is retained",
    "Namespace": "with everything in it",
    "CustomResourceDefinition": "with all its resources in the cluster",
}


class Loss(NamedTuple):
    """A deletion. ``cause`` is the object of the release whose removal causes it, if there is one."""

    deletion: Deletion
    cause: Manifest | None = None


@dataclass(frozen=True)
class Transition:
    """A run of Helm that replaces the ``old`` objects with the ``new`` ones. ``event`` selects the hooks."""

    kube: Kube
    site: Site
    event: Literal["install", "upgrade", "rollback", "delete"]
    old: Sequence[Manifest] = field(repr=False)
    new: Sequence[Manifest] = field(repr=False)
    hooks: Sequence[Manifest] = field(repr=False)

    def find_losses(self) -> list[Loss]:
        """Return what the run deletes, according to the objects that exist now."""
        found = [*self._find_objects(), *self._find_dependents(), *self._find_keys(), *self._find_hooks()]
        found += self._find_scaled_claims()
        if self.event == "delete" and self.site.current.chart:
            found.insert(0, Loss(self._describe_release()))
        return found

    def find_deletions(self) -> list[Deletion]:
        """Return the deletions of ``find_losses``."""
        return [each.deletion for each in self.find_losses()]

    def find_kept(self) -> list[Manifest]:
        """Return the objects that leave the release, but stay in the cluster."""
        return [each for each in self._removed if self._is_kept(each) and self._read(each)]

    def find_new_data(self) -> list[Deletion]:
        """Return the release and the objects with data that don't exist yet, which a rollback would delete."""
        new = [each for each in self.new if each["kind"] in PROTECTED_KINDS and not is_kept(each)]
        found = [self._describe(each) for each in new if not self._read(each)]
        return found if self.site.current.chart else [self._describe_release(), *found]

    def find_new_values(self) -> list[Deletion]:
        """Return the keys of Secrets and the hooks that the run gives new values, which a rollback would replace."""
        found = []
        for each in (*self.new, *self.hooks):
            if each["kind"] != "Secret":
                continue
            live = read_data(self._read(each) or {})
            keys = [key for key, value in read_data(each).items() if live.get(key) != value]
            if each in self.hooks:
                keys = [""] if keys else []
            found += [replace(self._describe(each), key=key, is_final=False) for key in keys]
        return found

    def find_returning(self) -> list[Manifest]:
        """Return the new objects that exist although they aren't among the old ones."""
        old = set(map(self._identify, self.old))
        return [each for each in self.new if self._identify(each) not in old and self._read(each)]

    @cached_property
    def _removed(self) -> list[Manifest]:
        new = set(map(self._identify, self.new))
        return [each for each in self.old if self._identify(each) not in new]

    def _find_objects(self) -> Iterator[Loss]:
        for each in self._removed:
            if each["kind"] in PROTECTED_KINDS and (live := self._read(each)) and not self._is_kept(each):
                deletion = self._describe(each)
                if is_kept(live):
                    deletion = replace(deletion, why=f"an uninstall keeps it only if the chart sets {KEEP_ANNOTATION}")
                elif each["kind"] == "Secret" and self.event != "delete":
                    deletion = replace(deletion, is_final=read_data(live) != read_data(each))
                yield Loss(deletion, each)

    def _find_dependents(self) -> Iterator[Loss]:
        """Yield the claims and Secrets that Kubernetes deletes with their owner, such as a StatefulSet."""
        owners = {self._identify(each): each for each in self._removed}
        for namespace in {namespace for _, namespace, _ in owners if namespace}:
            for kind in (CLAIM, "Secret"):
                for metadata in self._list(kind, namespace):
                    references = metadata.get("ownerReferences") or ()
                    keys = [(each["kind"], namespace, each["name"]) for each in references]
                    if keys and all(key in owners and not self._is_kept(owners[key]) for key in keys):
                        owner = owners[keys[0]]
                        why = f"belongs to {get_title(owner)}"
                        yield Loss(Deletion(self.site.cluster.name, kind, metadata["name"], namespace, why=why), owner)

    def _find_keys(self) -> Iterator[Loss]:
        """Yield the keys of Secrets that Helm changes. Helm leaves keys alone that no revision has set."""
        old = {self._identify(each): each for each in self.old}
        for each in self.new:
            if each["kind"] != "Secret" or not (live := self._read(each)):
                continue
            before = old.get(self._identify(each), {})
            wanted = dict.fromkeys(before.get("data") or ()) | read_data(each)
            for key, value in read_data(live).items():
                if value and wanted.get(key, value) != value:
                    is_stored = read_data(before).get(key) == value
                    why = "removed" if wanted[key] is None else "overwritten"
                    why += "" if is_stored else ", and its value is not from the chart"
                    yield Loss(replace(self._describe(each), key=key, why=why, is_final=not is_stored))

    def _find_hooks(self) -> Iterator[Loss]:
        for each in self.hooks:
            annotations = each["metadata"]["annotations"]
            policy = str(annotations.get("helm.sh/hook-delete-policy") or "before-hook-creation")
            is_due = {f"pre-{self.event}", f"post-{self.event}"} & get_events(each)
            is_replaced = is_due and "before-hook-creation" in policy
            # Helm never deletes a CRD that is a hook.
            if not is_replaced or each["kind"] not in PROTECTED_KINDS or each["kind"] == CRD:
                continue
            live = self._read(each)
            is_secret = each["kind"] == "Secret"
            if live and not (is_secret and read_data(live) == read_data(each)):
                is_stored = is_secret and read_data(live) in map(read_data, self._list_secret_hooks())
                why = "a hook, which Helm deletes and creates again"
                yield Loss(replace(self._describe(each), why=why, is_final=not is_stored))

    def _list_secret_hooks(self) -> list[Manifest]:
        return [each for each in self.site.current.hook_objects if each["kind"] == "Secret"]

    def _find_scaled_claims(self) -> Iterator[Loss]:
        old = {self._identify(each): each for each in self.old}
        for each in self.new:
            if each["kind"] != "StatefulSet" or not (live := self._read(each)):
                continue
            removed = dict.fromkeys(old.get(self._identify(each), {}).get("spec", ()))
            after = {"spec": live["spec"] | removed | each["spec"]}
            if not deletes_claims_when_scaled(after):
                continue
            namespace = live["metadata"]["namespace"]
            why = f"{get_title(each)} no longer has its pod"
            for template in get_value(live, "spec.volumeClaimTemplates") or ():
                for number in sorted(_list_ordinals(live) - _list_ordinals(after)):
                    name = f"{get_name(template)}-{get_name(each)}-{number}"
                    yield Loss(Deletion(self.site.cluster.name, CLAIM, name, namespace, why=why))

    def _is_kept(self, manifest: Manifest) -> bool:
        """Return whether Helm keeps an object. An uninstall reads only the revision, and other runs only the object."""
        return is_kept(manifest if self.event == "delete" else self._read(manifest) or {})

    def _identify(self, manifest: Manifest) -> tuple[str, str, str]:
        ref = self._locate(manifest)
        return manifest["kind"], ref.namespace if ref else "", get_name(manifest)

    def _describe(self, manifest: Manifest) -> Deletion:
        kind, namespace, name = self._identify(manifest)
        return Deletion(self.site.cluster.name, kind, name, namespace, why=CONTENTS.get(kind, ""))

    def _describe_release(self) -> Deletion:
        _, namespace, name = self.site.release
        return Deletion(self.site.cluster.name, RELEASE, name, namespace, why="with all revisions and their values")

    def _locate(self, manifest: Manifest) -> Ref | None:
        return self.kube.locate(manifest, self.site.cluster.namespace)

    def _read(self, manifest: Manifest) -> Manifest | None:
        ref = self._locate(manifest)
        return self.kube.get(ref) if ref else None

    def _list(self, kind: str, namespace: str) -> Iterable[Manifest]:
        with suppress(ForbiddenError):  # a team whose charts have no claims needs no access to claims
            return self.kube.list_metadata(kind, namespace)
        return ()


def plan_upgrade(kube: Kube, target: Target) -> Transition:
    """Return the run that installs a target. Without a preview, expect the objects to stay as they are."""
    site = target.site
    old = site.read_applied().objects
    event: Literal["install", "upgrade"] = "upgrade" if site.current.chart else "install"
    return Transition(
        kube=kube,
        site=site,
        event=event,
        old=old,
        new=target.objects if target.is_previewed else old,
        hooks=target.hooks,
    )


def plan_rollback(kube: Kube, site: Site, goal: Revision) -> Transition:
    """Return the run that restores a revision. The revision ABSENT uninstalls the release."""
    if goal.number:
        return Transition(
            kube, site, event="rollback", old=site.current.objects, new=goal.objects, hooks=goal.hook_objects
        )
    return Transition(kube, site, event="delete", old=site.current.objects, new=(), hooks=site.current.hook_objects)


def is_kept(manifest: Manifest) -> bool:
    """Return whether an object has Helm's annotation against deletion."""
    return bool((get_value(manifest, "metadata.annotations") or {}).get(KEEP_ANNOTATION) == "keep")


def deletes_claims_when_scaled(manifest: Manifest) -> bool:
    """Return whether an object is a StatefulSet that deletes the claims of the pods that it removes."""
    return bool(get_value(manifest, "spec.persistentVolumeClaimRetentionPolicy.whenScaled") == "Delete")


def read_data(secret: Manifest) -> dict[str, str | None]:
    """Return the values of a Secret in Base64, including those of ``stringData``."""
    data = {key: value and "".join(str(value).split()) for key, value in (secret.get("data") or {}).items()}
    texts = secret.get("stringData") or {}
    return data | {key: base64.b64encode(str(text or "").encode()).decode() for key, text in texts.items()}


def _list_ordinals(stateful_set: Manifest) -> set[int]:
    first = get_value(stateful_set, "spec.ordinals.start") or 0
    replicas = get_value(stateful_set, "spec.replicas")
    return {*range(first, first + (1 if replicas is None else replicas))}
