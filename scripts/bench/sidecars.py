"""Install services with Consul sidecars, for benchmarks and tests.

With the official chart, Consul injects the sidecars. With the light chart, the pods register themselves, for which they
need an ACL token.
"""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.base.kubernetes import MANAGED, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.mesh.consul import envoy_admin, pod_placement
from meshkit.mesh.consul.config_entries import INTENTIONS, RESOLVER, SERVICE_DEFAULTS, Intention, create_entry
from meshkit.mesh.consul.consul_names import CA, HTTPS_PORT, SERVER_API
from meshkit.mesh.consul.server_rules import LIGHT_GRPC_PORT, SERVER_LABELS
from meshkit.mesh.federation import entry_store, service_failover, user_intentions
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.datacenter_values import choose_probe_images
from meshkit.mesh.federation.install.mesh_workloads import wait_until_ready
from meshkit.mesh.federation.mesh_components import Workload
from meshkit.mesh.federation.mesh_manifests import CA_COPIES

TASK = "services"
NAMESPACE = "bench-sidecars"
CHART = Path(__file__).with_name("sidecar-service")
SELECTOR = "app=sidecar-service"
CONTAINER_PORT = 8080
LABELS = MANAGED | {"meshkit.dev/benchmark": "true"}
ROTATED_NAMESPACE = CA_COPIES[0].namespace
"""The only namespace in which ``meshkit rotate ca`` updates the pods' copy of the CA certificate."""

CREDENTIALS = CA_COPIES[0].name
"""The Secret with the CA certificate and the token, for pods that register themselves."""


@dataclass(frozen=True)
class Part:
    """A service in one datacenter. Each upstream has a service, a datacenter and a local port."""

    service: str
    datacenter: Datacenter
    upstreams: tuple[tuple[str, str, int], ...] = ()
    values: dict[str, Any] = field(default_factory=dict)


def install(context: Context, parts: Sequence[Part], namespace: str = NAMESPACE) -> None:
    """Install all parts, wait until their pods are ready, and allow requests between the parts."""
    services = sorted({part.service for part in parts})
    datacenters = {part.datacenter.name: part.datacenter for part in parts}
    context.each(partial(create_namespace, context, namespace), datacenters.values())
    for service in services:
        _use_http(context, service)
    token = "" if context.federation.official else _ensure_token(context, namespace, services)
    context.each(partial(_install_datacenter, context, namespace, parts, token), datacenters.values())
    for part in parts:
        for service, _, _ in part.upstreams:
            user_intentions.write(context, Intention(part.service, service, "allow"))


def remove(context: Context, namespace: str = NAMESPACE) -> None:
    """Remove the services, their token and their config entries."""
    found = context.each(partial(_list_releases, context, namespace))
    services = sorted({name for names in found.values() for name in names})
    entries = chart_choice.create_entry_store(context)
    for service in services:
        service_failover.remove(context, service)
    for kind in (RESOLVER, INTENTIONS, SERVICE_DEFAULTS):
        entry_store.rewrite(entries, lambda _, __: None, services, kind=kind)
    # An interrupted run finds the config entries by the releases, so the releases are removed last.
    context.each(lambda dc: _remove_releases(context, namespace, dc, found[dc.name]))
    if not context.federation.official:
        context.consul(context.federation.primary.name).delete_token(_get_accessor(context, namespace))


def read_counters(context: Context, datacenter: Datacenter, namespace: str, service: str) -> dict[str, int]:
    """Return the counters of a service's sidecar."""
    kube = context.kube[datacenter.name]
    pods = (pod["metadata"] for pod in kube.list("Pod", namespace, selector=f"{SELECTOR},release={service}"))
    name = next(pod["name"] for pod in pods if not pod.get("deletionTimestamp"))
    (text,) = kube.loopback_get(name, namespace, envoy_admin.ADMIN_PORT, ("/stats?format=json&type=Counters",))
    return {each["name"]: each["value"] for each in json.loads(text)["stats"] if "name" in each}


def _is_foreign(namespace: Manifest | None) -> bool:
    """Return whether a namespace exists, but no benchmark created it."""
    return bool(namespace and not LABELS.items() <= (namespace["metadata"].get("labels") or {}).items())


def create_namespace(context: Context, namespace: str, datacenter: Datacenter) -> None:
    """Create a namespace. Refuse a user's namespace, because the benchmark deletes it at its end."""

    def pending() -> str:
        found = context.kube[datacenter.name].get(Ref("Namespace", namespace))
        if found and found["metadata"].get("deletionTimestamp"):
            return f"namespace {namespace} not deleted yet"
        if _is_foreign(found):
            raise MeshkitError(
                f"namespace {namespace} exists, and no benchmark created it",
                hint="use other clusters, or remove the demo if it runs there: meshkit demo --app-only --down",
                scope=datacenter.name,
            )
        return ""

    context.wait(TASK, datacenter.name, pending)
    metadata = {"name": namespace, "labels": LABELS}
    context.kube[datacenter.name].apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})


def _install_datacenter(
    context: Context, namespace: str, parts: Sequence[Part], token: str, datacenter: Datacenter
) -> None:
    kube = context.kube[datacenter.name]
    if token:
        kube.apply(_create_credentials(context, namespace, datacenter, token))
        kube.apply(_create_admission(namespace, datacenter))
    for part in parts:
        if part.datacenter == datacenter:
            context.observe(Progress(TASK, f"installing Helm release {part.service}", datacenter.name))
            values = _create_values(context, part)
            context.helm(datacenter.name).install(part.service, namespace, CHART, values, "benchmark")
    _wait_for_pods(context, namespace, [part for part in parts if part.datacenter == datacenter], datacenter)


