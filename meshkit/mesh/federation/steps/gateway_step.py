"""Create a load balancer Service for the mesh gateways of each cluster, and wait for its address.

The addresses are known before the installation, so all datacenters can be installed at the same time. If a cloud
gives a load balancer a host name, this step also waits until the host name resolves.

On AWS, a label on the namespace gives new gateway pods a readiness gate. They then become ready only when the load
balancer uses them. So rolling updates and node drains wait for the load balancer, also without meshkit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.pod_problems import read_events
from meshkit.mesh.consul import gateway_service
from meshkit.mesh.consul.consul_names import GATEWAY_SERVICE
from meshkit.mesh.federation import mesh_components, mesh_manifests
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context

TASK = "gateways"
EVENTS_SHOWN = 5


def plan(context: Context) -> tuple[Change, ...]:
    """Return the Services that are missing, not up to date or without an address.

    Raise MeshkitError if an internal gateway has a public address.
    """
    context.each(lambda dc: _refuse_public_address(context, dc))
    found = context.each(lambda dc: (find_gate_change(context, dc), find_change(context, dc)))
    return tuple(change for changes in found.values() for change in changes if change)


def act(context: Context) -> None:
    """Apply the Services and wait until each has an address."""
    context.each(lambda dc: _ensure(context, dc))


def exclude_unready_pods(context: Context, datacenter: Datacenter) -> None:
    """Make the Service send traffic only to ready gateways. Call this after a gateway has become ready."""
    kube = context.kube[datacenter.name]
    found = kube.get(_ref(datacenter))
    if found and _is_early(found):
        kube.apply(mesh_manifests.create_gateway_service(datacenter, found))


def find_change(context: Context, datacenter: Datacenter) -> Change | None:
    """Return the change that a datacenter's Service needs, or None if it is up to date and has an address."""
    found = context.kube[datacenter.name].get(_ref(datacenter))
    what = f"Service {GATEWAY_SERVICE}, port {datacenter.gateway_port}"
    if found is None:
        return Change("create", what, datacenter.name)
    if gateway_service.needs_new_load_balancer(datacenter, found):
        kind = "internal" if datacenter.gateway_internal else "public"
        return Change("replace", what, datacenter.name, f"the new {kind} load balancer will have another address")
    if _differs(context, datacenter, found):
        return Change("update", what, datacenter.name)
    if not gateway_service.get_address(datacenter, found):
        return Change("await", "address of the mesh gateway", datacenter.name)
    return None


def _differs(context: Context, datacenter: Datacenter, found: Manifest) -> bool:
    wanted = mesh_manifests.create_gateway_service(datacenter, found)
    outdated = _is_early(found) and not _wants_early(context, datacenter)
    return outdated or mesh_manifests.needs_apply(wanted, found) or gateway_service.has_other_options(datacenter, found)


def _is_early(service: Manifest) -> bool:
    """Return whether a Service sends traffic to pods that are not ready."""
    return bool(service["spec"].get("publishNotReadyAddresses"))


def _wants_early(context: Context, datacenter: Datacenter) -> bool:
    if not get_chart(context.federation).gateways.are_ready_late:
        return False
    # Secondaries would wait for the primary's gateway although it already works.
    deployment = mesh_components.GATEWAYS.read(context, datacenter)
    return not (deployment and deployment.get("status", {}).get("availableReplicas"))


def _ensure(context: Context, datacenter: Datacenter) -> None:
    enable_readiness_gates(context, datacenter)
    kube = context.kube[datacenter.name]
    found = kube.get(_ref(datacenter))
    if found and gateway_service.needs_new_load_balancer(datacenter, found):
        _remove(context, datacenter)
        found = None
    early = _wants_early(context, datacenter)
    if found is None or _is_early(found) != early or _differs(context, datacenter, found):
        kube.apply(mesh_manifests.create_gateway_service(datacenter, found, early=early))
    _wait_for_address(context, datacenter)
    _wait_for_name(context, datacenter)
    _refuse_public_address(context, datacenter)


def _refuse_public_address(context: Context, datacenter: Datacenter) -> None:
    """Raise MeshkitError if the cloud has given a public address to a Service that asks for an internal one."""
    found = context.kube[datacenter.name].get(_ref(datacenter)) if datacenter.gateway_internal else None
    if found is None or gateway_service.needs_new_load_balancer(datacenter, found):
        return
    if address := gateway_service.find_public_address(found, context.resolve):
        raise MeshkitError(
            f"the load balancer of the internal gateway has the public address {address}",
            hint="check gatewayAnnotations. If your private network uses this range, set gatewayInternal: false and "
            "your own annotations. Otherwise, delete the load balancer and run the command again to get a new address: "
            f"{kubectl(datacenter.context, datacenter.namespace)} delete service {GATEWAY_SERVICE}",
            scope=datacenter.name,
        )


