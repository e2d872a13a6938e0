"""Read the versions, objects, events, logs and Envoys of a cluster for a support bundle.

Whatever can't be read becomes an ``UnavailableItem``, so that a broken cluster still gives a bundle.

For gateways and sidecars, Envoy's admin interface returns no private keys. Its configuration contains the ACL token,
which is redacted later. The proxies of exposures and the controller of ServiceExports contribute their objects, status
and logs, but nothing of the applications next to them.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.support.bundle_content import File, UnavailableItem
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import PROBE_RELEASE, SCHEDULE_RELEASE
from meshkit.services.exports import export_reader
from meshkit.services.exports.export_objects import COMPONENT
from meshkit.services.expose import proxy_config, proxy_status
from meshkit.services.expose.pod import proxy_names

KINDS = (
    *("Pod", "StatefulSet", "Deployment", "ReplicaSet", "Job", "CronJob", "Service", "Endpoints", "ConfigMap"),
    *("PersistentVolumeClaim", "NetworkPolicy"),
)
RELEASES = (CONSUL_RELEASE, PROBE_RELEASE, SCHEDULE_RELEASE)
CONCURRENT_LOGS = 8
"""The maximum number of logs to read at the same time from one API server."""

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
OMITTED_FIELDS = frozenset({"managedFields", LAST_APPLIED})

FILES = {
    "server_info.json": envoy_admin.SERVER_INFO,
    "certs.json": envoy_admin.CERTS,
    "clusters.json": envoy_admin.CLUSTERS,
    "listeners.json": "/listeners?format=json",
    "stats.json": envoy_admin.STATS,
    "config_dump.json": envoy_admin.CONFIG,
}
"""Path on the admin interface for each file."""

CONCURRENT_PODS = 4


@dataclass(frozen=True)
class ContainerLog:
    """The log of a container, or with ``previous``, the log from before its last restart."""

    pod: str
    container: str
    previous: bool


def read_cluster(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
    """Yield a cluster's files. If the cluster becomes unreachable, yield one UnavailableItem."""
    place = f"clusters/{dc.name}"
    kube = context.kube[dc.name]
    since = context.clock.now() - timedelta(seconds=since_s)
    pods: list[Manifest] = []

    def list_objects(kind: str, namespace: str) -> tuple[str, str]:
        found = list(kube.list(kind, namespace))
        if kind == "Pod":
            pods.extend(found)
        return _describe_objects(found)

    def list_secrets() -> tuple[str, str]:
        found = kube.list("Secret", dc.namespace)
        return "names and keys without values", _join_lines(describe_secrets(found))

    def list_events() -> tuple[str, str]:
        found = list(describe_events(kube.list("Event", dc.namespace), since))
        return _format_count(found, "event"), _join_lines(found)

    try:
        yield File(f"{place}/version.txt", "Kubernetes", f"{kube.version()}\ncontext {dc.context}\n")
        for kind, namespace in (("Node", ""), *((kind, dc.namespace) for kind in KINDS)):
            yield create_file(f"{place}/{_get_plural(kind)}.json", partial(list_objects, kind, namespace))
        yield create_file(f"{place}/secrets.txt", list_secrets)
        yield create_file(f"{place}/events.txt", list_events)
        yield File(f"{place}/images.txt", "container images", _join_lines(_list_images(pods)))
        yield from read_logs(context, dc, place, pods, since_s)
    except UnreachableError as error:
        yield UnavailableItem(place, error.message)
    yield from _read_releases(context, dc, place)


def create_file(path: str, read: Callable[[], tuple[str, str]]) -> File | UnavailableItem:
    """Return a file with the description and the text from ``read``, or the reason why they are unavailable.

    Raise UnreachableError if the cluster is unreachable.
    """
    try:
        return File(path, *read())
    except UnreachableError:
        raise
    except MeshkitError as error:
        return UnavailableItem(path, error.message)


def _list_images(pods: Sequence[Manifest]) -> Iterator[str]:
    for pod in pods:
        status = pod.get("status", {})
        for state in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
            yield f"{pod['metadata']['name']}  {state['name']}  {state.get('image', '')}  {state.get('imageID', '')}"