def _create_admission(namespace: str, datacenter: Datacenter) -> Manifest:
    """Return the NetworkPolicy that admits pods that register themselves to Consul's API."""
    peer = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}
    rule = {"from": [peer], "ports": [{"port": HTTPS_PORT}, {"port": LIGHT_GRPC_PORT}]}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": namespace, "namespace": datacenter.namespace, "labels": LABELS},
        "spec": {"podSelector": {"matchLabels": SERVER_LABELS}, "ingress": [rule]},
    }


def _create_values(context: Context, part: Part) -> dict[str, Any]:
    official = context.federation.official
    values: dict[str, Any] = {
        **choose_probe_images(context.federation, part.datacenter),
        **pod_placement.get_probe_values(part.datacenter),
        **part.values,
        "datacenter": part.datacenter.name,
        "inject": official,
        "upstreams": [{"service": name, "datacenter": dc, "port": port} for name, dc, port in part.upstreams],
    }
    if not official:
        values |= {
            "serverHost": f"{SERVER_API}.{part.datacenter.namespace}",
            "caCert": {"secretName": CREDENTIALS},
            "aclToken": {"secretName": CREDENTIALS},
        }
    return values


def _wait_for_pods(context: Context, namespace: str, parts: Sequence[Part], datacenter: Datacenter) -> None:
    """Wait until the pods are ready. Errors describe the pods that are not ready."""
    here = replace(datacenter, namespace=namespace)
    context = context.limit_to(here)
    created = (Workload("Deployment", part.service, "pod", f"{SELECTOR},release={part.service}") for part in parts)
    wait_until_ready(context, TASK, here, *created)


def _use_http(context: Context, service: str) -> None:
    """Set a service's protocol to HTTP, so that denied requests get a response instead of a closed connection."""

    def change(_: str, entry: Manifest | None) -> Manifest:
        is_http = entry is not None and entry.get("Protocol") == "http"
        return entry if entry and is_http else create_entry(SERVICE_DEFAULTS, service) | {"Protocol": "http"}

    entry_store.rewrite(chart_choice.create_entry_store(context), change, [service], kind=SERVICE_DEFAULTS)


def _ensure_token(context: Context, namespace: str, services: Collection[str]) -> str:
    """Return the ACL token with which the pods register themselves. Create the token if it does not exist."""
    consul = context.consul(context.federation.primary.name)
    ref = Ref("Secret", CREDENTIALS, namespace)
    secrets = context.each(lambda dc: secret_text(context.kube[dc.name].get(ref), "token"))
    known = {secret: token for secret in secrets.values() if secret and (token := consul.token(secret))}
    secret, token = next(iter(known.items()), (str(uuid.uuid4()), {}))
    if not token:
        consul.delete_token(_get_accessor(context, namespace))  # its Secrets were deleted
    names = sorted({*services, *(entry["ServiceName"] for entry in token.get("ServiceIdentities") or ())})
    body = {
        "Description": "meshkit: benchmark",
        "ServiceIdentities": [{"ServiceName": name} for name in names],
        "NodeIdentities": [
            {"NodeName": name, "Datacenter": dc.name} for name in names for dc in context.federation.datacenters
        ],
        "Local": False,
    }
    consul.write_token(secret, _get_accessor(context, namespace), body)
    return secret


def _get_accessor(context: Context, namespace: str) -> str:
    identity = context.state.identity()
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"meshkit:{identity.id if identity else ''}:{namespace}"))


def _create_credentials(context: Context, namespace: str, datacenter: Datacenter, token: str) -> Manifest:
    certificate = secret_text(context.kube[datacenter.name].get(Ref("Secret", CA, datacenter.namespace)), "tls.crt")
    if not certificate:
        raise MeshkitError(
            f"Secret {CA} does not exist or has no certificate",
            hint="create the Secret again: meshkit federate",
            scope=datacenter.name,
        )
    data = {"ca.crt": certificate, "token": token}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": CREDENTIALS, "namespace": namespace, "labels": dict(MANAGED)},
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in data.items()},
    }


def _list_releases(context: Context, namespace: str, datacenter: Datacenter) -> tuple[str, ...]:
    """Return the names of the services in a datacenter."""
    kube = context.kube[datacenter.name]
    if _is_foreign(kube.get(Ref("Namespace", namespace))):
        return ()
    return tuple(found["metadata"]["name"] for found in kube.list("Deployment", namespace, selector=SELECTOR))


def _remove_releases(context: Context, namespace: str, datacenter: Datacenter, names: Sequence[str]) -> None:
    """Uninstall the services in a datacenter, and delete their namespace if a benchmark created it."""
    kube = context.kube[datacenter.name]
    helm = context.helm(datacenter.name)
    if _is_foreign(kube.get(Ref("Namespace", namespace))):
        return
    for name in names:
        deletion_plans.approve(context, deletion_plans.find_for_uninstall(context, datacenter.name, name, namespace))
        helm.uninstall(name, namespace)
    # The pods leave the catalog when they end, for which they need their token.
    context.wait(
        TASK,
        datacenter.name,
        lambda: "pods not deleted yet" if kube.list("Pod", namespace, selector=SELECTOR) else "",
    )
    kube.delete(Ref("NetworkPolicy", namespace, datacenter.namespace))
    delete_namespace(context, namespace, datacenter)


def delete_namespace(context: Context, namespace: str, datacenter: Datacenter) -> None:
    """Delete a benchmark's namespace with its content."""
    kube = context.kube[datacenter.name]
    ref = Ref("Namespace", namespace)
    deletion_plans.approve(context, ProtectedObjects(datacenter.name, kube).find_for_delete(ref))
    kube.delete(ref)
