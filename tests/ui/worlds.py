"""Simulate federations for tests of ``meshkit ui``."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any

from fakes.changes import denied
from fakes.evidence import healthy
from fakes.outages import create_cut, create_loss
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import (
    CertificateState,
    ConsulState,
    DatacenterState,
    GatewayState,
    ServerState,
)
from meshkit.base.model.grants import Grant
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.common.consul_catalog import Instance, Upstream
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.mesh.consul.config_entries import DEFAULT_DENY, Intention
from meshkit.mesh.consul.consul_names import CA, SERVER_CERT, probe_service
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Series
from meshkit.ui.background_jobs import Actions, AppliedRule
from meshkit.ui.cluster_readers import AccessTable
from meshkit.ui.event_history import Event
from meshkit.ui.live_overview import MAX_DATACENTERS, choose_destinations
from meshkit.ui.watchers import Watcher
from meshkit.ui.world import History, Part, World
from report.probe_reports import create_report

NOW = 1_790_000_000.0
REGIONS = {
    "aks": ("westeurope", "eastus", "southeastasia", "uksouth"),
    "eks": ("eu-west-1", "us-east-1", "ap-southeast-1", "sa-east-1"),
    "gke": ("europe-west4", "us-central1", "asia-east1", "australia-southeast1"),
}
SHORT = ("aks", "eks", "gke", "aks-us", "eks-us", "gke-asia")
FAILURES = ("network", "timeout_connect")
SERVICES = ("backend", "checkout", "frontend", "payments", "search")

Pair = tuple[str, str]

CALLER = Grant("aks/shop", "shop/cart", "allow", "caller", "exposure cart", hostname="cart.shop", proxies="aks/shop")
GRANTS = (
    replace(CALLER, last_used=NOW - 60),
    replace(
        CALLER,
        source="aks/billing",
        kind="namespace",
        reason="allowed namespace of exposure cart, through aks/shop",
        undo="meshkit expose delete shop/cart --allow-namespace billing",
        unused_since=NOW - 86_400,
    ),
    replace(
        CALLER, source="aks/*", action="unknown", kind="cluster", reason="no test of the NetworkPolicy in aks/shop"
    ),
    replace(
        CALLER,
        source="gke/shop",
        action="deny",
        reason="deny gke/shop shop/cart",
        undo="meshkit allow gke/shop shop/cart",
        proxies="gke/shop",
    ),
    Grant(
        "frontend",
        "backend",
        "allow",
        "sidecar",
        "intention for sidecars",
        "meshkit intentions delete frontend backend",
    ),
    Grant("*", "*", "deny", "sidecar", "default"),
)


class Clock:
    """A fake clock that moves only when a test changes the time."""

    def __init__(self, now: float = NOW) -> None:
        self.now = now

    def __call__(self) -> float:
        return self.now


def name_datacenters(count: int) -> list[str]:
    """Return names such as ``aks`` or, with many datacenters, ``aks-eastus-1``."""
    if count <= len(SHORT):
        return list(SHORT[:count])
    places = [(cloud, regions[i]) for i in range(4) for cloud, regions in REGIONS.items()]
    each = math.ceil(count / len(places))
    return [f"{cloud}-{region}" + (f"-{i + 1}" if each > 1 else "") for i in range(each) for cloud, region in places][
        :count
    ]


def create_world(  # noqa: PLR0913, tests vary each of these
    count: int = 2,
    *,
    down: Collection[Pair] = (),
    lossy: Collection[Pair] = (),
    silent: Collection[str] = (),
    changes: Mapping[str, Mapping[str, Any]] | None = None,
    clock: Clock | None = None,
) -> World:
    """Return the data of a simulated federation.

    The paths in ``down`` are broken, and those in ``lossy`` lose packets. The clusters in ``silent`` don't respond.
    ``changes`` contains changes to the state of other clusters.
    """
    names, clock = name_datacenters(count), clock or Clock()
    datacenters = tuple(
        Datacenter(name, name, primary=place == 0, platform=name.partition("-")[0]) for place, name in enumerate(names)
    )
    world = World(Federation("production", datacenters), clock)
    for dc in datacenters:
        regions = REGIONS[dc.platform]
        region = next((region for region in regions if region in dc.name), regions[0])
        state = replace(create_state(dc, names, clock.now), **(changes or {}).get(dc.name, {}))
        history = create_history(dc.name, names, clock.now) if count <= MAX_DATACENTERS else {}
        results = create_results(dc.name, names, clock.now - 240 * (dc.name in silent), down, lossy)
        ages = {"state": 60.0, "results": 5.0, "history": 900.0}
        parts: dict[str, Part[Any]] = {"state": Part(state), "results": Part(results), "history": Part(history)}
        for name, part in parts.items():
            parts[name] = replace(part, at=clock.now - 1, interval_s=ages[name])
            if dc.name in silent:
                error, hint = "the API server did not accept a connection within 5 s", "check your VPN"
                failed = {"error": error, "hint": hint, "failed_since": clock.now - 240}
                parts[name] = replace(parts[name], at=clock.now - 240, **failed)
        world.update(dc.name, region=region, outages=Part(results.records, clock.now - 1), **parts)
    for name in names if count > MAX_DATACENTERS else ():
        history = create_history(name, choose_destinations(world.clusters, name), clock.now)
        world.update(name, history=replace(world.clusters[name].history, value=history))
    return world


class FakeWatcher(Watcher):
    """A watcher with simulated data instead of clusters."""

    def __init__(self, world: World) -> None:
        self._world = world

    def read_drift(self, name: str) -> None:
        """Report one difference."""
        self._world.read(name, "drift", 60.0, lambda: ("Helm release consul: its chart or values have changed",))

    def read_intentions(self) -> tuple[Intention, ...]:
        """Return some intentions and the default one, which denies all requests."""
        rules = (("frontend", "backend", "allow"), ("*", "search", "allow"), ("payments", "search", "deny"))
        return (*(Intention(source, destination, action) for source, destination, action in rules), DEFAULT_DENY)  # type: ignore[arg-type]

    def read_access(self) -> AccessTable:
        """Return a row of each kind."""
        return AccessTable(GRANTS)

    def read_instances(self, service: str, names: Sequence[str]) -> Mapping[str, tuple[Instance, ...]]:
        """Return two healthy instances in each datacenter."""
        upstreams = (Upstream("search", "", 9000),) if service == "frontend" else ()
        return {name: (Instance("1", "node", "10.42.0.9", 80, upstreams=upstreams),) * 2 for name in names}

    def read_events(self) -> tuple[Event, ...]:
        """Return a warning and a Helm revision."""
        at = self._world.now() - 7200
        text = "consul-server-0: Unhealthy, 3 times: Readiness probe failed"
        warning = Event("!", at, at, "eks", text, ("eks",), "/cluster/eks")
        return warning, replace(
            warning, sign="+", subject="aks", text="Helm changed consul to revision 3", clusters=("aks",)
        )

    def read_path(self, source: str, destination: str, since_s: float) -> ProbeReport:
        """Return the probe results of a day. The period in ``since_s`` has no effect on their number."""
        now = self._world.now()
        windows = [w for layer in LAYERS for w in create_windows(source, destination, now, layer)]
        floor = {(source, destination): 0.6 * get_rtt_s(source, destination)}
        return ProbeReport("production", now - since_s, now, tuple(windows), floors=floor)


class FakeActions(Actions):
    """Actions with simulated results instead of clusters."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, ...]] = []

    def trace(self, source: str, destination: str) -> Diagnosis:
        """Return the diagnosis of an intention that denies requests."""
        self.calls.append(("trace", source, destination))
        return diagnose(denied("deny", "frontend", "backend")(healthy()))

    def apply_rule(self, wanted: Intention) -> AppliedRule:
        """Record the rule."""
        self.calls.append((wanted.action, wanted.source, wanted.destination))
        return AppliedRule(wanted, f"the rule for {wanted.source} applies")

    def measure(self, source: str, destination: str) -> ProbeReport:
        """Return a report with all layers."""
        self.calls.append(("measure", source, destination))
        return create_report([source, destination], windows=1)


