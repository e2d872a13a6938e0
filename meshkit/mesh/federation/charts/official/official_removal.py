"""Uninstall the official chart without leaving objects that can't be deleted.

``helm uninstall`` deletes the controller together with the CRDs, but a CRD can't be deleted while one of its resources
has a finalizer. So the custom resources are deleted first. If the controller can't remove its finalizers, meshkit stops
the controller and removes the finalizers itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.base.config.wording import format_names
from meshkit.base.errors import DeadlineError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.events import Note, Progress
from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul.consul_names import (
    CONSUL_OBJECTS,
    CONSUL_RELEASE,
    CONTROLLER_LOCK,
    INJECTOR,
    INJECTOR_SELECTOR,
    NETWORK_TEST,
    WEBHOOK_KINDS,
    auth_method,
)
from meshkit.mesh.federation.charts.official import custom_resources, pod_webhook, resource_store
from meshkit.mesh.federation.charts.official.custom_resources import RELEASE_NAME_ANNOTATION, Crd, CustomResource
from meshkit.mesh.federation.context import Context

TASK = "remove"
CONTROLLER_TIMEOUT_S = 60.0
"""The time in seconds that the controller has to delete config entries. It retries at least every 5 s."""

FORCE_TIMEOUT_S = 60.0
CONTROL_PLANE_SELECTOR = "managed-by=consul-k8s"
"""The label selector for Secrets that the chart's programs created."""

HOOK_KINDS = ("Job", "RoleBinding", "Role", "ServiceAccount")
"""Kinds of the chart's hooks, which ``helm uninstall`` doesn't delete."""

MAX_NAMES = 5


def list_deletions(context: Context, dc: Datacenter) -> Iterator[Deletion]:
    """Yield the user's custom resources and the chart's Secrets, which meshkit deletes in addition to the release."""
    yield from _describe_user_resources(dc, _find_custom_resources(context, dc))
    for metadata in context.kube[dc.name].list_metadata("Secret", dc.namespace, selector=CONTROL_PLANE_SELECTOR):
        yield Deletion(dc.name, "Secret", metadata["name"], dc.namespace, why="created by Consul's chart")


def _describe_user_resources(dc: Datacenter, resources: Iterable[CustomResource]) -> list[Deletion]:
    return [
        Deletion(dc.name, each.kind, each.ref.name, each.ref.namespace, why="your custom resource")
        for each in resources
        if not (each.is_ours or each.is_kept)
    ]


def check_crds(context: Context, datacenters: Iterable[Datacenter]) -> None:
    """Raise MeshkitError if Helm would delete the gateway classes of other controllers. Skip unreachable clusters."""

    def check(dc: Datacenter) -> None:
        kube = context.kube[dc.name]
        try:
            classes = custom_resources.find_foreign_classes(kube, custom_resources.list_crds(kube), {_get_release(dc)})
        except UnreachableError:
            return
        if classes:
            raise MeshkitError(
                "other controllers use CRDs of the Helm release consul, and uninstalling it would delete their gateway "
                f"classes: {', '.join(classes)}",
                hint="delete these classes. To keep them instead, add the annotation helm.sh/resource-policy=keep to "
                "the CRDs, run meshkit federate with connectInject.apiGateway.manageExternalCRDs=false, and then "
                f"remove the CRDs' annotation {RELEASE_NAME_ANNOTATION}",
                scope=dc.name,
            )

    context.each(check, datacenters)


def delete_custom_resources(context: Context, dc: Datacenter, *, has_primary: bool = True) -> None:
    """Delete the custom resources that depend on this datacenter's Consul, and wait until they are gone."""
    kube = context.kube[dc.name]
    found = tuple(_find_custom_resources(context, dc))
    if not found:
        return
    context.approvals.require(_describe_user_resources(dc, found))
    context.observe(Progress(TASK, f"deleting {len(found)} custom resources", dc.name))
    for resource in found:
        if not (resource.is_deleting or resource.is_kept):
            kube.delete(resource.ref)
    # The controller also deletes the config entries, which may be in another datacenter.
    if has_primary and resource_store.is_controller_available(kube, dc.namespace):
        try:
            context.wait(
                TASK,
                dc.name,
                lambda: _describe_leftovers(_find_custom_resources(context, dc)),
                timeout_s=CONTROLLER_TIMEOUT_S,
            )
        except DeadlineError as error:
            context.observe(Note(f"removing finalizers that the controller did not remove: {error.text}", dc.name))
        else:
            return
    remove_finalizers(context, dc)


def remove_finalizers(context: Context, dc: Datacenter, *, only_deleting: bool = False) -> None:
    """Stop the controller, remove Consul's finalizers and wait until the resources are deleted.

    ``only_deleting`` restricts this to resources whose CRDs are being deleted.
    """
    kube = context.kube[dc.name]
    _remove_webhooks(kube, dc)  # they reject updates while the injector is stopped
    _stop_controller(context, dc)

    def pending() -> str:
        found = tuple(_find_custom_resources(context, dc, only_deleting=only_deleting))
        for resource in found:
            _remove_own_finalizers(kube, resource)
        return _describe_leftovers(found)

    hint = "check which other controllers have finalizers on these resources"
    if context.federation.gitops:
        hint = "remove these resources from Git, so that GitOps doesn't re-create them"
    context.wait(TASK, dc.name, pending, timeout_s=FORCE_TIMEOUT_S, hint=hint)


