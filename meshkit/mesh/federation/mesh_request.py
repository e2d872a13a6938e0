"""Send a request through the mesh between the probes of two datacenters, using a port forward."""

from __future__ import annotations

import json
from http import HTTPStatus

from meshkit.base.errors import NoResponseError, UnreachableError
from meshkit.base.kubernetes import is_ready_without
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR

Pair = tuple[Datacenter, Datacenter]
PORTS_ANNOTATION = "meshkit.dev/upstream-ports"
"""The annotation of a probe's pod with its upstream port for each datacenter."""


def find_difference(context: Context, pair: Pair, *, passes: bool) -> str:
    """Send a request, and return how its result differs from the expected result, or an empty string.

    ``passes`` is whether the request should succeed.
    """
    succeeded = send(context, pair).get("service") == probe_service(pair[1].name)
    if succeeded and not passes:
        return "request still succeeds although no intention allows it"
    if not succeeded and passes:
        return "request still fails although an intention allows it"
    return ""


def send(context: Context, pair: Pair) -> dict[str, str]:
    """Send a request through the mesh, and return the responding ``service`` and ``datacenter``.

    Return an empty mapping if the mesh denies or fails the request. Raise UnreachableError if the source's probe can't
    be reached, because that shows nothing about the mesh.
    """
    source, target = pair
    pod = _find_probe_pod(context, source)
    # After a datacenter has left, the ports change as soon as the probe is updated.
    ports = json.loads(pod["metadata"].get("annotations", {}).get(PORTS_ANNOTATION, "{}"))
    port = ports.get(target.name) or upstream_ports(context.federation, source)[target]
    try:
        status, body = context.kube[source.name].pod_get(pod["metadata"]["name"], source.namespace, port)
    except NoResponseError:
        return {}
    if status != HTTPStatus.OK:
        return {}
    try:
        answer = json.loads(body)
    except ValueError:
        return {}
    return answer if isinstance(answer, dict) else {}


def _find_probe_pod(context: Context, datacenter: Datacenter) -> Manifest:
    pods = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=PROBE_SELECTOR)
    ready = [pod for pod in pods if is_ready_without(pod, AGENT_CONTAINER)]
    if not ready:
        raise UnreachableError("mesh probe not ready yet", scope=datacenter.name)
    return ready[0]
