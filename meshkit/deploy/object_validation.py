"""Let the API server validate the objects of the next revision with dry runs. Change nothing."""

from __future__ import annotations

import re
from collections.abc import Iterator

from meshkit.base.errors import MeshkitError, NotFoundError, UnreachableError, UsageError
from meshkit.clusters.backends import kube_requests
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.deploy import release_values
from meshkit.deploy.chart_contents import CRD
from meshkit.deploy.preview import CORRECT_HINT
from meshkit.deploy.rendered_objects import get_events, get_title
from meshkit.deploy.target import Target

INVALID = re.compile(r"cannot be handled as| is invalid: (?!.*allocate)")
"""Refusals that depend only on the object. A running Service has already allocated its own address and node ports."""

IMMUTABLE = re.compile(r"field is immutable|updates to statefulset spec for fields other than")
FIXED_FIELDS = {
    ("apps/v1", "Deployment"): ("selector",),
    ("apps/v1", "DaemonSet"): ("selector",),
    ("apps/v1", "StatefulSet"): ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"),
    ("batch/v1", "Job"): ("template",),
}
"""The fields of ``spec`` that charts often change, although Kubernetes refuses that."""

BUILT_IN_GROUPS = ("", "apps", "autoscaling", "batch", "policy", "networking.k8s.io", "rbac.authorization.k8s.io")
MUTATORS = (CRD, "MutatingWebhookConfiguration")


def validate(kube: Kube, target: Target, *, has_needs: bool) -> Target:
    """Return the target with the API server's warnings. Raise UsageError if it is certain to refuse an object.

    Leave webhooks and quotas to the rollout, because hooks and earlier releases can change them.
    """
    site = target.site
    values = dict(target.wanted.values)
    installed = site.current if site.current.status == "deployed" else site.revisions.read(site.deployed)
    old = {(get_title(each), each["metadata"].get("namespace")): each for each in installed.objects}
    has_hooks = any(event.startswith("pre-") for each in target.hooks for event in get_events(each))
    can_change_rules = has_needs or has_hooks or any(each["kind"] in MUTATORS for each in target.objects)

    def check(manifest: Manifest) -> Iterator[str]:
        title = get_title(manifest)
        before = old.get((title, manifest["metadata"].get("namespace")))
        if manifest == before or not (ref := kube.locate(manifest, site.cluster.namespace)):
            return
        refusal, warnings = _try_create(kube, ref, manifest)
        is_certain = not can_change_rules or manifest["apiVersion"].rpartition("/")[0] in BUILT_IN_GROUPS
        hint = CORRECT_HINT
        if before and not refusal:
            refusal = _try_change(kube, ref, before, manifest)
            is_certain = not has_hooks  # a hook can delete the object
            hint = "keep the field's earlier value, or give the object another name"
        if refusal and is_certain:
            text = f"Kubernetes refuses {title} of release {site.record.name}: {release_values.hide(refusal, values)}"
            raise UsageError(text, hint, scope=site.cluster.name)
        if refusal:
            warnings.append(f"Kubernetes refuses it now, but the rollout may change that: {refusal}")
        yield from (f"{title}: {release_values.hide(each, values)}" for each in warnings)

    found = call_each(lambda each: list(check(each)), target.objects, limit=4)
    return target.warn(*(text for texts in found for text in texts))


def _try_create(kube: Kube, ref: Ref, manifest: Manifest) -> tuple[str, list[str]]:
    """Return why an object is invalid, or an empty string, and the API server's warnings."""

    def create(namespace: str) -> None:
        kube.validate(manifest | {"metadata": manifest["metadata"] | {"namespace": namespace}})

    warnings: list[str] = []
    try:
        try:
            with kube_requests.collect_warnings() as warnings:
                create(ref.namespace)
        except NotFoundError:
            # The namespace doesn't exist yet. Only for pods and claims does validity depend on the namespace.
            if ref.namespace and ref.kind not in ("Pod", "PersistentVolumeClaim"):
                create("default")
    except UnreachableError:
        raise
    except MeshkitError as error:
        return error.text if INVALID.search(error.text) else "", warnings
    return "", warnings


def _try_change(kube: Kube, ref: Ref, old: Manifest, new: Manifest) -> str:
    """Return why the API server refuses the change of an immutable field, or an empty string."""
    before = old.get("spec") or {}
    after = new.get("spec") or {}
    fields = FIXED_FIELDS.get((new["apiVersion"], new["kind"]), ())
    changed = {key: after[key] for key in fields if after.get(key) and after[key] != before.get(key)}
    try:
        if changed:
            kube.preview_patch(ref, {"spec": changed})
    except UnreachableError:
        raise
    except MeshkitError as error:
        if IMMUTABLE.search(error.text):
            return f"an upgrade can't change spec.{', spec.'.join(changed)}"
    return ""
