"""Run probes in a federation, with the mesh's addresses, the certificates of services and temporary intentions.

``resolve_probes`` turns the user's specification and the current state of the mesh into a plan. A run then creates the
intentions that its requests need, and removes them at its end. Certificates of services are never stored.

Mesh gateways forward connections by SNI, so a TLS handshake ends at the service's sidecar. Its SPIFFE ID identifies
the service. For the formats, see https://github.com/hashicorp/consul/blob/v1.22.7/agent/connect/sni.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.consul_names import HTTPS_PORT, SERVER_API, probe_service, service_sni
from meshkit.mesh.consul.intention_owners import Owner
from meshkit.mesh.federation import temporary_intentions
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.mesh_request import Pair
from meshkit.mesh.federation.probe_targets.mesh_discovery import MeshView, discover_mesh
from meshkit.probes.control.agent_runs import (
    PreparedRun,
    ProbePlan,
    RunLength,
)
from meshkit.probes.evaluation.connection_layers import MESH, NETWORK, RPC
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe, ProbeTarget
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec
from meshkit.probes.sample import Series

CLUSTER_LAYERS = frozenset({RPC, MESH})
"""Layers whose probes start at the cluster's own servers or in a sidecar."""

REFUSAL_TIMEOUT_S = 1.0
"""The time in seconds that a sidecar has to deny a connection. It is enough for a round trip between continents."""

HTTP_PROTOCOLS = frozenset({"http", "http2", "grpc"})


@dataclass(frozen=True)
class MeshPlan(ProbePlan):
    """A plan whose requests between the datacenters in ``pairs`` need an intention. See also ``MeshView``."""

    pairs: tuple[Pair, ...] = ()
    unreachable: Mapping[str, str] = field(default_factory=dict)


def resolve_probes(context: Context, wanted: Sequence[ProbeSpec], seen: MeshView | None = None) -> MeshPlan:
    """Return the probes of all sources. Read the mesh's data from the clusters, unless ``seen`` contains it.

    ``probes_file`` has already checked the specifications.
    """
    if not context.federation.datacenters:
        seen = MeshView()
    builder = _Builder(context, seen or discover_mesh(context, catalogs=any(entry.kind == SERVICE for entry in wanted)))
    for entry in wanted:
        for source in entry.sources or [dc.name for dc in context.federation.datacenters]:
            builder.add(entry, source)
    return builder.plan()


class _Builder:
    """Create the probes of a run."""

    def __init__(self, context: Context, seen: MeshView) -> None:
        self._context = context
        self._seen = seen
        self._probes: dict[str, list[Probe]] = {}
        self._pairs: dict[Pair, None] = {}
        self._identities: dict[str, set[str]] = {}
        self._notes: dict[str, None] = dict.fromkeys(seen.notes)
        self._entries: dict[str, str] = {}

    def plan(self) -> MeshPlan:
        return MeshPlan(
            probes={source: tuple(probes) for source, probes in self._probes.items()},
            identities={source: frozenset(names) for source, names in self._identities.items()},
            notes=tuple(self._notes),
            entries=self._entries,
            floors=self._seen.floors,
            pairs=tuple(self._pairs),
            unreachable=self._seen.unreachable,
        )

    def add(self, entry: ProbeSpec, source: str) -> None:
        if entry.kind == LAYER_PROBES:
            self._add_layers(entry, source)
        elif entry.kind == SERVICE:
            self._add_service(entry, source)
        else:
            self._add_probe(entry, entry.get_series(source), entry.create_target())

    def _add_layers(self, entry: ProbeSpec, source: str) -> None:
        for there in self._find_destinations(entry, source):
            for layer in entry.layers:
                if source == LOCAL and layer in CLUSTER_LAYERS:
                    self._note(f"layer {layer} is not probed from this machine, because its probes start in a cluster")
                elif target := self._create_layer_target(layer, source, there):
                    self._add_probe(
                        entry,
                        Series(source=source, destination=there.name, service=probe_service(there.name), probe=layer),
                        target,
                    )

    def _create_layer_target(self, layer: str, source: str, there: Datacenter) -> ProbeTarget | None:
        if layer == RPC:
            return self._create_rpc_target(source, there)
        if layer == MESH:
            here = find_datacenter(self._context, source)
            self._pairs[here, there] = None
            return EchoTarget("127.0.0.1", upstream_ports(self._context.federation, here)[there])
        gateway = self._seen.gateways.get(there.name)
        if gateway is None:
            self._note(f"{there.name}: not probed, because the address of its mesh gateway is unknown")
            return None
        if layer == NETWORK:
            return TcpTarget(*gateway)
        return self._create_sidecar_target(source, there, probe_service(there.name))

    def _create_rpc_target(self, source: str, there: Datacenter) -> ProbeTarget | None:
        """Return a request to the source's servers that Consul forwards through both gateways."""
        if not self._seen.ca_certificate:
            self._note(f"layer {RPC} is not probed, because the CA certificate is unavailable")
            return None
        return HttpTarget(
            url=f"https://server.{source}.consul:{HTTPS_PORT}/v1/status/leader?dc={there.name}",
            connect_host=SERVER_API,
            roots=self._seen.ca_certificate,
        )

    def _create_sidecar_target(self, source: str, there: Datacenter, service: str, **more: Any) -> ProbeTarget | None:
        """Return a TLS handshake with a service's sidecar through its datacenter's gateway."""
        gateway = self._seen.gateways.get(there.name)
        domain = self._seen.trust_domain
        if gateway is None or not domain:
            self._note(f"{there.name}: not probed, because its mesh gateway's address or the trust domain is unknown")
            return None
        if source == LOCAL:
            self._note("TLS handshakes from this machine use no client certificate")
            more |= {"identity": "", "roots": self._seen.mesh_roots}
        return TlsTarget(
            *gateway,
            server_name=service_sni(service, there.name, domain),
            spiffe=f"spiffe://{domain}/ns/default/dc/{there.name}/svc/{service}",
            verify="mesh",
            **({"identity": "mesh"} | more),
        )

    def _add_service(self, entry: ProbeSpec, source: str) -> None:
        service = str(entry.target["service"])
        identity = str(entry.target.get("as", ""))
        if identity and source == LOCAL:
            raise UsageError(
                f"this machine has no certificate for service {identity}",
                hint="probe from a datacenter instead: --from NAME",
            )
        greeting = f"GET / HTTP/1.1\r\nHost: {service}\r\nUser-Agent: meshkit-probe\r\nConnection: close\r\n\r\n"
        for there in self._find_destinations(entry, source, with_own=True):
            self._seen.require(service, there.name)
            if there.name not in self._seen.catalogs:
                self._note(f"{there.name}: the catalog is unavailable, so {service} may not exist there")
            plain = self._seen.protocols.get(service, "tcp") not in HTTP_PROTOCOLS
            speaks = {"greeting": "\n" if plain else greeting, "linger_s": min(REFUSAL_TIMEOUT_S, entry.timeout_s / 2)}
            if identity:
                self._identities.setdefault(source, set()).add(identity)
                speaks["identity"] = identity
            if target := self._create_sidecar_target(source, there, service, **speaks):
                self._add_probe(
                    entry, Series(source=source, destination=there.name, service=service, probe=entry.name), target
                )

    def _find_destinations(self, entry: ProbeSpec, source: str, *, with_own: bool = False) -> Iterator[Datacenter]:
        """Yield the named destinations, or all other datacenters by default.

        Include the source only if it is named and ``with_own`` is set.
        """
        for dc in self._context.federation.datacenters:
            named = dc.name in entry.destinations
            if (named or not entry.destinations) and (dc.name != source or (named and with_own)):
                yield dc

    def _add_probe(self, entry: ProbeSpec, series: Series, target: ProbeTarget) -> None:
        probe = entry.create_probe(series, target)
        self._probes.setdefault(series.source, []).append(probe)
        self._entries[probe.id] = entry.name

    def _note(self, text: str) -> None:
        self._notes[text] = None


