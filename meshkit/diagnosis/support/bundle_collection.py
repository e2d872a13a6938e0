"""Collect the content of a support bundle from all clusters at the same time.

Each cluster contributes its versions, objects, events, logs and Envoys. Whatever can't be read becomes an
``UnavailableItem``, so that a broken cluster still gives a bundle.

For gateways and sidecars, Envoy's admin interface returns no private keys. Its configuration contains the ACL token,
which is redacted later. The proxies of exposures and the controller of ServiceExports contribute their objects, status
and logs, but nothing of the applications next to them.
"""

from __future__ import annotations

import base64
import binascii
import io
import json
import os
import platform
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import meshkit
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Progress
from meshkit.base.kubernetes import LAST_APPLIED
from meshkit.base.model.exposure import SHARED_NAMESPACE, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.concurrent_calls import call_each, collect_together
from meshkit.diagnosis.health import federation_issues, health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.support.bundle_content import Bundle, File, Redactor, UnavailableItem
from meshkit.diagnosis.support.bundle_requests import read_requests
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.capabilities import API_GATEWAYS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.probes.control import scheduled_results
from meshkit.probes.control.agent_names import PROBE_RELEASE, SCHEDULE_RELEASE
from meshkit.services.exports import export_reader
from meshkit.services.exports.export_objects import COMPONENT
from meshkit.services.expose import proxy_config, proxy_status
from meshkit.services.expose.pod import proxy_names

T = TypeVar("T")
TASK = "support bundle"
LIBRARIES = ("kubernetes", "cryptography", "pyhelm3", "python-consul2", "dnspython", "scapy", "typer")
HELM_SECRET_TYPE = "helm.sh/release.v1"  # noqa: S105 - the type of a Secret
"""The type of Secrets with a Helm release's history.

The redaction skips these Secrets, because they are large.
"""

PUBLIC_KEYS = frozenset({"namespace", "ca.crt"})
"""Keys of a service account's Secret whose values are not confidential."""

MODE = 0o600

CONFIG_ENTRY_KINDS = (
    *("proxy-defaults", "mesh", "service-defaults", "service-resolver", "service-router", "service-splitter"),
    *("service-intentions", "exported-services", "ingress-gateway", "terminating-gateway", "api-gateway"),
)


def gather_bundle(context: Context, since_s: float, unlisted: Mapping[str, str]) -> Bundle:
    """Return a support bundle with all data that is available. Errors become entries in ``gaps``.

    ``unlisted`` maps datacenters to the reason why their Secrets could not be read. The files of these datacenters are
    omitted, because the Secrets in them could not be redacted.
    """
    gaps = [
        UnavailableItem(
            f"clusters/{name}, consul/{name} and envoy/{name}",
            f"files omitted, because the Secrets to redact can't be read: {why}",
        )
        for name, why in unlisted.items()
    ]
    context.observe(Progress(TASK, "reading the status and running checks"))
    observation = _call_or_report(gaps, "status", lambda: health_reader.read_federation(context, deep=True))
    context.observe(Progress(TASK, "tracing all paths"))
    examination = _call_or_report(gaps, "doctor", lambda: federation_issues.examine(context, observation))
    context.observe(Progress(TASK, "reading probe results"))
    outcome = _call_or_report(
        gaps, "probes", lambda: scheduled_results.collect_results(context, context.federation.name, since_s)
    )
    context.observe(Progress(TASK, "reading recorded requests"))
    requests = _call_or_report(gaps, "requests", lambda: read_requests(context, since_s, unlisted))
    if requests:
        gaps += [UnavailableItem(f"requests of {place}", why) for place, why in requests.missing.items()]
    context.observe(Progress(TASK, "reading objects, events and logs"))
    listed = [dc for dc in context.federation.datacenters if dc.name not in unlisted]
    found = context.each(lambda dc: _read_datacenter(context, dc, since_s), listed)
    parts = [_list_versions(), *(part for parts in found.values() for part in parts)]
    return Bundle(
        federation=context.federation.name,
        made_at=context.clock.now(),
        since_s=since_s,
        state=evaluate(observation) if observation else None,
        examination=examination,
        outcome=outcome,
        files=tuple(part for part in parts if isinstance(part, File)),
        gaps=(*gaps, *(part for part in parts if isinstance(part, UnavailableItem))),
        requests=requests,
    )