def read_logs(
    context: Context, dc: Datacenter, folder: str, pods: Sequence[Manifest], since_s: float
) -> Iterator[File | UnavailableItem]:
    """Yield the logs of pods in the datacenter's namespace, except empty ones."""
    read = partial(_read_log, context, dc, folder, since_s=since_s)
    yield from filter(None, call_each(read, _list_logs(pods), limit=CONCURRENT_LOGS))


def _describe_objects(found: list[Manifest]) -> tuple[str, str]:
    """Return the description and the text of a file with these objects."""
    return _format_count(found, "object"), dump_json(select_fields(found))


def _list_logs(pods: Sequence[Manifest]) -> Iterator[ContainerLog]:
    for pod in pods:
        name = pod["metadata"]["name"]
        spec = pod.get("spec", {})
        status = pod.get("status", {})
        states = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
        restarted = {state["name"] for state in states if state.get("restartCount")}
        for container in (*spec.get("initContainers", ()), *spec.get("containers", ())):
            yield ContainerLog(name, container["name"], previous=False)
            if container["name"] in restarted:
                yield ContainerLog(name, container["name"], previous=True)


def _read_log(
    context: Context, dc: Datacenter, folder: str, log: ContainerLog, since_s: float
) -> File | UnavailableItem | None:
    """Return a container's log, or None if it is empty."""
    name = f"{log.container}{'.previous' if log.previous else ''}.log"
    path = f"{folder}/logs/{log.pod}/{name}"
    try:
        text = context.kube[dc.name].history(log.pod, dc.namespace, log.container, since_s, previous=log.previous)
    except MeshkitError as error:
        return UnavailableItem(path, error.message)
    return File(path, _format_count(text.splitlines(), "line"), text) if text else None


def _read_releases(context: Context, dc: Datacenter, place: str) -> Iterator[File | UnavailableItem]:
    try:
        found = {name: context.helm(dc.name).release(name, dc.namespace) for name in RELEASES}
    except MeshkitError as error:
        yield UnavailableItem(f"{place}/helm.txt", error.message)
        return
    lines = (
        f"{name}  revision {release.revision}  {release.status}  {release.description}" if release else f"{name}  none"
        for name, release in found.items()
    )
    yield File(f"{place}/helm.txt", "Helm releases", _join_lines(lines))


def _format_count(found: Sequence[Any], what: str) -> str:
    return f"{len(found):,} {what}{'' if len(found) == 1 else 's'}"


def _get_plural(kind: str) -> str:
    """Return the plural of a kind, as in kubectl."""
    name = kind.lower()
    if name.endswith("s"):
        return name
    return f"{name[:-1]}ies" if name.endswith("y") else f"{name}s"


def dump_json(value: Any) -> str:
    """Return the text of a JSON file."""
    return json.dumps(value, indent=1, ensure_ascii=False, default=str) + "\n"


def _join_lines(lines: Any) -> str:
    return "".join(f"{line}\n" for line in lines)


def select_fields(value: Any) -> Any:
    """Return an object, or a part of one, without bulky fields."""
    if isinstance(value, list):
        return [select_fields(each) for each in value]
    if not isinstance(value, dict):
        return value
    selected = {}
    for key, each in value.items():
        if key in OMITTED_FIELDS:
            continue
        if key == "binaryData":
            selected[key] = {name: f"{len(str(data))} characters of base64" for name, data in (each or {}).items()}
        else:
            selected[key] = select_fields(each)
    return selected


def describe_secrets(found: Sequence[Manifest]) -> Iterator[str]:
    """Yield the name, type, keys and creation time of each Secret."""
    for secret in found:
        keys = ", ".join(sorted(secret.get("data") or {})) or "empty"
        made = secret["metadata"].get("creationTimestamp", "")
        yield f"{secret['metadata']['name']}  {secret.get('type', '')}  {keys}  {made}"


def describe_events(found: Sequence[Manifest], since: datetime) -> Iterator[str]:
    """Yield a line for each event after ``since``, with the oldest first."""
    lines = [(get_last_time(event), _format_event(event)) for event in found]
    for at, line in sorted(lines):
        if at >= f"{since:%Y-%m-%dT%H:%M:%S}":
            yield f"{at}  {line}"


