"""Trace the path from a workload to any destination, and decide whether a federation provides that path."""

from __future__ import annotations

import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from meshkit.api import trace_arguments, trace_outages, traces
from meshkit.api.arguments import Duration, File
from meshkit.api.import_traces import Continuation
from meshkit.api.trace_headers import read_headers
from meshkit.base.config import duration
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.files import inputs as input_files
from meshkit.base.model.federation import Federation
from meshkit.base.process import invocation
from meshkit.clusters import clients
from meshkit.clusters.backends.kubeconfig_entries import read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.programs.images import DEFAULT_IMAGE
from meshkit.diagnosis.trace.exposed.collect.exports import FULL_NAME
from meshkit.diagnosis.trace.exposed.collect.ports import find_exported, has_kubernetes_form, is_exposure, may_be_export
from meshkit.diagnosis.trace.plain import short_forms
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target, TraceOptions, Via
from meshkit.diagnosis.trace.plain.collect.pod_target import read_pod_target
from meshkit.diagnosis.trace.plain.collect.tracer import Tracer
from meshkit.diagnosis.trace.result import Diagnosis
from meshkit.diagnosis.trace.url_path import check_url_path
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired import lookup
from meshkit.mesh.federation.desired.discover import IncompleteSearchError
from meshkit.mesh.federation.desired.lookup import FederationChoice
from meshkit.mesh.federation.state.state_directory import State

MAX_CA_BYTES = input_files.MIB
MAX_TIMEOUT_S = 300.0
MAX_IDLE_S = 3600.0
MAX_WATCH_S = 7 * 86_400.0


def parse_options(  # noqa: PLR0913 - the options of the command
    *,
    path: str = "/",
    headers: Mapping[str, str] | Sequence[str] = (),
    via: Via = "auto",
    image: str = "",
    ca_file: File | None = None,
    timeout: Duration = "5s",
    watch: Duration = 0,
    idle: Duration = 0,
    connections: int = 0,
) -> TraceOptions:
    """Return the options of a trace, or raise UsageError. ``watch`` is the longest time to wait for a failure."""
    check_url_path(path)
    options = TraceOptions(
        path,
        via,
        image=image or DEFAULT_IMAGE,
        ca=_read_ca(Path(ca_file)) if ca_file else "",
        timeout_s=duration.parse_option("--timeout", timeout, duration.MIN_TIMEOUT_S, MAX_TIMEOUT_S),
        watch_s=duration.parse_option("--duration", watch, least_s=0, most_s=MAX_WATCH_S),
        idle_s=duration.parse_option("--idle", idle, least_s=0, most_s=MAX_IDLE_S),
        connections=connections,
        headers=read_headers(headers),
    )
    if via == "objects" and (options.watch_s or options.idle_s or connections):
        raise UsageError("--watch, --idle and --connections need requests", hint="remove --via objects")
    return options


def trace(  # noqa: PLR0913 - the options of the command
    caller: Caller,
    source: str,
    destination: str,
    contexts: Sequence[str],
    options: TraceOptions,
    *,
    namespace: str = "",
) -> Diagnosis:
    """Trace from a workload, and continue through an imported Service.

    Also search ``contexts`` for the destination. A short source is in the first one.
    """
    start, end = trace_arguments.expand(source, destination, contexts=contexts, namespace=namespace, path=options.path)
    title = f"{start} to {end}"
    servers = {entry.name: entry.server for entry in read_contexts(strict=True)}
    clusters: dict[str, PlainCluster] = {}

    def add(word: str, namespace: str) -> str:
        """Return the context for an argument. Contexts with the same API server are one cluster."""
        context = trace_arguments.require_context(word)
        return clusters.setdefault(servers[context] or context, PlainCluster(context, context, namespace)).context

    start = replace(start, cluster=add(start.cluster, start.namespace))
    if isinstance(end, ObjectName):
        end = replace(end, cluster=add(end.cluster, end.namespace))
    for word in contexts:
        add(word, start.namespace)
    session = clients.connect(list(clusters.values()), caller.observe, caller.timeout_s)
    if isinstance(end, short_forms.KindName) and end.kind == "Pod":
        end = read_pod_target(session.kube[end.cluster], end, options.path)
    near = Tracer(
        session=session, title=title, source=start, destination=end, options=options, confirm=caller.confirm
    ).run()
    address = (end.host, end.port) if isinstance(end, Target) else ("", 0)
    near = trace_outages.add_for_address(session, near, start.cluster, address)
    return Continuation(caller, session.kube, source=start, destination=end, options=options).follow(near)


