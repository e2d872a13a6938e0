"""Find the paths to a Service that a ServiceExport shares."""

from __future__ import annotations

import difflib
import json
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE, Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import find_refusal_hint
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedName, ExposedPath, Obstacle
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.exports import export_reader
from meshkit.services.exports.pod.export_documents import IMPORT_FAILED, NO_ROOM, TOO_MANY_RANGES, Problem, State
from meshkit.services.expose import headless_members, proxy_config

EXPORT_PROBLEM = "export_problem"
SIMILAR = 0.8


class UnusableExportError(MeshkitError):
    """A controller reports why callers can't use an export. A trace to a URL makes this its cause."""


@dataclass(frozen=True)
class ExportName:
    """What the destination of a trace names. ``member`` is ``HOSTNAME[.CLUSTER]``. Empty parts match everything."""

    datacenter: str
    namespace: str
    name: str
    member: str = ""

    @classmethod
    def create(cls, named: ExposedName) -> ExportName:
        """Return the export that an argument names. Alerts name the proxies' namespace instead of the Service's."""
        host = named.host
        namespace = "" if named.place.namespace == SHARED_NAMESPACE else named.place.namespace
        return cls(named.place.datacenter, host.namespace or namespace, name=host.name, member=host.member)

    def is_for(self, exposure: Exposure) -> bool:
        """Return whether this names an exposure or a part of it, without regard to the member."""
        return self.namespace in ("", exposure.namespace) and self.name in (exposure.hostname, exposure.import_name)


def find_paths(context: Context, origin: Place, wanted: ExportName, workload: str = "") -> list[ExposedPath]:
    """Return the paths to the named cluster. The origin's own cluster stands for all. Raise MeshkitError."""
    datacenter = find_datacenter(context, wanted.datacenter).name
    reading = export_reader.read(context)
    exported = (*reading.list_exports(context.federation.zone), *context.federation.controllers)
    parts = [part for each in exported for part in each.split() if wanted.is_for(part)]
    if not parts:
        _explain_absence(context, reading, wanted, reading.states)
        denials.raise_first(reading.errors.values())
        return []
    if origin.datacenter in reading.errors:
        raise reading.errors[origin.datacenter]
    parts = _choose(parts, origin, wanted)
    shared = Place(origin.datacenter, SHARED_NAMESPACE)
    is_imported = shared in parts[0].callers
    caller = shared if is_imported and origin.namespace in parts[0].allowed else origin
    obstacle = "" if is_imported else _find_obstacle(context, reading, origin.datacenter, parts[0])
    conflicts = _list_conflicts(reading, parts[0])
    paths = [
        ExposedPath(
            part,
            port,
            origin=origin,
            caller=caller,
            server=server,
            workload=workload,
            obstacle=obstacle,
            conflicts=conflicts,
        )
        for part in parts
        for port in part.ports
        for server in part.servers
    ]
    if datacenter == origin.datacenter:
        return paths
    if served := [each for each in paths if each.server.datacenter == datacenter]:
        return served
    _explain_absence(context, reading, wanted, [datacenter])
    hint = f"name a cluster that serves it: meshkit trace {origin} {paths[0].home}/{parts[0].dns_name}"
    raise UsageError(f"{datacenter} doesn't export {parts[0].dns_name}", hint)


def create_hint(context: str, problem: Problem) -> str:
    """Return the fix for a problem that the controller in a context reports."""
    namespace, _, name = problem.export.partition("/")
    command = kubectl(context, namespace)
    if problem.reason == IMPORT_FAILED and (hint := find_refusal_hint(problem.text, SHARED_NAMESPACE)):
        return hint
    if namespace == SHARED_NAMESPACE:
        return f"first fix the other problems, then read the log: {command} logs deployment/{CONTROLLER}"
    if problem.reason == NO_ROOM:
        return "let teams export fewer ports or pods; list the exports: meshkit expose list"
    if problem.reason == TOO_MANY_RANGES:
        return "list the exports: meshkit expose list"
    if problem.reason == IMPORT_FAILED:
        return f"remove this obstacle, and wait for the import: {command} get serviceimports"
    return f"correct the export or its Service: {command} describe serviceexport {name}"