def get_last_time(event: Mapping[str, Any]) -> str:
    """Return the time of an event (RFC 3339). Its field depends on the event's source."""
    times = (event.get("lastTimestamp"), (event.get("series") or {}).get("lastObservedTime"), event.get("eventTime"))
    return str(next((at for at in times if at), event["metadata"].get("creationTimestamp") or ""))


def _format_event(event: Mapping[str, Any]) -> str:
    about = event.get("involvedObject") or {}
    times = f" ({event['count']} times)" if event.get("count", 1) not in (None, 1) else ""
    said = " ".join(str(event.get("message", "")).split())
    what = f"{event.get('type', '')}  {about.get('kind', '')}/{about.get('name', '')}  {event.get('reason', '')}"
    return f"{what}{times}: {said}"


def read_envoys(context: Context, dc: Datacenter) -> Iterator[File | UnavailableItem]:
    """Yield the files of all Envoys in the federation's namespace."""
    try:
        pods = [pod for pod in context.kube[dc.name].list("Pod", dc.namespace) if envoy_admin.has_envoy(pod)]
    except MeshkitError as error:
        yield UnavailableItem(f"envoy/{dc.name}", error.message)
        return
    names = [str(pod["metadata"]["name"]) for pod in pods]
    for found in call_each(lambda pod: list(_read_envoy(context, dc, pod)), names, limit=CONCURRENT_PODS):
        yield from found


def _read_envoy(context: Context, dc: Datacenter, pod: str) -> Iterator[File | UnavailableItem]:
    place = f"envoy/{dc.name}/{pod}"
    try:
        answers = context.kube[dc.name].loopback_get(pod, dc.namespace, envoy_admin.ADMIN_PORT, tuple(FILES.values()))
    except MeshkitError as error:
        yield UnavailableItem(place, error.message)
        return
    for (name, path), text in zip(FILES.items(), answers, strict=True):
        yield File(f"{place}/{name}", path, text)


def read_proxies(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
    """Yield the objects, status and logs of the exposures' proxies, and nothing of the applications next to them.

    Never read Envoy's configuration in these pods, because their private keys are part of it.
    """
    for place in proxy_config.find_places(context.federation.all_exposures, dc.name):
        try:
            yield from _read_namespace(context, replace(dc, namespace=place.namespace), place, since_s)
        except MeshkitError as error:
            yield UnavailableItem(f"proxies/{place}", error.message)


def read_controller(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
    """Yield the pods and logs of the controller and its DNS servers, and the exports that the controller has stored."""
    if not context.federation.service_exports:
        return
    folder = f"exports/{dc.name}"
    try:
        pods = list(context.kube[dc.name].list("Pod", SHARED_NAMESPACE, selector=COMPONENT))
        yield File(f"{folder}/pods.json", *_describe_objects(pods))
        yield from read_logs(context, replace(dc, namespace=SHARED_NAMESPACE), folder, pods, since_s)
        yield File(
            f"{folder}/state.json",
            "exports and their problems",
            dump_json(asdict(export_reader.read_state(context, dc))),
        )
    except MeshkitError as error:
        yield UnavailableItem(folder, error.message)


def _read_namespace(context: Context, dc: Datacenter, place: Place, since_s: float) -> Iterator[File | UnavailableItem]:
    folder = f"proxies/{place}"
    objects = {}
    for kind in ("Pod", "Deployment", "Service", "NetworkPolicy"):
        found = objects[kind] = list(context.kube[dc.name].list(kind, dc.namespace, selector=proxy_names.SELECTOR))
        yield File(f"{folder}/{_get_plural(kind)}.json", *_describe_objects(found))
    for pod in (each["metadata"]["name"] for each in objects["Pod"]):
        path = f"{folder}/status/{pod}.json"
        try:
            yield File(path, "status of the proxy", dump_json(proxy_status.read_page(context, place, pod, "/status")))
        except MeshkitError as error:
            yield UnavailableItem(path, error.message)
    yield from read_logs(context, dc, folder, objects["Pod"], since_s)
