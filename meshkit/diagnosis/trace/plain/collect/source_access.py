"""Find the source's pod, and run the trace program in its network.

The program runs in an ephemeral container, in a stand-in pod, or not at all. An ephemeral container has the pod's own
address and sidecar, but shares its memory and stays listed until the pod is deleted. A stand-in has only the pod's
node, labels and settings. The trace takes the first way that the cluster allows, and asks before it adds anything.
Both pass Pod Security ``restricted``, and end by themselves when idle.

The pod's environment can select an HTTP proxy for the requests. The ``Agent`` gives tasks to the program as lines of
JSON, and removes secrets from the results.
"""

from __future__ import annotations

import base64
import difflib
import json
import re
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, repeat
from typing import Any
from urllib.parse import unquote, urlsplit

from meshkit.base.errors import (
    DeadlineError,
    ForbiddenError,
    LostConnectionError,
    MeshkitError,
    UnreachableError,
    UsageError,
)
from meshkit.base.events import Message, Note
from meshkit.base.kubernetes import (
    Manifest,
    get_containers,
    get_labels,
    get_name,
    get_value,
    is_ready,
    is_selected,
    kubectl,
    secret_text,
)
from meshkit.base.process.repeats import repeated
from meshkit.base.protocols.proxy_exceptions import LOOPBACK, is_exempt
from meshkit.base.redaction import redact
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Execution, Kube, Permission, Ref
from meshkit.clusters.programs import ephemeral_containers, pod_specs
from meshkit.clusters.programs.pod_program import HTTP2_LIBRARIES, Program
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.collect.cluster_objects import (
    STAND_IN_LABEL,
    WORKLOAD_KINDS,
    WORKLOADS,
    Objects,
    get_controller,
)
from meshkit.diagnosis.trace.plain.network_policies import get_stable_labels
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, TraceOptions, Via
from meshkit.diagnosis.trace.plain.pod import trace_messages
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Burst, Lookup, Question, Request, Task
from meshkit.diagnosis.trace.plain.request_headers import hide_values
from meshkit.diagnosis.trace.plain.service_meshes import (
    choose_user,
    find_init_container,
    find_mesh,
    get_application,
    is_proxy_waiting,
)

APP_LABELS = ("app.kubernetes.io/name", "app")
PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy")


@dataclass(frozen=True)
class Proxy:
    """An HTTP proxy. ``login`` is encoded for the Basic scheme."""

    host: str
    port: int
    login: str = field(default="", repr=False)


def find_pod(kube: Kube, source: ObjectName, image: str) -> Manifest:
    """Return a running or initializing pod with this name, or of the workload or app with this name."""
    pods = kube.list("Pod", source.namespace, selector=f"!{STAND_IN_LABEL}")
    hint = f"list the pods: {kubectl(kube.context, source.namespace)} get pods"
    kind = source.kind
    found = _select_by_kind(kube, source, kind, pods) if kind else _select_pods(kube, source, pods)
    if found is None:
        names = {name for pod in pods for name in (get_name(pod), *map(get_labels(pod).get, APP_LABELS)) if name}
        for near in difflib.get_close_matches(source.name, names, 1):
            hint = f"use {source.cluster}/{source.namespace}/{near}"
        text = f"found no {kind or 'workload or pod'} {source.name} in namespace {source.namespace}"
        raise UsageError(text, hint, scope=kube.context)
    linux = [pod for pod in found if not is_windows(pod)]
    running = [pod for pod in linux if _has_network(pod)]
    if found and not linux:
        raise _create_windows_error(kube, source)
    if not running:
        states = "".join(f"; pod {get_name(pod)} is {_get_phase(pod)}" for pod in found[:3])
        raise UsageError(f"{source.namespace}/{source.name} has no running pod{states}", hint, scope=kube.context)
    pod = min(
        running, key=lambda each: (not is_ready(each), _get_phase(each) != "Running", not find_reusable(each, image))
    )
    with suppress(ForbiddenError):
        node = kube.get(Ref("Node", pod["spec"]["nodeName"]))
        if node and get_labels(node).get("kubernetes.io/os") == "windows":
            raise _create_windows_error(kube, source)
    return pod


def is_windows(pod: Manifest) -> bool:
    """Return whether a pod asks for a Windows node."""
    return "windows" in (get_value(pod, "spec.os.name"), pod["spec"].get("nodeSelector", {}).get("kubernetes.io/os"))


def _has_network(pod: Manifest) -> bool:
    is_initializing = _get_phase(pod) == "Pending" and pod["status"].get("podIP") and find_init_container(pod)
    return _get_phase(pod) == "Running" or bool(is_initializing)