def create_redactor(context: Context) -> tuple[Redactor, dict[str, str]]:
    """Return a redactor for all known secrets, and why the Secrets of datacenters could not be read."""
    known = _read_local_secrets(context)
    unlisted: dict[str, str] = {}

    def read(dc: Datacenter) -> dict[str, str]:
        try:
            return _read_cluster_secrets(context, dc)
        except MeshkitError as error:
            unlisted[dc.name] = error.message
            return {}

    for found in context.each(read).values():
        known |= {name: value for name, value in found.items() if value not in known.values()}
    return Redactor(known), unlisted


def _read_local_secrets(context: Context) -> dict[str, str]:
    """Return the secrets in the state directory."""
    known: dict[str, str] = {}
    held = context.state.secrets()
    if held:
        known["gossip key"] = held.gossip.reveal()
        known |= {f"token {name}": token.reveal() for name, token in held.tokens.items()}
        known |= {f"new {name}": secret.reveal() for name, secret in held.upcoming.items()}
        known |= {f"old {name}": secret.reveal() for name, secret in held.retired.items()}
    with suppress(MeshkitError):  # without its passphrase, the key can't have reached any text
        authority = context.state.authority()
        if authority:
            known["CA key"] = authority.dump(None).decode()
    for dc in context.federation.datacenters:
        pair = context.state.server_certificate(dc.name)
        if pair:
            known[f"server key of {dc.name}"] = pair[1].reveal()
    return known


def _read_cluster_secrets(context: Context, dc: Datacenter) -> dict[str, str]:
    """Return the values in the Secrets of the federation's namespace."""
    return {
        f"{dc.name} {secret['metadata']['name']}/{key}": text
        for secret in context.kube[dc.name].list("Secret", dc.namespace)
        if secret.get("type") != HELM_SECRET_TYPE
        for key, text in _decode_secret(secret)
    }


def _decode_secret(secret: Manifest) -> Iterator[tuple[str, str]]:
    for key, encoded in (secret.get("data") or {}).items():
        if key in PUBLIC_KEYS:
            continue
        try:
            yield key, base64.b64decode(encoded).decode()
        except (binascii.Error, UnicodeDecodeError):
            yield key, str(encoded)  # binary values occur elsewhere only as base64


def _read_datacenter(context: Context, dc: Datacenter, since_s: float) -> list[File | UnavailableItem]:
    return collect_together(
        partial(read_cluster, context, dc, since_s),
        partial(read_consul, context, dc),
        partial(_read_envoys, context, dc),
        partial(read_proxies, context, dc, since_s),
        partial(_read_controller, context, dc, since_s),
    )


def _list_versions() -> File:
    lines = [f"meshkit {meshkit.__version__}", f"Python {platform.python_version()}", platform.platform()]
    for name in LIBRARIES:
        try:
            lines.append(f"{name} {version(name)}")
        except PackageNotFoundError:
            lines.append(f"{name} not installed")
    return File("versions.txt", "versions of meshkit and its libraries", "".join(f"{line}\n" for line in lines))


def _call_or_report(gaps: list[UnavailableItem], place: str, call: Callable[[], T]) -> T | None:
    try:
        return call()
    except MeshkitError as error:
        gaps.append(UnavailableItem(place, error.message))
        return None