NO_INTENTIONS = "can't create temporary intentions for the probes, so the mesh may deny their requests"


def prepare_run(context: Context, plan: MeshPlan) -> PreparedRun:
    """Return a run in the mesh probes, which gets its certificates and intentions when it starts."""
    return PreparedRun(
        context,
        plan,
        federation=context.federation.name,
        get_identity=partial(get_identity, context),
        allow=partial(_allow_probes, context, plan),
    )


@contextmanager
def _allow_probes(context: Context, plan: MeshPlan, length: RunLength, notes: list[str]) -> Iterator[None]:
    """Allow requests between probes during the run, except where the user's intentions apply.

    If that fails, for example because the primary is unreachable, add a note and run the probes anyway.
    """
    if not plan.pairs:
        yield
        return
    owner = None
    try:
        pairs = _find_undecided_pairs(context, plan)
        owner = temporary_intentions.create_run_owner(context, max(map(length.get_timeout_s, plan.probes.values())))
        temporary_intentions.allow(context, pairs, owner)
    except MeshkitError as error:
        notes.append(f"{NO_INTENTIONS}: {error.message}")
    try:
        yield
    except BaseException:
        for note in remove_intentions(context, plan.pairs, owner):
            context.observe(Note(note))
        raise
    notes += remove_intentions(context, plan.pairs, owner)


def _find_undecided_pairs(context: Context, plan: MeshPlan) -> Sequence[Pair]:
    """Return the pairs of datacenters for whose probes the user has no intentions."""
    primary = context.federation.primary.name
    if primary in plan.unreachable:
        raise UnreachableError(plan.unreachable[primary])
    return temporary_intentions.find_undecided(
        temporary_intentions.read_user_entries(context.consul(primary)), plan.pairs
    )


def remove_intentions(context: Context, pairs: Sequence[Pair], owner: Owner | None) -> list[str]:
    """Delete the run's intentions. If that fails, return a note, so that the results are not lost."""
    if owner is None:
        return []
    try:
        temporary_intentions.remove(context, owner.name)
    except MeshkitError as error:
        source, destination = pairs[0]
        command = f"meshkit intentions delete {probe_service(source.name)} {probe_service(destination.name)}"
        later = f"The first probe run or meshkit federate after {owner.until:%F %H:%M} UTC deletes these intentions"
        reason = f"can't delete the intentions of this run: {error.message}"
        return [f"{reason}. {later}. To delete an intention now, run: {command}"]
    return []


def get_identity(context: Context, source: str, service: str) -> dict[str, str]:
    """Return a new certificate and key for a service, and the mesh's root certificates.

    The certificate and the key are not stored.
    """
    consul = context.consul(source)
    leaf = consul.leaf(service)
    roots = consul.ca_roots()
    return {
        "cert": leaf["CertPEM"],
        "key": leaf["PrivateKeyPEM"],
        "roots": "".join(root["RootCert"] for root in roots["Roots"]),
    }