def get_rtt_s(source: str, destination: str) -> float:
    """Return the same latency for both directions."""
    return 0.008 + Random(" ".join(sorted((source, destination)))).random() ** 2 * 0.18


def create_results(
    source: str, names: Sequence[str], now: float, down: Collection[Pair], lossy: Collection[Pair]
) -> AgentResults:
    """Return an agent's results on all layers."""
    rows = []
    for destination in names:
        if destination == source:
            continue
        for place, layer in enumerate(LAYERS):
            pair = source, destination
            failing = 30 if pair in down else 0
            failed = 30 if failing else 2 if pair in lossy else 0
            since, reason = (now - 305, FAILURES[1]) if failing else (0.0, "")
            median_s = get_rtt_s(source, destination) + place * 0.0006
            row = (
                destination,
                probe_service(destination),
                layer,
                now - 3,
                60,
                failed,
                failing,
                since,
                reason,
                median_s,
            )
            rows.append(row)
    document = {"source": source, "now": now, "unhealthy": "", "columns": COLUMNS, "rows": rows}
    episodes = [create_cut(source, there, now) for here, there in down if here == source]
    episodes += [create_loss(source, there, now) for here, there in lossy if here == source]
    return replace(AgentResults.parse(source, document, now), records=Records(episodes))


def create_history(source: str, names: Sequence[str], now: float) -> dict[str, History]:
    """Return the probe results of the last day to each other datacenter, in 15-minute windows."""
    return {
        destination: History.create(create_windows(source, destination, now, "mesh"))
        for destination in names
        if destination != source
    }