def write_archive(target: Path, files: Iterable[File], made_at: datetime) -> int:
    """Write files to a gzipped tar that only its owner can read, and return its size in bytes.

    Leave no archive after an error.
    """
    folder = target.name.removesuffix(".tar.gz")
    partial = target.with_name(f".{target.name}.partial")
    try:
        partial.unlink(missing_ok=True)
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, MODE), "wb") as raw:
            with tarfile.open(fileobj=raw, mode="w:gz") as archive:
                for file in files:
                    _add_file(archive, f"{folder}/{_clean_path(file.path)}", file.text, made_at)
            raw.flush()
            os.fsync(raw.fileno())
        partial.replace(target)
        return target.stat().st_size
    except OSError as error:
        raise MeshkitError(
            f"can't write {target}: {error.strerror}", hint="choose another path: --write PATH"
        ) from error
    finally:
        partial.unlink(missing_ok=True)


def _add_file(archive: tarfile.TarFile, name: str, text: str, made_at: datetime) -> None:
    content = text.encode(errors="replace")
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mode = MODE
    entry.mtime = int(made_at.timestamp())
    archive.addfile(entry, io.BytesIO(content))


def _clean_path(path: str) -> str:
    """Remove ``..`` and a leading slash from a path, so that names from a cluster can't lead out of the folder."""
    return "/".join(part for part in PurePosixPath(path).parts if part not in ("..", "/"))


def read_consul(context: Context, dc: Datacenter) -> Iterator[File | UnavailableItem]:
    """Yield one file for each request. If the servers are unreachable, yield one UnavailableItem."""
    place = f"consul/{dc.name}"
    try:
        consul = context.consul(dc.name)
        for name, send in _create_requests(context, dc, consul).items():
            yield create_file(f"{place}/{name}.json", partial(_read, name, send))
    except MeshkitError as error:
        yield UnavailableItem(place, error.message)


def _read(name: str, send: Callable[[], Any]) -> tuple[str, str]:
    return name, json.dumps(send(), indent=1, ensure_ascii=False) + "\n"


def _create_requests(context: Context, dc: Datacenter, consul: Consul) -> dict[str, Callable[[], Any]]:
    """Return requests by file name."""
    return {
        "leader": consul.leader,
        "wan-members": lambda: [asdict(member) for member in consul.wan_members()],
        "acl-replication": consul.acl_replication,
        "acl-policies": lambda: dict(consul.policies()),
        "ca-roots": consul.ca_roots,
        "federation-states": lambda: {name: list(found) for name, found in consul.gateways().items()},
        "services": lambda: {
            service: list(consul.instances(service, dc.name)) for service in sorted(consul.services(dc.name))
        },
        "services-elsewhere": lambda: {
            other.name: sorted(consul.services(other.name)) for other in context.federation.datacenters if other != dc
        },
        "config-entries": lambda: _read_config_entries(consul, dc.name),
    }


def _read_config_entries(consul: Consul, datacenter: str) -> dict[str, list[Any]]:
    """Return the entries of each kind that the servers' version has."""
    kinds = list(CONFIG_ENTRY_KINDS)
    if API_GATEWAYS.is_missing_in(find_oldest_version(consul.lan_members(), datacenter)):
        kinds.remove("api-gateway")
    return {kind: list(consul.config_entries(kind)) for kind in kinds}


KINDS = (
    *("Pod", "StatefulSet", "Deployment", "ReplicaSet", "Job", "CronJob", "Service", "Endpoints", "ConfigMap"),
    *("PersistentVolumeClaim", "NetworkPolicy"),
)
RELEASES = (CONSUL_RELEASE, PROBE_RELEASE, SCHEDULE_RELEASE)
CONCURRENT_LOGS = 8
"""The maximum number of logs to read at the same time from one API server."""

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


def _read_envoys(context: Context, dc: Datacenter) -> Iterator[File | UnavailableItem]:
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


def _read_controller(context: Context, dc: Datacenter, since_s: float) -> Iterator[File | UnavailableItem]:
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