def _get_phase(pod: Manifest) -> str:
    return "Terminating" if "deletionTimestamp" in pod["metadata"] else str(pod["status"].get("phase"))


def _create_windows_error(kube: Kube, source: ObjectName) -> UsageError:
    text = f"can't trace from {source.namespace}/{source.name}: Windows pods are not supported"
    return UsageError(text, hint="trace from a Linux pod in the same namespace", scope=kube.context)


def _select_pods(kube: Kube, source: ObjectName, pods: Sequence[Manifest]) -> list[Manifest] | None:
    if named := [pod for pod in pods if get_name(pod) == source.name]:
        return named
    for kind in WORKLOADS:
        with suppress(ForbiddenError):
            if workload := kube.get(Ref(kind, source.name, source.namespace)):
                return [pod for pod in pods if is_selected(workload["spec"]["selector"], get_labels(pod))]
    return [pod for pod in pods if source.name in map(get_labels(pod).get, APP_LABELS)] or None


def _select_by_kind(kube: Kube, source: ObjectName, kind: str, pods: Sequence[Manifest]) -> list[Manifest] | None:
    if kind == "Pod":
        return [pod for pod in pods if get_name(pod) == source.name] or None
    if not (owner := kube.get(Ref(WORKLOAD_KINDS.get(kind, kind), source.name, source.namespace))):
        return None
    if not (selector := owner["spec"].get("selector")):
        return []
    if kind == "Service":
        return [pod for pod in pods if is_selected({"matchLabels": selector}, get_labels(pod))]
    selected = [pod for pod in pods if is_selected(selector, get_labels(pod))]
    # Workloads with the same name often have the same selector too.
    controller = "ReplicaSet" if kind == "Deployment" else kind
    return [pod for pod in selected if get_controller(pod)[0] == controller]


def read_environment(objects: Objects, pod: Manifest) -> dict[str, str]:
    """Return the application's variables from its spec. Read a Secret only if a proxy variable refers to it."""
    container = get_application(pod)
    namespace = pod["metadata"]["namespace"]

    def read_map(name: str) -> Mapping[str, str]:
        return (objects.get("ConfigMap", name, namespace) or {}).get("data") or {}

    found: dict[str, str] = {}
    for each in container.get("envFrom") or ():
        if name := get_value(each, "configMapRef.name"):
            found |= {each.get("prefix", "") + key: value for key, value in read_map(name).items()}
    for each in container.get("env") or ():
        name = each["name"]
        if "valueFrom" not in each:
            found[name] = re.sub(r"\$\((\w+)\)", lambda used: found.get(used[1], used[0]), each.get("value", ""))
        elif path := get_value(each, "valueFrom.fieldRef.fieldPath"):
            found[name] = str(get_value(pod, path) or "")
        elif ref := get_value(each, "valueFrom.configMapKeyRef"):
            found[name] = read_map(ref["name"]).get(ref["key"], "")
        elif name.lower() in PROXY_VARIABLES and (ref := get_value(each, "valueFrom.secretKeyRef")):
            found[name] = secret_text(objects.get("Secret", ref["name"], namespace), ref["key"])
    return found


def find_proxy(environment: Mapping[str, str], target: Target, scheme: str) -> Proxy | None:
    """Return the proxy for a request, like Go and curl. Raise MeshkitError if it is not an HTTP proxy."""
    value = environment.get(f"{scheme}_proxy") or environment.get(f"{scheme.upper()}_PROXY", "")
    exceptions = environment.get("no_proxy") or environment.get("NO_PROXY", "")
    if not value or is_exempt(target.host, f"{LOOPBACK},{exceptions}", port=target.port):
        return None
    with suppress(ValueError):
        url = urlsplit(value if "://" in value else f"http://{value}")
        if url.scheme == "http" and url.hostname and "$(" not in value:
            login = unquote(f"{url.username}:{url.password or ''}") if url.username else ""
            return Proxy(url.hostname, url.port or 80, base64.b64encode(login.encode()).decode())
    raise MeshkitError(f"{scheme.upper()}_PROXY is not a complete http:// URL, so the requests bypass the proxy")


MIN_MEMORY = 128 << 20
"""The smallest memory limit of a pod that gets an ephemeral container by default. The container shares that limit."""

