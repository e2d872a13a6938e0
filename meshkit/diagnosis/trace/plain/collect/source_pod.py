"""Find the source's pod, and the HTTP proxy that its environment selects."""

from __future__ import annotations

import base64
import difflib
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from meshkit.base.errors import ForbiddenError, MeshkitError, UsageError
from meshkit.base.kubernetes import (
    Manifest,
    get_labels,
    get_name,
    get_value,
    is_ready,
    is_selected,
    kubectl,
    secret_text,
)
from meshkit.base.protocols.proxy_exceptions import LOOPBACK, is_exempt
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.plain.collect.cluster_objects import (
    STAND_IN_LABEL,
    WORKLOAD_KINDS,
    WORKLOADS,
    Objects,
    get_controller,
)
from meshkit.diagnosis.trace.plain.collect.source_access import find_reusable
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target
from meshkit.diagnosis.trace.plain.service_meshes import find_init_container, get_application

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
