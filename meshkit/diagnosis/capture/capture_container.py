"""Find the gateway pods to capture, and add an ephemeral container to each. It shares only the pod's network.

The target has the pods, their ports, and names for the addresses in packets. All captures in a pod with the same image
share one container, which exits ten minutes after the last capture. Later captures add a new container. To remove the
containers, delete the pod.

The container needs root and NET_RAW, which many clusters refuse. The error then names the missing permission or the
admission policy.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.programs import ephemeral_containers, pod_specs
from meshkit.clusters.programs.pod_program import Program
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, GATEWAY_SELECTOR, GATEWAY_SERVICE
from meshkit.mesh.consul.mesh_images import get_python_image
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.context import CONSUL_PODS, Context
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR

MAX_PORTS = 8
"""The maximum number of ports that users can add. The kernel filter supports 16 ports in total."""


@dataclass(frozen=True)
class CaptureTarget:
    """The gateway pods and the ports to capture. ``names`` contains the names to show for IP addresses.

    By default, ``image`` is the probe agent's image, because the nodes have already pulled it.
    """

    datacenter: Datacenter
    pods: tuple[str, ...]
    ports: frozenset[int]
    names: dict[str, str]
    image: str


def find_capture_target(
    context: Context, dc: Datacenter, ports: Collection[int] = (), image: str = "", pod: str = ""
) -> CaptureTarget:
    """Return the pods and ports for a capture at ``pod`` or all gateways. Raise MeshkitError if none is running."""
    kube = context.kube[dc.name]
    if len(ports) > MAX_PORTS:
        raise UsageError(f"too many ports: {len(ports)}", hint=f"use --port at most {MAX_PORTS} times")
    running = _find_gateways(kube, dc)
    pods = [each for each in running if pod in ("", _get_name(each))]
    if not pods:
        hint = f"use one of: {', '.join(map(_get_name, running))}"
        raise UsageError(f"--pod: no running gateway pod is named {pod}", hint=hint, scope=dc.name)
    listening = {_get_listening_port(kube, dc, pods[0])} | {
        other.gateway_port for other in context.federation.datacenters
    }
    names = dict(_list_local_names(kube, dc)) | _find_remote_names(context, dc)
    return CaptureTarget(
        datacenter=dc,
        pods=tuple(_get_name(each) for each in pods),
        ports=frozenset(listening) | set(ports),
        names=names,
        image=image or _find_agent_image(kube, dc) or get_python_image(context.federation),
    )


def _find_gateways(kube: Kube, dc: Datacenter) -> list[Manifest]:
    found = [pod for pod in kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR) if _is_running(pod)]
    if not found:
        raise MeshkitError(
            "no mesh gateway pod is running",
            hint=f"check the gateway pods: {kubectl(dc.context, dc.namespace)} get pods -l {GATEWAY_SELECTOR}",
            scope=dc.name,
        )
    return found


def _is_running(pod: Manifest) -> bool:
    return pod["status"].get("phase") == "Running" and not pod["metadata"].get("deletionTimestamp")


def _get_name(pod: Manifest) -> str:
    return str(pod["metadata"]["name"])


def _get_listening_port(kube: Kube, dc: Datacenter, pod: Manifest) -> int:
    """Return the gateway's port inside its pod. The Service contains the port's number or name."""
    service = kube.get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    target = service["spec"]["ports"][0].get("targetPort") if service else GATEWAY_CONTAINER_PORT
    for container in pod["spec"]["containers"]:
        for port in container.get("ports", ()):
            if port.get("name") == target:
                return int(port["containerPort"])
    return target if isinstance(target, int) else GATEWAY_CONTAINER_PORT


def _list_local_names(kube: Kube, dc: Datacenter) -> Iterator[tuple[str, str]]:
    for pod in kube.list("Pod", dc.namespace):
        if address := pod["status"].get("podIP"):
            yield str(address), _get_name(pod)
    for node in _list_nodes_if_allowed(kube):
        for address in node.get("status", {}).get("addresses", ()):
            if address["type"] == "InternalIP":
                yield str(address["address"]), f"node {_get_name(node)}"


def _find_remote_names(context: Context, here: Datacenter) -> dict[str, str]:
    """Return names for the public addresses of the other gateways. Skip unreachable clusters."""
    names: dict[str, str] = {}
    for dc in context.federation.datacenters:
        if dc.name != here.name:
            try:
                service = context.kube[dc.name].get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
                address = mesh_components.read_gateway_address(context.kube[dc.name], dc, service)
            except MeshkitError:
                continue
            if address:
                # Packets contain IP addresses, but the load balancer may have only a host name.
                names |= dict.fromkeys((address, *context.resolve(address)), f"gateway of {dc.name}")
    return names


def _list_nodes_if_allowed(kube: Kube) -> Collection[Manifest]:
    try:
        return kube.list("Node", only=("metadata.name", "status.addresses"))
    except MeshkitError:
        return ()


def _find_agent_image(kube: Kube, dc: Datacenter) -> str:
    for pod in kube.list("Pod", dc.namespace, selector=PROBE_SELECTOR):
        for container in pod["spec"]["containers"]:
            if container["name"] == AGENT_CONTAINER and container.get("image"):
                return str(container["image"])
    return ""


NAME = "meshkit-capture"
START_TIMEOUT_S = 60.0
TASK = "capture"

MAX_IDLE_CHECKS = 60
WAIT_SCRIPT = f"""\
trap 'exit 0' TERM
n=0
while [ $n -lt {MAX_IDLE_CHECKS} ]; do
  sleep 10 &
  wait $!
  set -- /proc/[0-9]*
  if [ $# -gt 1 ]; then n=0; else n=$((n + 1)); fi
done"""
"""The container's script. It exits when no other process has run for ten minutes, or when the pod is deleted."""

PROGRAM = Program(
    name="capture",
    module="meshkit.diagnosis.capture.pod.capture_program",
    files=("meshkit/diagnosis/capture/pod/*.py",),
)


def ensure_container(context: Context, place: CaptureTarget, pod: str) -> str:
    """Return the name of the pod's running capture container. Add a container if none is running."""
    kube = context.kube[place.datacenter.name]
    dc = place.datacenter
    ref = Ref("Pod", pod, dc.namespace)
    try:
        name = ephemeral_containers.add_ephemeral(kube, ref, partial(_create_container, image=place.image), prefix=NAME)
    except MeshkitError as error:  # admission policies choose their own HTTP status
        _raise_if_refused(error, dc)
        raise
    hint = f"look for the cause: {kubectl(dc.context, dc.namespace)} describe pod {pod}"
    context.wait(TASK, dc.name, lambda: _describe_pending(kube, ref, name, hint), timeout_s=START_TIMEOUT_S, hint=hint)
    return name


def _create_container(pod: Manifest, image: str) -> Manifest:
    earlier = len(ephemeral_containers.list_ephemeral(pod, NAME))
    return pod_specs.create_container(
        f"{NAME}-{earlier + 1}" if earlier else NAME,
        image=image,
        command=["/bin/sh", "-c", WAIT_SCRIPT],
        user=pod_specs.ROOT,
        imagePullPolicy="IfNotPresent",
    )


def _describe_pending(kube: Kube, ref: Ref, name: str, hint: str) -> str:
    pod = ephemeral_containers.read_pod(kube, ref)
    state = ephemeral_containers.get_state(pod, name)
    if "running" in state:
        return ""
    problem = ephemeral_containers.find_start_problem(kube, pod, name, hint=hint, rules=CONSUL_PODS)
    if problem and (problem.limit_s == pod_problems.FINAL_S or "terminated" in state):
        raise MeshkitError(problem.text, hint=problem.hint, scope=kube.context)
    return problem.text if problem else f"container {name} of pod {ref.name} not started yet"


ON_NODE = "capture on the node with tcpdump and open the file with --read"
EXEMPT = f"{ON_NODE}, or ask an administrator to allow root and NET_RAW in namespace {{namespace}}"

# The API server writes the texts about webhooks and policies, whichever HTTP status they choose. See
# webhook/errors/statuserror.go and policy/validating/dispatcher.go in k8s.io/apiserver/pkg/admission/plugin.
POLICIES = (
    (
        "violates PodSecurity",
        "Pod Security",
        (
            f"{ON_NODE}, or allow NET_RAW: {{kubectl_all}} label --overwrite namespace {{namespace}} "
            "pod-security.kubernetes.io/enforce=privileged"
        ),
    ),
    ("unable to validate against any security context constraint", "OpenShift", EXEMPT),
    (
        r"\[denied by autogke-",  # Google manages these constraints, and users can't log in to the nodes
        "GKE Autopilot",
        "capture at the other datacenter's gateway, or test the path with meshkit trace",
    ),
    (
        r"ValidatingAdmissionPolicy '([-.\w]+)'.* denied request",
        "ValidatingAdmissionPolicy {name}",
        f"{EXEMPT}. Show the policy with: {{kubectl_all}} get validatingadmissionpolicy {{name}} -o yaml",
    ),
    (
        r'admission webhook "[^"]*\.gatekeeper\.sh" denied',
        "Gatekeeper",
        f"{EXEMPT}. List the constraints with: {{kubectl_all}} get constraints",
    ),
    (
        r'admission webhook "[^"]*\.kyverno\.svc[^"]*" denied',
        "Kyverno",
        f"{EXEMPT}, for example with a PolicyException",
    ),
    (r'admission webhook "([^"]+)" denied', "admission webhook {name}", EXEMPT),
)
"""A pattern in the API server's message, the policy's name and a hint. ``{name}`` is the pattern's group."""


def _raise_if_refused(error: MeshkitError, datacenter: Datacenter) -> None:
    """Raise ForbiddenError with the policy or the missing permission if ``error`` reports one."""
    for pattern, policy, hint in POLICIES:
        if found := re.search(pattern, error.text):
            name = "".join(found.groups())
            namespace = datacenter.namespace
            raise ForbiddenError(
                f"{policy.format(name=name)} forbids packet captures in namespace {namespace}",
                hint=hint.format(name=shlex.quote(name), namespace=namespace, kubectl_all=kubectl(datacenter.context)),
                detail=error.text,
                scope=datacenter.name,
            ) from error
    if isinstance(error, ForbiddenError) and "pods/ephemeralcontainers" in error.text:
        rights = "patch pods/ephemeralcontainers, get and create pods/exec, and get and list pods"
        hint = f"ask an administrator to let you {rights}"
        raise ForbiddenError(error.text, hint=hint, scope=error.scope) from error
