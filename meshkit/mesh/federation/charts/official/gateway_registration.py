"""Keep Consul's catalog right while the official chart's mesh gateways are replaced.

A new pod needs a catalog entry to start, but sidecars use even unhealthy entries. So meshkit hides the pod from the
chart's controller, and registers it with the old pod's address until it is ready.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import get_latest_start, is_ready, merge_values
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import acl
from meshkit.mesh.consul.consul_names import (
    CONSUL_OBJECTS,
    ENDPOINTS_CONTROLLER,
    GATEWAY_SELECTOR,
    LOCAL_AUTH_METHOD,
    SERVER_SELECTOR,
    auth_method,
)
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.context import Context

CONTROLLER_LABEL = "consul.hashicorp.com/connect-inject-managed-by"
"""The label without which the chart's controller doesn't register a pod."""

RECONNECT_S = 60.0
"""Seconds that the official chart's sidecars can need to reconnect to a server that has restarted."""


def wait_for_sidecars(context: Context, task: str, datacenter: Datacenter) -> None:
    """Let sidecars reconnect to restarted servers, or they would miss the new pods."""

    def pending() -> str:
        now = context.kube[datacenter.name].clock()
        starts = filter(None, map(get_latest_start, mesh_components.list_pods(context, datacenter, SERVER_SELECTOR)))
        is_recent = any((now - start).total_seconds() < RECONNECT_S for start in starts)
        return "sidecars may not be connected to the restarted servers yet" if is_recent else ""

    context.wait(task, datacenter.name, pending)


def register_starting(context: Context, datacenter: Datacenter, starting: Sequence[Manifest], old: Manifest) -> None:
    """Register pods that are starting with the old pod's address, unless they have an entry with this address."""
    entries = {entry["Service"]["ID"]: entry for entry in _find_entries(context, datacenter, old)}
    model = entries.get(old["metadata"]["name"])
    for pod in starting:
        if model and pod["metadata"]["name"] not in entries:
            mesh_components.set_label(context, pod, datacenter, CONTROLLER_LABEL, None)
            if pod["status"].get("podIP"):
                context.consul(datacenter.name).register(_create_entry(pod, model))


def hand_over(context: Context, datacenter: Datacenter) -> None:
    """Give the ready new pods the controller's label again. It registers their own addresses when an old pod leaves."""
    for pod in filter(is_ready, mesh_components.list_new_gateways(context, datacenter)):
        mesh_components.set_label(context, pod, datacenter, CONTROLLER_LABEL, ENDPOINTS_CONTROLLER)


def deregister(context: Context, task: str, datacenter: Datacenter, old: Manifest) -> None:
    """Wait until no catalog entry has the address of an old pod."""
    context.wait(task, datacenter.name, lambda: _remove_entry(context, datacenter, old))


def list_abandoned(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the gateways that have lost the controller's label."""
    deployment = mesh_components.GATEWAYS.read(context, datacenter)
    if deployment is None or CONTROLLER_LABEL not in deployment["spec"]["template"]["metadata"]["labels"]:
        return []
    pods = mesh_components.list_pods(context, datacenter, GATEWAY_SELECTOR)
    return [pod for pod in pods if CONTROLLER_LABEL not in pod["metadata"]["labels"]]


def delete_unused_tokens(context: Context, datacenter: Datacenter) -> None:
    """Delete the tokens of gateway pods that are gone, unless Consul is unreachable.

    Pods don't log out if they are deleted while they start, and their tokens never expire.
    """
    method = LOCAL_AUTH_METHOD if datacenter.primary else auth_method(datacenter.name)
    with suppress(UnreachableError):
        consul = context.consul(datacenter.name)
        tokens = [token for token in consul.tokens() if token.get("AuthMethod") == method]
        # List the pods after the tokens, because new pods can log in.
        pods = mesh_components.list_pods(context, datacenter, CONSUL_OBJECTS)
        existing = {f"{datacenter.namespace}/{pod['metadata']['name']}" for pod in pods}
        for token in tokens:
            login = acl.parse_login(token)
            if login.get("component") == "mesh-gateway" and "pod" in login and login["pod"] not in existing:
                consul.delete_token(token["AccessorID"])


def _remove_entry(context: Context, datacenter: Datacenter, old: Manifest) -> str:
    """Remove an old pod from the catalog. Return what is missing, or an empty string."""
    name = old["metadata"]["name"]
    entries = _find_entries(context, datacenter, old)
    for entry in entries:
        # The controller marks the entry as critical when it has noticed the change, and keeps it for 36 s.
        if entry["Service"]["ID"] == name and any(check["Status"] == "critical" for check in entry["Checks"]):
            context.consul(datacenter.name).deregister_node(entry["Node"]["Node"], name)
    return f"Consul still sends requests to mesh gateway {name}" if entries else ""


def _create_entry(pod: Manifest, model: Manifest) -> Manifest:
    """Return the catalog entry that a pod waits for, with the addresses and settings of another pod's entry."""
    name = pod["metadata"]["name"]
    node = model["Node"]
    service = model["Service"]
    meta = service["Meta"] | {"pod-name": name, "pod-uid": pod["metadata"]["uid"]}
    # This is the listener that Consul creates for the pod's own address, so Envoy keeps it when the entry changes.
    listener = {"default": {"address": pod["status"]["podIP"], "port": service["Port"]}}
    proxy = {"Config": {"envoy_gateway_no_default_bind": True, "envoy_gateway_bind_addresses": listener}}
    return {
        "Node": f"{pod['spec']['nodeName']}-virtual",
        "Address": node["Address"],
        "NodeMeta": node["Meta"],
        "SkipNodeUpdate": True,
        "Service": merge_values(service, {"ID": name, "Meta": meta, "Proxy": proxy}),
    }


def _find_entries(context: Context, datacenter: Datacenter, pod: Manifest) -> list[Manifest]:
    """Return the gateways in Consul's catalog that have a pod's address."""
    found = context.consul(datacenter.name).health("mesh-gateway", datacenter.name)
    return [entry for entry in found if entry["Service"]["Address"] == pod["status"].get("podIP")]