UNITS = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "Ki": 1 << 10, "Mi": 1 << 20, "Gi": 1 << 30}
WAYS: dict[Via, str] = {"ephemeral": "ephemeral container", "stand-in": "stand-in pod"}
EXEC = (("create", "pods/exec", ""), ("get", "pods/exec", ""))
RIGHTS = {
    "ephemeral": (*EXEC, ("patch", "pods/ephemeralcontainers", "")),
    "stand-in": (*EXEC, ("create", "jobs", "batch"), ("create", "pods", ""), ("list", "services", "")),
}


@dataclass(frozen=True)
class Access:
    """The way into the source's network. ``untested`` lists what this way can't show."""

    via: Via
    agent: Agent | None = None
    start_s: float | None = None
    untested: dict[str, str] = field(default_factory=dict)


@contextmanager
def open_access(
    session: AnySession, kube: Kube, pod: Manifest, options: TraceOptions, confirm: Callable[[str], None]
) -> Iterator[Access]:
    """Yield the first way that the cluster allows. Raise ForbiddenError if the options need a way that it forbids."""
    untested: dict[str, str] = {}
    if waiting := find_init_container(pod):
        session.observe(Note(f"pod {get_name(pod)} waits for its init container {waiting['name']}"))
    for via in (each for each in WAYS if options.via in ("auto", each)):
        if obstacle := find_obstacle(kube, pod, via, options):
            untested[WAYS[via]] = obstacle
            continue
        _require_program()
        confirm_access(session, pod, via, options.image, confirm)
        began = session.clock.monotonic()
        with ExitStack() as stack:
            try:
                agent = stack.enter_context(_start_in(session, kube, pod, via, options))
            except (ImageError, UnreachableError, DeadlineError):
                raise
            except MeshkitError as error:  # admission policies choose their own HTTP status
                untested[WAYS[via]] = error.text
                continue
            yield Access(via, agent, session.clock.monotonic() - began, untested | _list_differences(pod, via))
            return
    if options.via in WAYS or options.watch_s or options.idle_s or options.connections:
        raise ForbiddenError(
            f"can't send requests from pod {get_name(pod)}",
            hint="ask a cluster administrator for access, or check only the objects with --via objects",
            detail="\n".join(f"{way}: {why}" for way, why in untested.items()),
            scope=kube.context,
        )
    yield Access("objects", untested=untested | {"DNS, network, TLS and application": "no request was sent"})


def find_obstacle(kube: Kube, pod: Manifest, via: Via, options: TraceOptions) -> str:
    """Return why a way is forbidden or could disturb the workload, or an empty string."""
    namespace = pod["metadata"]["namespace"]
    for verb, resource, group in RIGHTS[via]:
        if not kube.can(Permission(verb, resource, group, namespace)):
            return f"you may not {verb} {resource} in namespace {namespace}"
    if via == "ephemeral":
        is_tight = options.via == "auto" and _get_memory_limit(pod) < MIN_MEMORY
        return (
            f"the pod's memory limit is below {MIN_MEMORY >> 20} MiB; override with --via ephemeral" if is_tight else ""
        )
    for service in kube.list("Service", namespace):
        selector = service["spec"].get("selector")
        is_matching = selector and selector.items() <= get_stable_labels(pod).items()
        if is_matching and service["spec"].get("publishNotReadyAddresses"):
            return f"Service {get_name(service)} sets publishNotReadyAddresses, so a stand-in would get its traffic"
    return ""


def confirm_access(session: AnySession, pod: Manifest, via: Via, image: str, confirm: Callable[[str], None]) -> None:
    """Ask before adding a container or a pod. Reusing a container needs no confirmation."""
    name = f"{pod['metadata']['namespace']}/{get_name(pod)}"
    if via == "stand-in":
        session.observe(Message(f"the trace needs a temporary pod with the node and the labels of pod {name}"))
        confirm("Create the stand-in pod?")
    elif not find_reusable(pod, image):
        effect = "the container exits after 10 idle minutes, but stays listed until the pod is deleted"
        session.observe(Message(f"the trace needs an ephemeral container in pod {name}; {effect}"))
        confirm(f"Add a container to pod {name}?")


@contextmanager
def _start_in(session: AnySession, kube: Kube, pod: Manifest, via: Via, options: TraceOptions) -> Iterator[Agent]:
    with ExitStack() as stack:
        if via == "ephemeral":
            container = add_ephemeral(session, kube, pod, options.image)
        else:
            extra_s = options.watch_s + options.idle_s + options.connections + 4 * options.timeout_s
            container = stack.enter_context(start_stand_in(session, kube, pod, options.image, extra_s))
        yield stack.enter_context(start_agent(kube, container))


