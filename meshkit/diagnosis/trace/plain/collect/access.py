"""Choose how to send requests: from an ephemeral container, from a stand-in pod, or not at all."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.events import Message, Note
from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value
from meshkit.clusters.backends.client_protocols import Kube, Permission
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.arguments import TraceOptions, Via
from meshkit.diagnosis.trace.plain.collect import containers
from meshkit.diagnosis.trace.plain.collect.agent import Agent, require_program, start_agent
from meshkit.diagnosis.trace.plain.policies import get_stable_labels
from meshkit.diagnosis.trace.plain.sidecars import find_init_container, find_mesh, is_proxy_waiting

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
        require_program()
        ask(session, pod, via, options.image, confirm)
        began = session.clock.monotonic()
        with ExitStack() as stack:
            try:
                agent = stack.enter_context(_start(session, kube, pod, via, options))
            except (containers.ImageError, UnreachableError, DeadlineError):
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


def ask(session: AnySession, pod: Manifest, via: Via, image: str, confirm: Callable[[str], None]) -> None:
    """Ask before adding a container or a pod. Reusing a container needs no confirmation."""
    name = f"{pod['metadata']['namespace']}/{get_name(pod)}"
    if via == "stand-in":
        session.observe(Message(f"the trace needs a temporary pod with the node and the labels of pod {name}"))
        confirm("Create the stand-in pod?")
    elif not containers.find_reusable(pod, image):
        effect = "the container exits after 10 idle minutes, but stays listed until the pod is deleted"
        session.observe(Message(f"the trace needs an ephemeral container in pod {name}; {effect}"))
        confirm(f"Add a container to pod {name}?")


@contextmanager
def _start(session: AnySession, kube: Kube, pod: Manifest, via: Via, options: TraceOptions) -> Iterator[Agent]:
    with ExitStack() as stack:
        if via == "ephemeral":
            container = containers.add_ephemeral(session, kube, pod, options.image)
        else:
            extra_s = options.watch_s + options.idle_s + options.connections + 4 * options.timeout_s
            container = stack.enter_context(containers.start_stand_in(session, kube, pod, options.image, extra_s))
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
