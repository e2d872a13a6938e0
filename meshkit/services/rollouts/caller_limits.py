"""Check that the proxies' NetworkPolicy neither bypasses the user's policies nor cuts off a load balancer.

When a chart's Service selects the proxies, their policy decides who may call it. Opening it to all namespaces could
bypass a policy that guards the application. Limiting it to namespaces cuts off the Ingresses and load balancers of a
cloud, whose connections come from no pod.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.exposure import EVERYONE, Exposure
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.deploy import rendered_objects
from meshkit.deploy.app_yaml import Expose
from meshkit.deploy.release_plans import Target
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.planning.exposure_objects import is_own
from meshkit.services.expose.pod import proxy_names

RANGES_HINT = (
    "list the addresses of the load balancer, its clients and the nodes next to allowNamespaces. "
    "To admit all addresses, add: allowRanges: [0.0.0.0/0]"
)


def check(context: Context, entry: Expose, old: Exposure, targets: Mapping[str, Target]) -> None:
    """Raise UsageError if an entry admits too many or too few callers. ``targets`` are by datacenter."""
    if entry.allowed is None:
        outdated = [each for each in targets.items() if each[1].is_outdated]
        call_each(partial(_require_no_policy, context, entry.service), outdated)
    elif entry.allowed_ranges is None:
        call_each(partial(_check_target, context, old), targets.items())
        # The policy also changes in the clusters that this rollout leaves out.
        others = [name for name in old.datacenters if name not in targets and not _is_closed(old, name)]
        call_each(partial(_check_running, context, old), others)


def _require_no_policy(context: Context, service: str, item: tuple[str, Target]) -> None:
    """Refuse to open the proxies to all namespaces if that could bypass a NetworkPolicy."""
    name, target = item
    live = context.kube[name].list("NetworkPolicy", target.site.cluster.namespace)
    for each in (*live, *(each for each in target.objects if each["kind"] == "NetworkPolicy")):
        if not is_own(each) and "Ingress" in (get_value(each, "spec.policyTypes") or ["Ingress"]):
            raise UsageError(
                f"callers of Service {service} would bypass NetworkPolicy {each['metadata']['name']} through "
                "the proxies",
                f"let the policy admit pods with the label {proxy_names.SELECTOR}, "
                "and list the other namespaces that may call the Service: allowNamespaces: []",
                scope=name,
            )


def _check_target(context: Context, old: Exposure, item: tuple[str, Target]) -> None:
    """Refuse to cut off callers outside the cluster. If an earlier rollout has done that, only warn."""
    name, target = item
    release = target.site.record.name
    live = _list_ingresses(context, name, old.namespace)
    foreign = [each for each in live if not rendered_objects.belongs_to(each, release, old.namespace)]
    reason = _describe_access(context, name, old, [*target.objects, *foreign])
    if not reason:
        return
    if _is_closed(old, name) and _describe_access(context, name, old, [*target.site.current.objects, *foreign]):
        text = f"Service {old.hostname} {reason}, but allowNamespaces admits only pods. To change that, {RANGES_HINT}"
        context.observe(Note(text, name))
    else:
        raise _create_error(old, reason, name)


def _check_running(context: Context, old: Exposure, name: str) -> None:
    service = context.kube[name].get(Ref("Service", old.hostname, old.namespace))
    live = _list_ingresses(context, name, old.namespace)
    if service and (reason := describe_outside_access(service, live, context.get_cluster(name).platform)):
        raise _create_error(old, reason, name)


def _is_closed(old: Exposure, datacenter: str) -> bool:
    """Return whether a datacenter's proxies already admit only pods."""
    return datacenter in old.datacenters and EVERYONE not in old.allowed and not old.allowed_ranges


def _describe_access(context: Context, datacenter: str, exposure: Exposure, objects: Sequence[Manifest]) -> str:
    service = rendered_objects.get_services(objects).get(exposure.hostname)
    platform = context.get_cluster(datacenter).platform
    return describe_outside_access(service, objects, platform) if service else ""


def _list_ingresses(context: Context, datacenter: str, namespace: str) -> list[Manifest]:
    try:
        found = context.kube[datacenter].list("Ingress", namespace)
    except ForbiddenError:
        text = f"can't check whether allowNamespaces cuts off an Ingress in namespace {namespace}: permission denied"
        context.observe(Note(text, datacenter))
        return []
    return [{"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", **each} for each in found]


def _create_error(exposure: Exposure, reason: str, datacenter: str) -> UsageError:
    text = f"allowNamespaces would cut off all callers outside the cluster: Service {exposure.hostname} {reason}"
    return UsageError(text, RANGES_HINT, scope=datacenter)


CLOUD_CLASSES = ("alb", "gce", "azure")
"""Words in the usual class names of the clouds' Ingresses, as in gce-internal and azure/application-gateway."""

CLOUD_ANNOTATIONS = ("alb.ingress.kubernetes.io/", "appgw.ingress.kubernetes.io/", "alb.networking.azure.io/")
"""Prefixes that show a cloud's controller, whatever the name of its class."""


def find_ingresses(objects: Iterable[Manifest], service: str) -> list[Manifest]:
    """Return the Ingresses that have a Service as a backend."""
    return [each for each in objects if each["kind"] == "Ingress" and service in _list_backends(each)]


def is_from_cloud(ingress: Manifest, platform: str) -> bool:
    """Return whether a cloud's load balancer serves an Ingress. Its connections come from no pod."""
    annotations = ingress["metadata"].get("annotations") or {}
    name = str(annotations.get("kubernetes.io/ingress.class") or get_value(ingress, "spec.ingressClassName") or "")
    if not name and platform == "gke":  # GKE's controller serves Ingresses without a class
        return True
    has_word = any(word in CLOUD_CLASSES for word in name.replace("/", "-").split("-"))
    return has_word or any(key.startswith(CLOUD_ANNOTATIONS) for key in annotations)


def describe_outside_access(service: Manifest, objects: Iterable[Manifest], platform: str) -> str:
    """Return why a Service gets connections from addresses outside the cluster, or an empty string."""
    kind = get_value(service, "spec.type")
    if kind in ("LoadBalancer", "NodePort"):
        return f"has the type {kind}"
    if get_value(service, "spec.externalIPs"):
        return "has external IPs"
    for each in find_ingresses(objects, get_name(service)):
        if is_from_cloud(each, platform):
            return f"is a backend of the cloud's Ingress {get_name(each)}"
    return ""


def _list_backends(ingress: Manifest) -> Iterator[str | None]:
    yield get_value(ingress, "spec.defaultBackend.service.name")
    for rule in get_value(ingress, "spec.rules") or ():
        for path in get_value(rule, "http.paths") or ():
            yield get_value(path, "backend.service.name")