def delete_remaining(context: Context, dc: Datacenter) -> None:
    """Delete objects that ``helm uninstall`` keeps, and CRDs whose deletion an interrupted run did not complete."""
    kube = context.kube[dc.name]
    namespace = dc.namespace
    if any(crd.is_deleting for crd in _list_own_crds(kube, dc)):
        remove_finalizers(context, dc, only_deleting=True)
    _remove_webhooks(kube, dc)
    kube.delete(Ref("ValidatingWebhookConfiguration", NETWORK_TEST))  # from a killed preflight
    kube.delete(Ref("Lease", CONTROLLER_LOCK, namespace))
    for ref in _find_remaining(kube, namespace):
        kube.delete(ref)


def find_leftovers(kube: Kube, dc: Datacenter) -> Iterator[str]:
    """Yield the remaining objects of the official chart."""
    yield from (f"{custom_resources.CRD_KIND.lower()}/{crd.name}" for crd in _list_own_crds(kube, dc))
    yield from (str(ref) for ref in _find_remaining(kube, dc.namespace))
    # Terminating pods keep a namespace from being deleted, and the injector renews its Lease until it ends.
    for pod in kube.list("Pod", dc.namespace, selector=CONSUL_OBJECTS):
        yield f"pod/{pod['metadata']['name']}"
    if kube.get(Ref("Lease", CONTROLLER_LOCK, dc.namespace)):
        yield f"lease/{CONTROLLER_LOCK}"


def describe_cluster_objects(kube: Kube) -> str:
    """Return the text for the CRDs and webhooks, or an empty string if the cluster has no webhook for pods."""
    if not kube.get(Ref(pod_webhook.KIND, INJECTOR)):
        return ""
    return "the chart's CRDs and webhooks. Pods that ask for a sidecar start only while the injector runs"


def revoke_logins(context: Context, name: str) -> None:
    """Delete the auth method of a removed datacenter in the primary."""
    context.consul(context.federation.primary.name).delete_auth_method(auth_method(name))


def _find_remaining(kube: Kube, namespace: str) -> Iterator[Ref]:
    selectors = dict.fromkeys(HOOK_KINDS, CONSUL_OBJECTS) | {"Secret": CONTROL_PLANE_SELECTOR}
    for kind, selector in selectors.items():
        for found in kube.list(kind, namespace, selector=selector):
            yield Ref(kind, found["metadata"]["name"], namespace)


def _find_custom_resources(
    context: Context, dc: Datacenter, *, only_deleting: bool = False
) -> Iterator[CustomResource]:
    kube = context.kube[dc.name]
    crds = [crd for crd in custom_resources.list_crds(kube) if crd.is_deleting or not only_deleting]
    # Argo CD creates objects without Helm's annotations.
    releases = {_get_release(dc), ""} if context.federation.gitops else {_get_release(dc)}
    return custom_resources.find_dependent_resources(kube, crds, releases)


def _list_own_crds(kube: Kube, dc: Datacenter) -> list[Crd]:
    return [crd for crd in custom_resources.list_crds(kube) if crd.release == _get_release(dc)]


def _get_release(dc: Datacenter) -> str:
    return f"{dc.namespace}/{CONSUL_RELEASE}"


def _describe_leftovers(found: Iterable[CustomResource]) -> str:
    names = [str(resource) for resource in found]
    return f"not deleted yet: {format_names(names, MAX_NAMES)}" if names else ""


def _remove_webhooks(kube: Kube, dc: Datacenter) -> None:
    """Delete the injector's webhooks. All releases use the same webhook names, so check the release."""
    for kind in WEBHOOK_KINDS:
        found = kube.get(Ref(kind, INJECTOR))
        if found and custom_resources.get_helm_release(found) in (_get_release(dc), ""):
            kube.delete(Ref(kind, INJECTOR))


def _stop_controller(context: Context, dc: Datacenter) -> None:
    """Stop the injector, so that it doesn't add its finalizers again."""
    kube = context.kube[dc.name]
    injector = Ref("Deployment", INJECTOR, dc.namespace)
    if kube.get(injector) is None:
        return
    kube.patch(injector, {"spec": {"replicas": 0}})

    def running() -> str:
        replicas = (kube.get(injector) or {}).get("status", {}).get("replicas")
        pods = kube.list("Pod", dc.namespace, selector=INJECTOR_SELECTOR)
        return "injector not stopped yet" if replicas or pods else ""

    context.wait(TASK, dc.name, running, timeout_s=FORCE_TIMEOUT_S)


def _remove_own_finalizers(kube: Kube, resource: CustomResource) -> None:
    if resource.others_finalizers != resource.finalizers:
        try:
            kube.patch(resource.ref, {"metadata": {"finalizers": list(resource.others_finalizers)}})
        except NotFoundError:
            return
        except MeshkitError as error:
            # The API server may call a deleted webhook for a moment.
            if not resource_store.is_webhook_error(error):
                raise