def _remove(context: Context, datacenter: Datacenter) -> None:
    """Delete the Service and wait, because its finalizer keeps it until the cloud has deleted the load balancer."""
    kube = context.kube[datacenter.name]
    kube.delete(_ref(datacenter))
    context.wait(
        TASK,
        datacenter.name,
        lambda: "load balancer not deleted yet" if kube.get(_ref(datacenter)) else "",
        hint=f"find out why the load balancer still exists: {_create_command(datacenter)}",
    )


def _wait_for_address(context: Context, datacenter: Datacenter) -> None:
    """Wait for the Service's address. Errors contain its events, where clouds report problems."""
    kube = context.kube[datacenter.name]
    balancer = get_catalog().load_balancers.get(datacenter.load_balancer)
    kind = balancer.address_type if balancer else "address"
    advice = (balancer and balancer.no_address) or "install a load balancer such as MetalLB if the cluster has none"
    try:
        context.wait(
            TASK,
            datacenter.name,
            lambda: "" if _get_address(kube, datacenter) else f"load balancer has no {kind} yet",
            hint=f"{advice}, or set datacenters.{datacenter.name}.gatewayAddress in mesh.yaml. "
            f"To see the Service's events, run: {_create_command(datacenter)}",
        )
    except DeadlineError as error:
        error.detail = "\n".join(_describe_events(kube, datacenter))
        raise


def _wait_for_name(context: Context, datacenter: Datacenter) -> None:
    """Wait until a load balancer's host name resolves. A name from the user may resolve only in the clusters."""
    name = _get_address(context.kube[datacenter.name], datacenter)
    if not gateway_service.is_hostname(name) or context.resolve(name):
        return
    if datacenter.gateway_address:
        context.observe(
            Note(f"{name} does not resolve on this machine, but must resolve in the clusters", datacenter.name)
        )
        return
    # DNS servers return the name a minute or two after the load balancer reports it.
    context.wait(
        TASK,
        datacenter.name,
        lambda: "" if context.resolve(name) else f"load balancer's host name {name} does not resolve yet",
        hint="check in the cloud's console that the load balancer is active, and check this machine's DNS",
    )


def _describe_events(kube: Kube, datacenter: Datacenter) -> Iterator[str]:
    """Yield the Service's latest events, oldest first, if the credentials may read events."""
    with suppress(MeshkitError):
        found = read_events(kube, datacenter.namespace, GATEWAY_SERVICE)
        for event in [event for event in found if event["involvedObject"]["kind"] == "Service"][-EVENTS_SHOWN:]:
            yield f"event {event.get('reason', '')}: {' '.join(str(event.get('message', '')).split())}"


def _get_address(kube: Kube, datacenter: Datacenter) -> str:
    return mesh_components.read_gateway_address(kube, datacenter, kube.get(_ref(datacenter)))


def _create_command(datacenter: Datacenter) -> str:
    return f"{kubectl(datacenter.context, datacenter.namespace)} describe service {GATEWAY_SERVICE}"


def _ref(datacenter: Datacenter) -> Ref:
    return Ref("Service", GATEWAY_SERVICE, datacenter.namespace)


CONTROLLER = "aws-controller"
AUTO_MODE = "aws-auto-mode"
GATE_LABELS = {
    CONTROLLER: "elbv2.k8s.aws/pod-readiness-gate-inject",
    AUTO_MODE: "eks.amazonaws.com/pod-readiness-gate-inject",
}
"""The namespace's label for each type of load balancer that has pods as targets."""

WEBHOOKS = Ref("MutatingWebhookConfiguration", "aws-load-balancer-webhook")
POD_WEBHOOK = "mpod.elbv2.k8s.aws"


def find_gate_change(context: Context, datacenter: Datacenter) -> Change | None:
    """Return the change that adds the label, or None.

    Leave the user's own namespace and the user's value of the label as they are.
    """
    kube = context.kube[datacenter.name]
    label = GATE_LABELS.get(datacenter.load_balancer)
    namespace = kube.get(Ref("Namespace", datacenter.namespace)) if label else None
    labels = (namespace or {}).get("metadata", {}).get("labels") or {}
    if label in labels or not MANAGED.items() <= labels.items():
        return None
    if datacenter.load_balancer == CONTROLLER and not _is_webhook_optional(kube):
        return None
    return Change("update", f"namespace {datacenter.namespace}", datacenter.name, "readiness gates are not enabled")


def enable_readiness_gates(context: Context, datacenter: Datacenter) -> None:
    """Add the label to the namespace if ``find_gate_change`` asks for it."""
    if find_gate_change(context, datacenter):
        labels = {GATE_LABELS[datacenter.load_balancer]: "enabled"}
        context.kube[datacenter.name].patch(Ref("Namespace", datacenter.namespace), {"metadata": {"labels": labels}})


def _is_webhook_optional(kube: Kube) -> bool:
    """Return whether Consul's pods can start while the controller is down. Up to 2.11, they can't by default."""
    with suppress(ForbiddenError):
        webhooks = (kube.get(WEBHOOKS) or {}).get("webhooks") or ()
        return any(one["name"] == POD_WEBHOOK and one.get("failurePolicy") == "Ignore" for one in webhooks)
    return False
