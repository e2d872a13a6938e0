"""Probe exposures and exports by the names that ``meshkit trace`` takes.

The name selects an imported Service, and the probe goes to the address that its callers use. So agents need to know
nothing about exposures. A single run starts in a namespace that may already call the Service, with a temporary pod
unless the mesh probe runs there. If the source isn't admitted, the error has the command that admits it.
A schedule always starts in the mesh probe, which ``probe_grants`` admits to the ports that its entries name.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.base.events import Finished, Note, Started
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import (
    EVERYONE,
    NONE,
    OWN_ZONE,
    SHARED_NAMESPACE,
    STANDARD_ZONE,
    ExposedPort,
    Exposure,
    Place,
    SharedExposure,
    split_all,
)
from meshkit.base.model.federation import Federation
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.pod_problems import PLAIN_PODS
from meshkit.clusters.session import AnySession, Session
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.probe_targets import mesh_discovery
from meshkit.probes.control.agent_runs import PreparedRun, ProbePlan
from meshkit.probes.outages.target_addresses import get_address
from meshkit.probes.plain import plain_agents
from meshkit.probes.plain.plain_agents import TemporaryAgents
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import TARGET_HELP, Pace, ProbeRequest, parse_target
from meshkit.probes.specs.probe_schema import KINDS, MECHANISMS
from meshkit.services.exports import export_reader
from meshkit.services.exports.pod.export_entries import ALLOWED_ANNOTATION
from meshkit.services.expose import probe_grants

LIST_HINT = "list the exposures with their callers: meshkit expose list"
_SOURCE = re.compile(r"(?P<datacenter>[\w-]+)(?:/(?P<namespace>[a-z0-9][-a-z0-9]*))?")
_DESTINATION = re.compile(
    r"(?P<datacenter>[\w-]+)/(?:(?P<namespace>[\w-]+)/)?(?P<name>[\w.-]+)(?::(?P<port>[0-9]{1,5}))?"
)


@dataclass(frozen=True)
class Import:
    """A port of an exposure or of one of its members, at the proxies in ``caller``."""

    exposure: Exposure
    port: ExposedPort
    caller: Place

    @property
    def name(self) -> str:
        """``NAMESPACE/NAME``, or ``NAMESPACE/MEMBER.NAME``."""
        return f"{self.exposure.namespace}/{self._add_member(self.exposure.hostname)}"

    @property
    def host(self) -> str:
        """The name that resolves in all namespaces of the caller's cluster."""
        if isinstance(self.exposure, SharedExposure) and self.exposure.zone != NONE:
            return self.exposure.dns_name
        return f"{self.exposure.dns_name}.{self.caller.namespace}.svc"

    @property
    def origin(self) -> Place:
        """The namespace for which the import exists."""
        return self.exposure.get_origin(self.caller)

    @property
    def key(self) -> str:
        """The name of the port in the proxies."""
        return self.exposure.get_key(self.port)

    def admits(self, namespace: str) -> bool:
        """Return whether the proxies' NetworkPolicy admits the pods of a namespace."""
        if EVERYONE in self.exposure.allowed:
            return namespace == self.caller.namespace or self.exposure.is_routed(self.caller)
        return namespace in (self.caller.namespace, *self.exposure.allowed)

    def is_same(self, other: Import) -> bool:
        """Return whether both are the same port of the same proxies."""
        return (self.caller, self.key) == (other.caller, other.key)

    def is_named(self, datacenter: str, namespace: str, name: str) -> bool:
        """Return whether these parts name the application's Service or the imported one. ``namespace`` is optional."""
        exposure = self.exposure
        names = {exposure.hostname, self._add_member(exposure.hostname), self.host}
        is_served = datacenter in exposure.datacenters and namespace in ("", exposure.namespace)
        if is_served and name in (*names, exposure.service, self._add_member(exposure.service)):
            return True
        return name in names and datacenter == self.origin.datacenter and namespace in ("", self.origin.namespace)

    def has_address(self, host: str, port: int) -> bool:
        """Return whether an address leads to this import. It may lack ``.svc``, or have the cluster's domain."""
        host = host.lower().rstrip(".")
        is_longer = host.startswith(f"{self.host}.") and not host.endswith((f".{STANDARD_ZONE}", f".{OWN_ZONE}"))
        return port == self.port.port and (self.host in (host, f"{host}.svc") or is_longer)

    def _add_member(self, name: str) -> str:
        return f"{self.exposure.member}.{name}" if self.exposure.member else name


