"""Start a container in a pod's network, or in a stand-in pod. Both pass Pod Security ``restricted``."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name, kubectl
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.programs import ephemeral_containers, pod_specs
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.collect.objects import STAND_IN_LABEL
from meshkit.diagnosis.trace.plain.policies import get_stable_labels
from meshkit.diagnosis.trace.plain.sidecars import choose_user

PREFIX = "meshkit-trace-"
TASK = "trace"
START_TIMEOUT_S = 180
EPHEMERAL_IDLE_S = 600
STAND_IN_IDLE_S = 30
WAIT = """\
import signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
heartbeats = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
heartbeats.bind("\\0" + sys.argv[1])
heartbeats.settimeout(int(sys.argv[2]))
try:
    while heartbeats.recv(1): pass
except OSError: pass
"""
"""The container's main process. It exits when traces no longer send heartbeats."""

COPIED = (
    *("nodeName", "serviceAccountName", "dnsPolicy", "dnsConfig", "hostAliases", "hostNetwork", "tolerations"),
    *("imagePullSecrets", "runtimeClassName"),
)
RESOURCES = {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"cpu": "500m", "memory": "96Mi"}}


class ImageError(MeshkitError):
    """The image can't be pulled or has no Python, so that no other way to start a container would work."""

    code = "pod_not_started"


@dataclass(frozen=True)
class Container:
    """A running container."""

    pod: Manifest
    name: str


def find_reusable(pod: Manifest, image: str) -> str:
    """Return the name of an earlier trace's container that can run the program, or an empty string."""
    return ephemeral_containers.find_reusable(pod, prefix=PREFIX, image=image)


def add_ephemeral(session: AnySession, kube: Kube, pod: Manifest, image: str) -> Container:
    """Add an ephemeral container to a pod unless it has one, and wait until the container runs."""
    ref = Ref("Pod", get_name(pod), pod["metadata"]["namespace"])
    create = partial(_create_container, image=image, idle_s=EPHEMERAL_IDLE_S)
    name = ephemeral_containers.add_ephemeral(kube, ref, create, prefix=PREFIX)
    return _wait(session, kube, name, partial(ephemeral_containers.read_pod, kube, ref))


@contextmanager
def start_stand_in(session: AnySession, kube: Kube, pod: Manifest, image: str, extra_s: float) -> Iterator[Container]:
    """Run a pod like the source's. Its Job keeps other controllers from adopting it, and deletes it after a kill."""
    namespace = pod["metadata"]["namespace"]
    container = _create_container(pod, image, STAND_IN_IDLE_S) | {"resources": RESOURCES}
    name = container["name"]
    template = _create_template(pod, container)
    kube.validate(pod_specs.create_pod(name, template, namespace=namespace))
    deadline_s = int(2 * START_TIMEOUT_S + extra_s)

    def read() -> Manifest | None:
        found = next(iter(kube.list("Pod", namespace, selector=f"{STAND_IN_LABEL}={name}")), None)
        if not found and not kube.get(Ref("Job", name, namespace)):
            hint = f"find the reason: {kubectl(kube.context, namespace)} get events"
            raise MeshkitError(f"the pod of Job {name} failed at its start", hint, scope=kube.context)
        return found

    try:
        kube.create(pod_specs.create_job(name, template, namespace=namespace, deadline_s=deadline_s))
        yield _wait(session, kube, name, read)
    finally:
        with suppress(MeshkitError):  # the Job also ends by itself
            kube.delete(Ref("Job", name, namespace))


def _create_template(pod: Manifest, container: Manifest) -> Manifest:
    return pod_specs.create_template(
        [container],
        user=_choose_user(pod),
        labels=get_stable_labels(pod) | {STAND_IN_LABEL: container["name"]},
        restartPolicy="Never",
        terminationGracePeriodSeconds=0,
        readinessGates=[{"conditionType": STAND_IN_LABEL}],  # never met, so that Services send no traffic
        **{key: pod["spec"][key] for key in COPIED if key in pod["spec"]},
    )


def _create_container(pod: Manifest, image: str, idle_s: int) -> Manifest:
    name = PREFIX + secrets.token_hex(3)
    command = ["python3", "-IS", "-c", WAIT, name, str(idle_s)]
    user = _choose_user(pod)
    return pod_specs.create_container(name, image=image, command=command, user=user, imagePullPolicy="IfNotPresent")


def _choose_user(pod: Manifest) -> pod_specs.User:
    number = choose_user(pod)
    return pod_specs.User(uid=number, gid=number)


def _wait(session: AnySession, kube: Kube, name: str, read: Callable[[], Manifest | None]) -> Container:
    pod: Manifest = {}
    hint = "pass an image with Python 3.11 or later that the nodes can pull with --image, or use --via objects"

    def describe_pending() -> str:
        pod.update(read() or {})
        if "running" in ephemeral_containers.get_state(pod, name):
            return ""
        rules = pod_problems.PLAIN_PODS
        if pod and (problem := ephemeral_containers.find_start_problem(kube, pod, name, hint=hint, rules=rules)):
            raise ImageError(problem.text, hint, scope=kube.context)
        return f"container {name} not started yet"

    session.wait(TASK, kube.context, describe_pending, timeout_s=START_TIMEOUT_S, hint=hint)
    return Container(pod, name)
