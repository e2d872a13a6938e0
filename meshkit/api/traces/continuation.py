"""Continue a trace that has reached an imported Service through the Service's exposure."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from meshkit.api.traces import federated
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import Place
from meshkit.base.process import hints
from meshkit.clusters.backends.base.kube import Kube
from meshkit.diagnosis.trace.engine.cause import fill_placeholders
from meshkit.diagnosis.trace.engine.result import Diagnosis, PathService
from meshkit.diagnosis.trace.exposed import continuation
from meshkit.diagnosis.trace.exposed.causes.application import READ_LOGS
from meshkit.diagnosis.trace.exposed.collect import exports, imports
from meshkit.diagnosis.trace.exposed.collect.ports import MAX_MEMBERS, find_imported
from meshkit.diagnosis.trace.exposed.continuation import Handover
from meshkit.diagnosis.trace.exposed.evidence import ExposedPath
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target, TraceOptions
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import lookup


@dataclass(frozen=True)
class Continuation:
    """The arguments of a trace without a federation. ``clusters`` has a client for each of its contexts."""

    caller: Caller
    clusters: Mapping[str, Kube]
    source: ObjectName
    destination: Target | ObjectName
    options: TraceOptions
    is_export: bool
    """Whether the destination is a name that meshkit's DNS server for exports answers."""

    def follow(self, near: Diagnosis, service: PathService) -> Diagnosis:
        """Return the diagnosis of the whole path. ``near`` is the diagnosis up to the imported Service."""
        if self.options.via == "objects":
            return self._stop(near, service, "--via objects sends no requests")
        try:
            choice = lookup.FederationChoice(lookup.find_common([service.context], ""))
            with self.caller.connect(*choice.find(self.caller, partial=True)) as context:
                return self._trace_exposure(context, near, service)
        except MeshkitError as error:
            return self._stop(near, service, error.message)

    def _find_paths(self, context: Context, service: PathService) -> list[ExposedPath]:
        datacenter = next((dc.name for dc in context.clusters if dc.context == service.context), "")
        if context.federation.is_shared(Place(datacenter, service.namespace)):
            wanted = exports.ExportName(datacenter, namespace="", name=service.name)
        elif self.is_export:
            wanted = exports.ExportName(datacenter, service.namespace, name=service.name, member=service.member)
        else:
            return find_imported(context.federation, service)
        paths = exports.find_paths(context, Place(datacenter, self.source.namespace), wanted)
        return [each for each in paths if each.port.port == service.port]

    def _trace_exposure(self, context: Context, near: Diagnosis, service: PathService) -> Diagnosis:
        paths = self._find_paths(context, service)
        if not paths:
            name = f"{_get_name(service)}:{service.port}"
            raise MeshkitError(f"federation {context.federation.name} doesn't expose {name} to {service.context}")
        known = {dc.name for dc in context.clusters}
        traced = [each for each in paths if each.server.datacenter in known][:MAX_MEMBERS]
        if not traced:
            raise MeshkitError(f"your kubeconfig has no context for {paths[0].server.datacenter}")
        url_path = self.destination.path if isinstance(self.destination, Target) else self.options.path
        headers = self.options.headers if traced[0].port.protocol != "tcp" else ()
        far = federated.trace_exposure(context, traced, TraceOptions(url_path, headers=headers))
        if len(traced) < len(paths):
            why = f"a trace follows up to {MAX_MEMBERS} paths, to clusters in your kubeconfig"
            far = replace(far, unavailable=(*far.unavailable, (f"{len(paths) - len(traced)} more paths", why)))
        return continuation.join(near, far, _create_handover(context, service, traced))

    def _stop(self, near: Diagnosis, service: PathService, reason: str) -> Diagnosis:
        ports = imports.read_imports(self.clusters[service.context], service)
        servers = " and ".join(sorted({name for each in ports for name in each["peers"]}))
        command = f"meshkit trace {shlex.quote(str(self.source))} {shlex.quote(str(self.destination))}"
        need = "requests" if self.options.via == "objects" else "access to the federation and the serving cluster"
        fix = hints.complete(f"repeat the trace with {need}: {command}")
        handover = Handover(service, servers=servers or "another cluster or namespace", fix=fix)
        return continuation.stop_at_import(near, handover, reason)


def _get_name(service: PathService) -> str:
    return f"{service.member}.{service.name}" if service.member else service.name


def _create_handover(context: Context, service: PathService, paths: Sequence[ExposedPath]) -> Handover:
    path = paths[0]
    command = kubectl(context.get_cluster(path.server.datacenter).context, path.home.namespace)
    fix = fill_placeholders(READ_LOGS, {"kubectl": command, "application": path.application})
    servers = " and ".join(sorted({str(each.home) for each in paths}))
    return Handover(
        service, servers, f"read the application's log on {path.host}" if path.host else hints.complete(fix)
    )
