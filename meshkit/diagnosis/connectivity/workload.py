"""Run the pod that is both the server and the client of a connectivity test."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, cast

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import MANAGED, is_ready
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.diagnosis.connectivity.pod.program import PORT, Response
from meshkit.diagnosis.connectivity.scratch import NAMESPACE
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.plain.plain_agents import RESOURCES
from meshkit.services.expose.proxy_objects import create_placement

NAME = "connectivity-test"
LABELS = {"app": NAME}
SELECTOR = f"app={NAME}"
PROGRAM = Program(
    name="connectivity",
    module="meshkit.diagnosis.connectivity.pod.program",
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