def list_imports(federation: Federation) -> Iterator[Import]:
    """Yield each port of each exposure and export, for each of its callers."""
    for exposure in split_all(federation.services):
        yield from (Import(exposure, port, caller) for port in exposure.ports for caller in exposure.callers)


def search_imports(federation: Federation, destination: str) -> list[Import]:
    """Return the imports of ``DATACENTER/[NAMESPACE/]NAME[:PORT]``. An exposure takes precedence over an export."""
    parts = _DESTINATION.fullmatch(destination)
    if not parts:
        hint = "use DATACENTER/NAMESPACE/NAME, with :PORT if there are several ports"
        raise UsageError(f"{destination}: invalid name of a Service", hint)
    _check_datacenter(federation, parts["datacenter"])
    words = parts["datacenter"], parts["namespace"] or "", parts["name"]
    found = [each for each in list_imports(federation) if each.is_named(*words)]
    found = [each for each in found if not parts["port"] or each.port.port == int(parts["port"])]
    found = [each for each in found if not each.exposure.is_shared] or found
    return [each for each in found if each.exposure.hostname == parts["name"]] or found


def find_imports(federation: Federation, sources: Sequence[str], destination: str) -> dict[Place, Import]:
    """Return the import for each source (default: all calling datacenters), or raise UsageError.

    All have the same address. A source without a namespace is the mesh probe if that is admitted, or else the caller.
    """
    named = search_imports(federation, destination)
    if not named:
        raise UsageError(f"{destination} is neither exposed nor exported", LIST_HINT)
    texts = sources or sorted({each.caller.datacenter for each in named})
    found = dict(_choose(federation, text, named) for text in texts)
    addresses = {(each.host, each.port.port) for each in found.values()}
    if len(addresses) > 1 or len({each.datacenter for each in found}) < len(found):
        origins = ", ".join(str(each.origin) for each in found.values())
        raise UsageError(f"one probe can't call {destination} from {origins}", "probe from each source separately")
    return found


def _get_agent_namespace(federation: Federation, datacenter: str) -> str:
    """Return the namespace of a datacenter's mesh probe."""
    return next(dc.namespace for dc in federation.datacenters if dc.name == datacenter)


def _create_refusal(federation: Federation, found: Import, namespace: str) -> UsageError:
    """Return the error for a namespace that an import doesn't admit, with the command that admits it."""
    exposure = found.exposure
    if exposure.is_shared:
        names = ",".join((*exposure.allowed[1:], namespace))
        words = f"annotate --overwrite serviceexport {exposure.service} {ALLOWED_ANNOTATION}={names}"
        contexts = (federation.contexts.get(name) or name for name in exposure.datacenters)
        command = " && ".join(f"{kubectl(each, exposure.namespace)} {words}" for each in contexts)
    else:
        alias = "" if exposure.hostname == exposure.service else f" --as {exposure.hostname}"
        command = f"meshkit expose create {exposure.servers[0]}/{exposure.service}{alias} --allow-namespace {namespace}"
    hint = f"let all pods in namespace {namespace} call it: {command}"
    if exposure.release:  # meshkit expose refuses to change it
        hint = (
            f"admit namespace {namespace} under expose in the release's app.yaml, then run: meshkit deploy -f app.yaml"
        )
    place = Place(found.caller.datacenter, namespace)
    is_agent = namespace == _get_agent_namespace(federation, place.datacenter)
    source = f"the mesh probe in {place}" if is_agent else str(place)
    return UsageError(f"meshkit's NetworkPolicy for {exposure.full_name} doesn't admit {source}", hint)


def list_warnings(federation: Federation, spec: ProbeSpec, granted: Sequence[Import] = ()) -> Iterator[str]:
    """Yield a warning for each mesh probe that would call the address of an import that doesn't admit it.

    This is no error, because the cluster may ignore policies, or another policy or a range may admit the pod.
    """
    if spec.kind in (LAYER_PROBES, SERVICE):
        return
    address = get_address(spec.create_target())
    for each in list_imports(federation):
        datacenter = each.caller.datacenter
        if spec.is_for(datacenter) and each.has_address(*address):
            namespace = _get_agent_namespace(federation, datacenter)
            if not each.admits(namespace) and not any(each.is_same(other) for other in granted):
                error = _create_refusal(federation, each, namespace)
                hint = error.hint if spec.by else f"name the Service instead: from {each.origin} to {_format(each)}"
                yield f"probe {spec.name} can fail while callers succeed, because {error.text}; {hint}"