def create_windows(source: str, destination: str, now: float, layer: str, count: int = 96) -> list[Summary]:
    """Return windows with a daily pattern and some noise."""
    rnd, base = Random(f"{source} {destination}"), get_rtt_s(source, destination)
    windows = []
    for place in range(count):
        begin = now - (count - place) * 900
        window = Summary(Series(source, destination, probe_service(destination), layer), begin, 900.0, {"ok": 12})
        window.rtt_source = "kernel"
        for _ in range(12):
            daily = 0.06 * math.sin(begin / 13_750.0 + base * 100)
            window.rtt.add(base * (1 + daily + abs(rnd.gauss(0, 0.02))))
        windows.append(window)
    return windows


def create_state(dc: Datacenter, names: Sequence[str], now: float) -> DatacenterState:
    """Return the state of a healthy datacenter."""
    moment = datetime.fromtimestamp(now, UTC)
    days = 30 + Random(dc.name).randrange(300)
    validity = moment - timedelta(days=20), moment + timedelta(days=days)
    servers = tuple(ServerState(f"consul-server-{i}", f"10.42.0.{i + 2}", healthy=True) for i in range(3))
    members = {f"consul-server-{i}.{name}": "alive" for name in names for i in range(3)}
    neighbor = names[(names.index(dc.name) + 1) % len(names)]
    address = f"203.0.113.{names.index(dc.name) % 250 + 1}"
    return DatacenterState(
        dc.name,
        dc.context,
        dc.primary,
        version="v1.34.4",
        consul_version="2.1.1",
        platform=dc.platform,
        servers=servers,
        gateway=GatewayState(address, 443, 2, 2, resolved=(address,)),
        certificates=(CertificateState(CA, *validity, "ca" * 32), CertificateState(SERVER_CERT, *validity, dc.name)),
        consul=ConsulState(
            leader="10.42.0.2:8300",
            wan=members,
            gateways=frozenset(names),
            replication="",
            gateway_mode="local",
            default_deny=True,
            catalogs={name: frozenset({"consul", probe_service(name), *SERVICES}) for name in (dc.name, neighbor)},
            advertised={name: frozenset({f"203.0.113.{i % 250 + 1}:443"}) for i, name in enumerate(names)},
        ),
    )