def trace_any(  # noqa: PLR0913 - the options of the command
    caller: Caller, source: str, destination: str, choice: FederationChoice, options: TraceOptions, *, by_name: bool
) -> Diagnosis:
    """Trace through a federation if the arguments name its services or one of its exposures, and else without."""
    if source.count("/") == 1 and FULL_NAME.fullmatch(destination):  # an exported Service, as its callers name it
        destination = f"{source}/{destination}"
    is_url = "://" in destination
    has_port = ":" in destination
    is_host = is_url or ("/" not in destination and (has_port or source.count("/") > 1))
    if is_host or "://" in source or trace_arguments.is_short(source, destination, choice):
        return trace(caller, source, destination, choice.contexts, options, namespace=choice.namespace)
    has_workload = source.count("/") > 1
    if not has_workload:
        traces.check_arguments(source, destination, options.path)
    if not has_kubernetes_form(source, destination):
        federation, state = _require_federation(caller, choice)
    elif found := _find_federation(caller, choice, source):
        federation, state = found
    else:
        return trace(caller, source, destination, choice.contexts, options)
    if has_workload and not _is_carried(caller, federation, state, source, destination):
        invocation.get().federation = ""
        source = _replace_datacenter(federation, source)
        destination = _replace_datacenter(federation, destination)
        return trace(caller, source, destination, choice.contexts, options)
    if options != TraceOptions(options.path, headers=options.headers):
        hint = "remove the other options, or trace from CONTEXT/NAMESPACE/WORKLOAD to a URL"
        raise UsageError("traces through a federation support only --path, --header and --by-name", hint)
    with caller.connect(federation, state) as context:
        return traces.trace(context, source, destination, options.path, by_name=by_name, headers=options.headers)


def _is_carried(caller: Caller, federation: Federation, state: State, source: str, destination: str) -> bool:
    """Return whether the destination is an exposed or exported Service. Only the clusters store the exports."""
    if is_exposure(federation, source, destination):
        return True
    if not may_be_export(federation, source, destination):
        return False
    with caller.connect(federation, state) as context:
        return bool(find_exported(context, source, destination))


def _require_federation(caller: Caller, choice: FederationChoice) -> tuple[Federation, State]:
    try:
        return choice.find(caller, partial=True)
    except (UsageError, IncompleteSearchError) as error:
        is_missing = isinstance(error, IncompleteSearchError) or error.code == "state_unavailable"
        if is_missing and not choice.name:
            error.add_note("without a federation, name the source as CONTEXT/NAMESPACE/WORKLOAD or as deploy/NAME")
        raise


def _find_federation(caller: Caller, choice: FederationChoice, source: str) -> tuple[Federation, State] | None:
    """Return the federation of the source's cluster. Leave other clusters alone if that cluster has none."""
    cluster = source.rsplit("/", 2)[0]
    if choice.name or trace_arguments.is_datacenter(cluster):
        try:
            return choice.find(caller, partial=True)
        except MeshkitError:
            if choice.name or not choice.contexts:  # --context may name a cluster outside the federation
                raise
            return None
    contexts = []
    with suppress(UsageError):  # a datacenter can have another name than its context
        contexts.append(trace_arguments.require_context(cluster))
    with suppress(MeshkitError):
        if not contexts or lookup.find_common(contexts, choice.namespace):
            return choice.find(caller, partial=True)
    return None


def _replace_datacenter(federation: Federation, argument: str) -> str:
    name, slash, rest = argument.partition("/")
    return f"{federation.contexts.get(name) or name}{slash}{rest}"


def _read_ca(file: Path) -> str:
    """Return only the certificates of a PEM file, so that a key in the same file never reaches the pod."""
    hint = "pass a PEM file with the CA certificates that the application trusts"
    try:
        text = input_files.decode(input_files.read_limited(file, MAX_CA_BYTES))
        bodies = (each.partition(ssl.PEM_FOOTER)[0].split() for each in text.split(ssl.PEM_HEADER)[1:])
        certificates = "".join("\n".join((ssl.PEM_HEADER, *body, ssl.PEM_FOOTER, "")) for body in bodies)
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except (ssl.SSLError, ValueError, TypeError):
        raise UsageError(f"--ca-file: {file} contains no valid certificate", hint) from None
    except OSError as error:
        raise UsageError(f"--ca-file: can't read {file}: {error.strerror}", hint) from error
    return certificates