def may_be_export(federation: Federation, spec: ProbeSpec) -> bool:
    """Return whether an entry's address may be that of an export. Only the clusters store the exports."""
    if not federation.service_exports or spec.kind in (LAYER_PROBES, SERVICE):
        return False
    host, _ = get_address(spec.create_target())
    return f".svc.{federation.zone}" in host.lower() or f".{SHARED_NAMESPACE}" in host.lower()


def _choose(federation: Federation, source: str, named: Sequence[Import]) -> tuple[Place, Import]:
    parts = _SOURCE.fullmatch(source)
    if not parts or source == LOCAL:
        raise UsageError(f"{source}: expected DATACENTER or DATACENTER/NAMESPACE", f"probe from {named[0].origin}")
    datacenter = parts["datacenter"]
    _check_datacenter(federation, datacenter)
    local = [each for each in named if each.caller.datacenter == datacenter]
    if not local:
        raise UsageError(f"{datacenter} doesn't import {named[0].name}", f"probe from {named[0].origin}")
    namespace = parts["namespace"] or _get_agent_namespace(federation, datacenter)
    own = [each for each in local if each.origin.namespace == namespace]
    usable = own or [each for each in local if each.admits(namespace)]
    choices = sorted(set(map(_format, usable or local)))
    if len(choices) > 1:
        raise UsageError("the destination has several Services, members or ports", f"use one of: {', '.join(choices)}")
    if usable:
        return Place(datacenter, namespace), usable[0]
    if parts["namespace"]:
        raise _create_refusal(federation, local[0], namespace)
    return local[0].origin, local[0]


def _format(found: Import) -> str:
    return f"{found.exposure.datacenters[0]}/{found.name}:{found.port.port}"


def _check_datacenter(federation: Federation, name: str) -> None:
    known = [dc.name for dc in federation.datacenters]
    if name not in known:
        raise UsageError(f"{name}: {describe_unknown(name, known, 'datacenter')}", LIST_HINT)


BY_PROTOCOL = {"http": "http", "http2": "http", "grpc": "grpc"}
BY_PORT = {3306: "mysql", 5432: "postgres", 6379: "redis"}
ANSWERED = ("http", "grpc", "tls", "postgres", "mysql", "redis")
"""The mechanisms that need an answer from the application. The calling proxy accepts every connection."""
ROOT_STATUSES = (200, 204, 301, 302, 303, 307, 308, 400, 401, 404, 405)
"""The answers of a working application that may have no page at its root. Proxies deny requests with 403."""


def _choose_mechanism(found: Import, given: str) -> str:
    """Return the user's mechanism, or that for the port's protocol."""
    return given or BY_PROTOCOL.get(found.port.protocol) or BY_PORT.get(found.port.port, "tcp")