def _list_differences(pod: Manifest, via: Via) -> dict[str, str]:
    if via == "ephemeral":
        return {}
    why = "the stand-in pod has none"
    if is_proxy_waiting(pod):
        why += ", and the init container's connections go to a proxy that has not started"
    sidecar = {f"the pod's {mesh} proxy": why} if (mesh := find_mesh(pod)) else {}
    return {"the pod's own address and network settings": "the stand-in pod has another address", **sidecar}


def _get_memory_limit(pod: Manifest) -> float:
    def parse(owner: Manifest) -> float:
        found = re.fullmatch(r"(\d+)([kMG]|[KMG]i|)", str(get_value(owner, "resources.limits.memory")))
        return int(found[1]) * UNITS[found[2]] if found else float("inf")

    waiting = find_init_container(pod)
    return min(parse(pod["spec"]), max(sum(map(parse, get_containers(pod))), parse(waiting) if waiting else 0))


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
    return _wait_for_container(session, kube, name, partial(ephemeral_containers.read_pod, kube, ref))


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
        yield _wait_for_container(session, kube, name, read)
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


def _wait_for_container(session: AnySession, kube: Kube, name: str, read: Callable[[], Manifest | None]) -> Container:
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


PROGRAM = Program(
    name="trace",
    module="meshkit.diagnosis.trace.plain.pod.trace_program",
    files=(
        "meshkit/diagnosis/trace/plain/pod/*.py",
        "meshkit/base/protocols/*.py",
    ),
    libraries=HTTP2_LIBRARIES,
)
RESULTS = {
    Request: Attempt,
    Question: Lookup,
    trace_messages.Traceroute: trace_messages.Routers,
    Burst: trace_messages.Plateau,
}
MARGIN_S = 60.0


class Agent:
    """The program in the source's network. After a lost connection, it starts again and repeats the open tasks."""

    def __init__(self, start: Callable[[], AbstractContextManager[Execution]]) -> None:
        self._start = start
        self._stack = ExitStack()
        self._execution: Execution | None = None

    def close(self) -> None:
        """End the program."""
        self._execution = None
        self._stack.close()

    def run(self, tasks: Sequence[Task], pauses_s: Sequence[float] = ()) -> list[Any]:
        """Start tasks with these pauses after them, and return their results in order."""
        paced = zip(tasks, chain(pauses_s, repeat(0)), strict=False)
        listed = [(type(task).__name__, vars(task), pause_s) for task, pause_s in paced]
        timeout_s = MARGIN_S + sum(pauses_s) + max(map(_get_longest_s, tasks), default=0)
        line = self._exchange(json.dumps(listed).encode() + b"\n", timeout_s)
        try:
            results = [RESULTS[type(task)](**fields) for task, fields in zip(tasks, json.loads(line), strict=True)]
        except (ValueError, TypeError) as error:
            hint = "check that the pod still runs, and that --image has Python 3.11 or later"
            raise MeshkitError("the trace program in the pod returned no valid result", hint) from error
        return [
            hide_secrets(each, task) if isinstance(task, Request) else each
            for task, each in zip(tasks, results, strict=True)
        ]

    def send(self, request: Request) -> Attempt:
        """Send one request."""
        attempt: Attempt = self.run([request])[0]
        return attempt

    def resolve(self, question: Question) -> Lookup:
        """Resolve one name."""
        lookup: Lookup = self.run([question])[0]
        return lookup

    @repeated
    def _exchange(self, line: bytes, timeout_s: float) -> bytes:
        try:
            self._execution = self._execution or self._stack.enter_context(self._start())
            self._execution.send(line)
            return next(self._execution.lines(time.monotonic() + timeout_s, lambda: False), b"")
        except LostConnectionError:
            self.close()
            raise


def hide_secrets(attempt: Attempt, request: Request) -> Attempt:
    """Return a result without the secrets that the server's reply may quote."""
    return replace(attempt, reply=redact(hide_values(attempt.reply, request.headers)))


def _require_program() -> None:
    """Raise MeshkitError if meshkit's installation lacks a part of the program. Call this before changing a pod."""
    _ = PROGRAM.digest


@contextmanager
def start_agent(kube: Kube, container: Container) -> Iterator[Agent]:
    """Start the program. It ends when its connection closes."""
    pod = get_name(container.pod)
    namespace = container.pod["metadata"]["namespace"]
    start = partial(PROGRAM.execute, kube, container.name, pod=pod, namespace=namespace, container=container.name)
    with closing(Agent(start)) as agent:
        agent.run([])
        yield agent


def _get_longest_s(task: Task) -> float:
    if isinstance(task, Request):
        return task.idle_s + 5 * task.timeout_s
    return task.count if isinstance(task, Burst) else 0