def explain_port(context: Context, paths: Sequence[ExposedPath], port: int) -> None:
    """Raise UnusableExportError if a cluster exports a port that the paths lack, because it has lost a conflict."""
    if not paths or not paths[0].conflicts:
        return
    name = paths[0].exposure.full_name
    for datacenter, state in export_reader.read(context).states.items():
        entries = [each for each in state.entries.get(datacenter, ()) if each.full_name == name]
        conflicts = [each for each in state.problems if (each.export, each.reason) == (name, "PortConflict")]
        if conflicts and any(each.port == port for entry in entries for each in entry.ports):
            hint = create_hint(context.get_cluster(datacenter).context, conflicts[0])
            raise UnusableExportError(
                f"ServiceExport {name} has a conflict: {conflicts[0].text}", hint, scope=datacenter
            )


def find_similar(context: Context, namespace: str, name: str) -> Exposure | None:
    """Return the exposed or exported Service that a mistyped name may mean. An empty namespace stands for all."""
    shared = (*export_reader.read(context).list_exports(context.federation.zone), *context.federation.exposures)
    known = {
        word: each
        for each in shared
        if namespace in ("", each.namespace, *(place.namespace for place in each.callers))
        for word in (each.service, each.hostname)
    }
    return next((known[each] for each in difflib.get_close_matches(name, known, 1, SIMILAR)), None)


def find_unexported(context: Context, namespace: str, name: str) -> MeshkitError | None:
    """Return the error for a Service that exists without a ServiceExport in all readable clusters that have it."""

    def read(dc: Datacenter) -> list[bool]:
        return [bool(context.kube[dc.name].get(Ref(kind, name, namespace))) for kind in ("Service", "ServiceExport")]

    found, _ = context.try_each(read)
    homes = [datacenter for datacenter, (has_service, _) in found.items() if has_service]
    if not homes or any(has_export for _, has_export in found.values()):
        return None
    text = f"Service {namespace}/{name} in {' and '.join(homes)} has no ServiceExport"
    if not context.federation.service_exports:
        hint = "turn on ServiceExports, and then create one next to the Service: meshkit federate --service-exports"
        return MeshkitError(f"{text}, and the federation has ServiceExports turned off", hint, scope=homes[0])
    export = {"apiVersion": KINDS["ServiceExport"][0], "kind": "ServiceExport", "metadata": {"name": name}}
    apply = f"{kubectl(context.get_cluster(homes[0]).context, namespace)} apply -f -"
    document = shlex.quote(json.dumps(export, separators=(",", ":")))
    return MeshkitError(text, f"export the Service: echo {document} | {apply}", scope=homes[0])


def _choose(parts: list[Exposure], origin: Place, wanted: ExportName) -> list[Exposure]:
    """Return the named parts of one exposure. Without a namespace, prefer the origin's own."""
    parts = [each for each in parts if each.namespace == origin.namespace] or parts
    if len(names := sorted({f"{wanted.datacenter}/{each.full_name}" for each in parts})) > 1:
        raise UsageError(f"several exports have the name {wanted.name}", f"use one of: {', '.join(names)}")
    if chosen := [each for each in parts if wanted.member in ("", each.member, each.pod_hostname)]:
        return chosen
    known = headless_members.describe(parts[0].hostnames) or "none"
    text = f"{parts[0].full_name} has no member {wanted.member}; its members are: {known}"
    raise UsageError(text, f"leave out the member: meshkit trace {origin} {names[0]}")


def _explain_absence(
    context: Context, reading: export_reader.Reading, wanted: ExportName, datacenters: Iterable[str]
) -> None:
    """Raise MeshkitError if one of these datacenters reports a problem of the export."""
    name = f"{wanted.namespace}/{wanted.name}"
    for datacenter in datacenters:
        state = reading.states.get(datacenter, State())
        if problems := [each for each in state.problems if each.export == name]:
            hint = create_hint(context.get_cluster(datacenter).context, problems[0])
            raise UnusableExportError(f"ServiceExport {name} has no effect: {problems[0].text}", hint, scope=datacenter)


def _list_conflicts(reading: export_reader.Reading, exposure: Exposure) -> tuple[str, ...]:
    own = (each for state in reading.states.values() for each in state.problems if each.export == exposure.full_name)
    return tuple(sorted({each.text for each in own if each.reason.endswith("Conflict")}))


def _find_obstacle(context: Context, reading: export_reader.Reading, datacenter: str, exposure: Exposure) -> Obstacle:
    entries = (each for listed in reading.states[datacenter].entries.values() for each in listed)
    if any(
        each.clusters and datacenter not in each.clusters for each in entries if each.full_name == exposure.full_name
    ):
        return "export"
    if not proxy_config.describe_controller(context.federation, context.get_cluster(datacenter)).admits(
        exposure.namespace
    ):
        return "operator"
    return "" if context.kube[datacenter].get(Ref("Namespace", exposure.namespace)) else "namespace"