def _add_address(found: Import, mechanism: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a mechanism's fields with the import's address. The user's ``url`` is only a path. Raise UsageError."""
    if mechanism not in ANSWERED and not (mechanism == "tcp" and given.get("steps")):
        raise UsageError(
            f"{mechanism} can't test port {found.port.port} of {found.name}, because it ends at the calling proxy",
            f"name the application's protocol, with --mechanism or as a key in probes.yaml: {', '.join(ANSWERED)}, "
            "or tcp with steps",
        )
    path = given.get("url", "/")
    if "host" in given or "port" in given or not str(path).startswith("/"):
        hint = "remove host and port, and give only a path such as /health as the url"
        raise UsageError(f"a probe of {found.name} already has an address", hint)
    if mechanism != "http":
        return {**given, "host": found.host, "port": found.port.port}
    defaults: dict[str, Any] = {} if given else {"statuses": list(ROOT_STATUSES)}
    if found.port.protocol in ("http2", "grpc"):
        defaults["version"] = "2"
    return {**defaults, **given, "url": f"http://{found.host}:{found.port.port}{path}"}


def _describe_ends(found: Mapping[Place, Import]) -> dict[str, list[str]]:
    """Return the keys ``from`` and ``to``. If several datacenters serve, the proxies choose, so there is no ``to``."""
    servers = next(iter(found.values())).exposure.datacenters
    sources = [each.caller.datacenter for each in found.values()]
    return {"from": sources, "to": list(servers)} if len(servers) == 1 else {"from": sources}


def expand_entry(
    read_federation: Callable[[], Federation], named: list[Import], entry: Mapping[str, Any]
) -> Mapping[str, Any]:
    """Return an entry of probes.yaml with an address instead of an exposure in ``to``, or raise UsageError.

    Append the imports that the entry probes to ``named``.
    """
    destinations = _as_texts(entry.get("to"))
    if not any("/" in each and "://" not in each for each in destinations):
        return entry
    if len(destinations) > 1:
        raise UsageError("an entry can probe only one Service", "create a separate entry for each Service")
    federation = read_federation()
    agents = {f"{dc.name}/{dc.namespace}": dc.name for dc in federation.datacenters}
    sources = [agents.get(each, each) for each in _as_texts(entry.get("from"))]
    found = find_imports(federation, sources, destinations[0])
    named.extend(found.values())
    first = next(iter(found.values()))
    mechanism = _choose_mechanism(first, next((kind for kind in KINDS if kind in entry), ""))
    given = entry.get(mechanism) or {}
    if not isinstance(given, Mapping):
        raise UsageError(f"this value of {mechanism} can't be combined with a Service", f"remove the key {mechanism}")
    others = {key: value for key, value in entry.items() if key != "to"}
    return {**others, **_describe_ends(found), mechanism: _add_address(first, mechanism, given)}


def choose_grants(context: Context, named: Sequence[Import], wanted: Sequence[ProbeSpec]) -> list[Import]:
    """Return the imports to which a schedule admits the mesh probe. Raise MeshkitError if a probe would stay outside.

    An import that admits Consul's whole namespace gets a grant too, so that users can remove that without a gap.
    """
    federation = context.federation
    permitted = {place: probe_grants.can_grant(context, place) for place in {each.caller for each in named}}
    chosen: list[Import] = []
    for each in named:
        namespace = _get_agent_namespace(federation, each.caller.datacenter)
        if not each.admits(namespace) and any(_is_probed_from_nodes(each, spec) for spec in wanted):
            error = _create_refusal(federation, each, namespace)
            text = f"a schedule admits only the mesh probe to {each.name}, and not the agents on the nodes"
            raise UsageError(text, f"remove the entry's key by and the option --by, or {error.hint}")
        if not each.admits(namespace) and not permitted[each.caller]:
            text = f"can't admit the mesh probe to {each.name}, because you may not change NetworkPolicies"
            raise ForbiddenError(
                text, f"ask for the role edit in namespace {each.caller.namespace}", scope=str(each.caller)
            )
        if permitted[each.caller] and namespace != each.caller.namespace and not any(map(each.is_same, chosen)):
            chosen.append(each)
    return chosen


def _is_probed_from_nodes(found: Import, spec: ProbeSpec) -> bool:
    if spec.kind in (LAYER_PROBES, SERVICE) or not spec.is_for_nodes(found.caller.datacenter):
        return False
    return found.has_address(*get_address(spec.create_target()))


def _as_texts(value: object) -> list[str]:
    if value is None:
        return []
    return list(map(str, value)) if isinstance(value, list) else [str(value)]


@dataclass(frozen=True)
class CallerSpec(ProbeSpec):
    """Probes that start in these namespaces."""

    origins: tuple[Place, ...] = ()


class _PodRules(plain_agents.AgentPodRules):
    def get_registry_hints(self) -> dict[tuple[str, ...], str]:
        """Return the hints without --image, because these pods have the mesh probe's image."""
        return PLAIN_PODS.get_registry_hints()


def read_federation(context: Context) -> Federation:
    """Return the federation with its exports. Raise MeshkitError if no cluster's exports can be read."""
    context.state.require_complete()
    reading = export_reader.read(context)
    if not reading.states:
        context.raise_errors(reading.errors, len(context.clusters))
    for name, error in reading.errors.items():
        context.observe(Note(f"can't read the imports of ServiceExports: {error.text}", name))
    return reading.add_to(context).federation


def find_spec(context: Context, wanted: ProbeRequest, timing: Pace, expect: Sequence[str]) -> CallerSpec | None:
    """Return the probes of an exposure or export, or None if the request names none. Raise UsageError."""
    destination = next((each for each in wanted.destinations if "/" in each and "://" not in each), "")
    if not destination or not (federation := _find_federation(context, destination)):
        return None
    if len(wanted.destinations) > 1 or wanted.layers or wanted.identity:
        hint = "remove --layer, --identity and the other destinations"
        raise UsageError(f"a probe of {destination} has one destination, and neither layers nor an identity", hint)
    found = find_imports(federation, wanted.sources, destination)
    first = next(iter(found.values()))
    mechanism = _choose_mechanism(first, wanted.mechanism)
    if mechanism not in MECHANISMS:
        raise UsageError(f"{mechanism}: {describe_unknown(mechanism, MECHANISMS, 'mechanism')}", f"see {TARGET_HELP}")
    entry = {
        "name": mechanism,
        mechanism: _add_address(first, mechanism, parse_target(mechanism, wanted.target)),
        "retries": timing.retries,
        **_describe_ends(found),
        **({"expect": list(expect)} if expect else {}),
    }
    names = [dc.name for dc in federation.datacenters]
    spec = probes_file.from_arguments(entry, names, timing.interval_s, timing.timeout_s, TARGET_HELP)
    if not spec.destinations:
        servers = " and ".join(first.exposure.datacenters)
        context.observe(Note(f"{servers} serve {first.name}, and the proxies choose between them as for any caller"))
    return CallerSpec(**vars(replace(spec, name=first.name)), origins=tuple(found))


def warn_of_policies(context: Context, wanted: Sequence[ProbeSpec], granted: Sequence[Import] = ()) -> None:
    """Report the entries whose addresses meshkit's own NetworkPolicies close to the mesh probes."""
    if any(may_be_export(context.federation, spec) for spec in wanted):
        context = export_reader.add_exports(context)
    for spec in wanted:
        for text in list_warnings(context.federation, spec, granted):
            context.observe(Note(text))


@contextmanager
def start_agents(context: Context, spec: CallerSpec) -> Iterator[PreparedRun]:
    """Start a pod in each origin that has no mesh probe, and delete these pods afterwards."""
    session = Session[Cluster](
        clusters=tuple(_locate(context, each) for each in spec.origins),
        kube=context.kube,
        helm=context.helm,
        clock=context.clock,
        observe=context.observe,
        timeout_s=context.timeout_s,
        pod_rules=_PodRules(),
    )
    with ExitStack() as stack:
        lacking = [each for each in session.clusters if isinstance(each, PlainCluster)]
        pods = session.each(partial(_start_pod, context, session, stack), lacking)
        planned = {name: (spec.create_probe(spec.get_series(name), spec.create_target()),) for name in spec.sources}
        yield PreparedRun(session, ProbePlan(planned, pods=pods), federation=context.federation.name)


def _find_federation(context: Context, destination: str) -> Federation | None:
    """Return the federation with its exports, or None if ``DATACENTER/NAME`` means a service in Consul."""
    datacenter, _, name = destination.partition("/")
    if any(sign in name for sign in "/:."):
        return read_federation(context)
    known = context.federation
    dc = next((each for each in known.datacenters if each.name == datacenter), None)
    if not (dc and name and (known.exposures or known.service_exports)):
        return None
    federation = export_reader.add_exports(context).federation
    if not search_imports(federation, destination):
        return None
    catalogs, _ = call_all({dc.name: mesh_discovery.create_catalog_calls(context, dc)}, mesh_discovery.TIMEOUT_S)
    return None if name in catalogs.get(dc.name, ()) else federation


def _locate(context: Context, origin: Place) -> Cluster:
    dc = context.get_cluster(origin.datacenter)
    return dc if dc.namespace == origin.namespace else PlainCluster(dc.name, dc.context, origin.namespace, dc.platform)


def _start_pod(context: Context, session: AnySession, stack: ExitStack, cluster: Cluster) -> str:
    values = datacenter_values.probe_values(context.federation, context.get_cluster(cluster.name), "")
    temporary = stack.enter_context(TemporaryAgents(session, values.get("imagePython") or "", net_raw=False))
    began = time.monotonic()
    context.observe(Started(plain_agents.TASK, cluster.name))
    try:
        agent = temporary.start(cluster)
    except ForbiddenError as error:
        error.hint = f"ask for the role edit in namespace {cluster.namespace}, or test the path with meshkit trace"
        raise
    text = f"temporary pod in namespace {cluster.namespace}"
    context.observe(Finished(plain_agents.TASK, time.monotonic() - began, cluster.name, text=text))
    return agent.pod
