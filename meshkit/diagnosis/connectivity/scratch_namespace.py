"""Create and delete the scratch namespace of a connectivity test, and run its pod.

The namespace's name is fixed, so that the clusters' policies can refer to it. Its label names the federation, so that a
test deletes only what a test has created. One pod in each cluster is both the server and the client.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, cast

from meshkit.base.errors import ConflictError, MeshkitError, UsageError
from meshkit.base.kubernetes import MANAGED, get_value, is_ready, kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.diagnosis.connectivity.pod.download_program import PORT, Response
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.plain.plain_agents import RESOURCES
from meshkit.services.expose.proxy_objects import create_placement

NAMESPACE = "meshkit-connectivity-test"
REF = Ref("Namespace", NAMESPACE)
OWNER = "meshkit.dev/connectivity-test"
"""The label with the federation whose test has created the namespace."""


def find(context: Context, dc: Datacenter) -> Manifest | None:
    """Return the scratch namespace if it exists. Raise UsageError if no test of this federation has created it."""
    found = context.kube[dc.name].get(REF)
    if found and (get_value(found, "metadata.labels") or {}).get(OWNER) != context.federation.name:
        raise UsageError(
            f"namespace {NAMESPACE} already exists, and no test of federation {context.federation.name} created it",
            hint=f"delete the namespace if you don't need it. Examine it: {kubectl(dc.context, NAMESPACE)} get all",
            scope=dc.name,
        )
    return found


def list_pull_secrets(federation: Federation, dc: Datacenter) -> list[str]:
    """Return the names of the Secrets with which the test's pod and the proxies pull their images."""
    return [each["name"] for each in datacenter_values.probe_values(federation, dc, "").get("imagePullSecrets") or ()]


def create(context: Context, dc: Datacenter) -> None:
    """Create the namespace, with copies of the pull secrets in Consul's namespace."""
    kube = context.kube[dc.name]
    labels = {**MANAGED, OWNER: context.federation.name}
    kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}})
    for name in list_pull_secrets(context.federation, dc):
        if found := kube.get(Ref("Secret", name, dc.namespace)):
            metadata = {"name": name, "namespace": NAMESPACE, "labels": dict(MANAGED)}
            content = {"type": found["type"], "data": found.get("data", {})}
            with suppress(ConflictError):  # some clusters copy their pull secrets into each new namespace
                kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, **content})


def delete(context: Context, dc: Datacenter) -> None:
    """Delete the namespace, and wait until it is gone. Raise MeshkitError if it has a volume or a Helm release."""
    kube = context.kube[dc.name]
    found = find(context, dc)
    if found and get_value(found, "status.phase") != "Terminating":
        lost = ProtectedObjects(dc.name, kube).find_for_delete(REF)
        if kept := [each.title for each in lost if each.kind not in ("Namespace", "Secret")]:
            hint = f"save your data, then delete the namespace: {kubectl(dc.context)} delete namespace {NAMESPACE}"
            raise MeshkitError(f"refusing to delete {', '.join(kept)}, which no test created", hint, scope=dc.name)
        context.approvals.add(lost)  # the plan names the namespace with its Secrets
        kube.delete(REF)
    hint = f"find out what remains: {kubectl(dc.context)} describe namespace {NAMESPACE}"
    context.wait("cleanup", dc.name, lambda: "namespace not deleted yet" if kube.get(REF) else "", hint=hint)


NAME = "connectivity-test"
LABELS = {"app": NAME}
SELECTOR = f"app={NAME}"
PROGRAM = Program(
    name="connectivity",
    module="meshkit.diagnosis.connectivity.pod.download_program",
    files=("meshkit/diagnosis/connectivity/pod/*.py",),
)


def create_objects(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the pod's objects. The NetworkPolicy is for clusters that deny all traffic in new namespaces."""
    selector = {"matchLabels": LABELS}
    policy = {
        "podSelector": selector,
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{"from": [{"podSelector": {}}]}],
        "egress": [{}],
    }
    yield _create_object("networking.k8s.io/v1", "NetworkPolicy", spec=policy)
    yield _create_object("v1", "ConfigMap", binaryData=PROGRAM.binary_data | AGENT.binary_data)
    port = {"name": "http", "port": PORT, "appProtocol": "http"}
    yield _create_object("v1", "Service", spec={"selector": LABELS, "ports": [port]})
    template = _create_template(federation, dc)
    yield _create_object("apps/v1", "Deployment", spec={"replicas": 1, "selector": selector, "template": template})


def start(context: Context, dc: Datacenter) -> None:
    """Create the objects, and wait until the pod is ready."""
    kube = context.kube[dc.name]
    for manifest in create_objects(context.federation, dc):
        kube.create(manifest)

    def pending() -> str:
        return get_unready_reason(kube.get(Ref("Deployment", NAME, NAMESPACE)), "test pod")

    context.limit_to(replace(dc, namespace=NAMESPACE)).wait("pods", dc.name, pending, pods={dc.name: SELECTOR})


def find_pod(context: Context, datacenter: str) -> str:
    """Return the name of a datacenter's ready pod, or raise MeshkitError."""
    for pod in filter(is_ready, context.kube[datacenter].list("Pod", NAMESPACE, selector=SELECTOR)):
        return str(pod["metadata"]["name"])
    raise MeshkitError("the test pod is no longer ready", scope=datacenter)


def fetch(context: Context, datacenter: str, service: str, path: str) -> Response:
    """Call a Service of the scratch namespace by its name, from a datacenter's pod."""
    command = PROGRAM.create_command("fetch", service, path)
    with context.kube[datacenter].exec(find_pod(context, datacenter), NAMESPACE, AGENT_CONTAINER, command) as execution:
        output = b"".join(execution.lines(time.monotonic() + context.timeout_s, lambda: False))
    try:
        return cast("Response", json.loads(output))
    except ValueError:
        raise MeshkitError("the client in the test pod ended without a result", scope=datacenter) from None


def _create_object(version: str, kind: str, **fields: Any) -> Manifest:
    metadata = {"name": NAME, "namespace": NAMESPACE, "labels": LABELS | MANAGED}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def _create_template(federation: Federation, dc: Datacenter) -> Manifest:
    """Return a pod with the image and the placement of the mesh probe. It has the agent too, so it can send probes."""
    probe = datacenter_values.probe_values(federation, dc, "")
    container = pod_specs.create_container(
        AGENT_CONTAINER,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        imagePullPolicy=probe.get("imagePullPolicy") or "IfNotPresent",
        command=PROGRAM.create_command("serve", dc.name, "$(POD_IP)"),
        env=[{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        resources=RESOURCES,
        readinessProbe={"tcpSocket": {"port": PORT}, "periodSeconds": 1, "timeoutSeconds": 5},
        volumeMounts=[PROGRAM.create_mount(), AGENT.create_mount()],
    )
    return pod_specs.create_template(
        [container],
        labels=LABELS,
        terminationGracePeriodSeconds=1,
        volumes=[PROGRAM.create_volume(NAME), AGENT.create_volume(NAME)],
        **create_placement(probe, dc, {"matchLabels": LABELS}),
    )
