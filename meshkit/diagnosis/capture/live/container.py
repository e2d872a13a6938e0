"""Capture packets in an ephemeral container of the gateway's pod. The container shares only the pod's network.

All captures in a pod with the same image share one container, which exits ten minutes after the last capture.
Later captures add a new container. To remove the containers, delete the pod.
"""

from __future__ import annotations

from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import kubectl
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.programs import ephemeral_containers, pod_specs
from meshkit.clusters.programs.pod_program import Program
from meshkit.diagnosis.capture.live import refusal
from meshkit.diagnosis.capture.live.capture_target import CaptureTarget
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.pod_rules import CONSUL_PODS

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
    module="meshkit.diagnosis.capture.pod.program",
    files=("meshkit/diagnosis/capture/packet.py", "meshkit/diagnosis/capture/pod/*.py"),
)


def ensure_container(context: Context, place: CaptureTarget, pod: str) -> str:
    """Return the name of the pod's running capture container. Add a container if none is running."""
    kube = context.kube[place.datacenter.name]
    dc = place.datacenter
    ref = Ref("Pod", pod, dc.namespace)
    try:
        name = ephemeral_containers.add_ephemeral(kube, ref, partial(_create_container, image=place.image), prefix=NAME)
    except MeshkitError as error:  # admission policies choose their own HTTP status
        refusal.raise_if_refused(error, dc)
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
