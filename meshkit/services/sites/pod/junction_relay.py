"""Join the sites of a hub with the proxies in the same namespace.

A site's call goes to the imported Service, like that of any pod. The junction decides which site may call which one.
For each port that sites serve, the junction is the application's only pod. It listens only while a site can serve, so
the proxies fail over as they do for pods that refuse connections. Of several such sites, it prefers the first.

Nothing here relies on a NetworkPolicy: sites need their certificates, and only the proxies may use the other ports.
"""

from __future__ import annotations

import hashlib
import json
import socket
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial

from meshkit.services.expose.pod.denials import Denial, get_site_caller
from meshkit.services.expose.pod.proxy_names import ANY_HOST, DEFAULT_LIMITS, MESH_PORT
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.event_loop import ABORTIVE, GRACEFUL, READABLE, Loop, Timer, Watch
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.lane_pools import Pool
from meshkit.services.expose.pod.relay.mesh_port import ServingLane
from meshkit.services.expose.pod.relay.relay_contract import (
    CallingSettings,
    ExportSettings,
    ImportSettings,
    ServingSettings,
    get_identity,
)
from meshkit.services.expose.pod.relay.relay_core import Listeners, RelayCore
from meshkit.services.expose.pod.relay.relay_state import create_tally, get_tally_name
from meshkit.services.sites.pod import site_contract
from meshkit.services.sites.pod.inbox import Inbox
from meshkit.services.sites.pod.site_contract import (
    OFFLINE,
    ONLINE,
    JunctionConfig,
    JunctionStatus,
    SitePort,
    SiteSettings,
    SiteStatus,
    Usage,
    get_site_key,
)
from meshkit.services.sites.pod.visitors import Visitor

SETTLE_S = 0.02
"""The junction applies all changes of this time together, so that a flood of reports can't take its CPU time."""

ACCESS_DENIED = bytes.fromhex("15030300020231")
"""The TLS alert for a site that the junction doesn't know (RFC 8446, section 6)."""

NO_CONFIG = JunctionConfig(version="", namespace="", gateways=[], sites=[], called=[], offered=[])


class Junction(RelayCore):
    """The junction's relay. Other threads must use ``inbox`` for each call."""

    def __init__(self, memory_bytes: int, host: str = ANY_HOST, mesh_port: int = MESH_PORT) -> None:
        super().__init__(memory_bytes)
        self.inbox = Inbox(self.state.loop)
        self.config = NO_CONFIG
        self._address = (host, mesh_port)
        self._denials: Sequence[Denial] | None = None
        self._proxies: Collection[str] = ()
        self._visitors: dict[str, Visitor] = {}
        """The sites by the IDs of their keys."""
        self._used_at: dict[str, float] = {}
        self._began_at = time.time()
        self._applier = Timer(self.state.loop, self._apply)

    def configure(self, config: JunctionConfig) -> None:
        """Apply a configuration. A removed site loses its streams, its lanes and its link at once."""
        before = self._visitors
        create = partial(Visitor, self.state, on_change=partial(self._applier.start, SETTLE_S))
        self._visitors = {each["key_id"]: before.get(each["key_id"]) or create(each) for each in config["sites"]}
        self.config = config
        for visitor in self._visitors.values():
            visitor.update(_create_settings(config, visitor.name))
        self._apply()
        for lane in (*self._mesh_port.lanes, *self._caller.list_lanes()):
            if lane.is_ready and get_identity(lane.cipher.peer) not in self._visitors:
                lane.close()
        for key_id in before.keys() - self._visitors.keys():
            before[key_id].remove()

    def set_denials(self, denials: Sequence[Denial]) -> None:
        """Apply the denials that the proxies have read from Consul."""
        if denials != self._denials:
            self._denials = denials
            self._apply()

    def set_proxies(self, addresses: Collection[str]) -> None:
        """Choose the addresses that may connect to the ports that sites serve."""
        self._proxies = addresses

    def request_tests(self, names: Collection[str], test: str, keys: Sequence[str]) -> None:
        """Let sites connect to the offers behind these ports, and then report."""
        for visitor in self._visitors.values():
            if visitor.name in names:
                visitor.tell(test=test, keys=keys)

    def describe(self) -> JunctionStatus:
        """Return the state of all sites."""
        self._note_uses()
        tallies = self.count()["tallies"]

        def measure(name: str) -> Usage:
            tally = tallies.get(name) or create_tally()
            return Usage(**tally, used_at=time.time() if tally["open"] else self._used_at.get(name, 0.0))

        def describe_site(visitor: Visitor) -> SiteStatus:
            name = visitor.name
            called, offered = (_select(self.config[side], name) for side in ("called", "offered"))
            return SiteStatus(
                state=ONLINE if visitor.is_online else OFFLINE,
                since=visitor.since,
                is_current=visitor.is_current,
                report=visitor.report,
                called={each["key"]: measure(f"app.{get_site_key(name, each['key'])}") for each in called},
                offered={each["key"]: measure(f"to.{each['key']}.{name}") for each in offered},
            )

        return JunctionStatus(
            version=self.config["version"],
            started_at=self._began_at,
            clock_s=self.state.loop.now,
            denials=None if self._denials is None else list(self._denials),
            sites={each.name: describe_site(each) for each in self._visitors.values()},
        )

    def _apply(self) -> None:
        visitors = {each.name: each for each in self._visitors.values()}
        offered = self.config["offered"]
        imports = [_create_import(port, [visitors[n] for n in port["sites"] if n in visitors]) for port in offered]
        serving = {key_id for each in imports for key_id in each["peers"].values()}
        peers = {key_id: self._visitors[key_id].describe_peer() for key_id in serving}
        exports = list(self._create_exports(visitors))
        self._update(
            CallingSettings(spiffe_id="", connections=DEFAULT_LIMITS["connections"], peers=peers, imports=imports),
            ServingSettings(intentions=[("*", "allow")], names={}, exports=exports),
        )
        self._end_unlisted_streams()
        wanted: Listeners = {self._address: (partial(self._mesh_port.accept, dispatch=self._dispatch), GRACEFUL)}
        for port, settings in zip(offered, imports, strict=True):
            if settings["weights"]:
                wanted[self._address[0], port["listen"]] = (partial(self._accept, port), ABORTIVE)
        self._close_listeners(kept=wanted)
        if self._open_listeners(wanted):
            self._applier.start(1)
        self._warm_pools()

    def _create_exports(self, visitors: dict[str, Visitor]) -> Iterator[ExportSettings]:
        for port in self.config["called"]:
            for name in (each for each in port["sites"] if each in visitors):
                caller = get_site_caller(name)
                is_denied = self._denials is None or any(each.matches(caller, port["target"]) for each in self._denials)
                yield ExportSettings(
                    key=get_site_key(name, port["key"]),
                    is_http=False,
                    callers=[] if is_denied else [visitors[name].uri],
                    targets=[(self._get_host(port), port["port"])],
                    is_host=True,
                    is_distant=False,
                    skips_pods=False,
                    has_affinity=False,
                )

    def _get_host(self, port: SitePort) -> str:
        """Return the name of an imported Service. Without the namespace, DNS could find a host outside the cluster."""
        return f"{port['name']}.{self.config['namespace']}.svc"

    def _end_unlisted_streams(self) -> None:
        """Reset the streams of removed ports and sites. In proxies, the agents decide that."""
        for served in list(self._server.streams):
            if served.key not in self._server.targets:
                served.abort(Reason.DENIED)
        for called in list(self._caller.streams):
            port = self._caller.imports.get(called.key)
            if port is None or called.identity not in port["peers"].values():
                called.abort(Reason.DENIED)

    def _dispatch(self, connection: socket.socket, address: str, first: bytes) -> None:
        found = site_contract.ARRIVAL.search(first)
        visitor = self._visitors.get(found[1].decode()) if found else None
        if not (found and visitor):
            with connection, suppress(OSError):
                connection.send(ACCESS_DENIED)
            return
        purpose = found[2].decode()
        if purpose == site_contract.LINK:
            visitor.accept_link(connection, first)
        elif purpose == site_contract.CALL:
            lane = ServingLane(self._mesh_port, connection, visitor.credentials.accept(), address, pod=b"")
            lane.receive(memoryview(first))
        else:
            visitor.accept_callback(purpose, connection, address, first)

    def _accept(self, port: SitePort, connection: socket.socket, client: str) -> None:
        def start(accepted: socket.socket) -> None:
            if settings := self._caller.imports.get(port["key"]):
                self._caller.accept(settings, "", accepted, client)
            else:
                accepted.close()

        if client not in self._proxies:
            connection.close()
        elif port["is_http"]:
            FirstRequest(self.state.loop, connection, start).on_events(READABLE)
        else:
            start(connection)

    def _dial(self, pool: Pool, offers: list[str]) -> CallingLane | None:
        del offers  # the site is the client of the handshake
        visitor = self._visitors.get(get_identity(pool.peer["spiffe_id"]))
        return visitor.call_back(pool) if visitor else None

    def _sweep(self) -> None:
        super()._sweep()
        self._note_uses()
        self._warm_pools()

    def _warm_pools(self) -> None:
        for pool in self._caller.pools.values():
            pool.keep_warm()

    def _note_uses(self) -> None:
        endings = self.state.ledger.endings
        self._used_at |= {get_tally_name(each): each.at + each.duration_s for each in endings}
        endings.clear()


class FirstRequest:
    """Waits for the first byte on an HTTP port. So the proxies' regular test connections cost the site no traffic."""

    def __init__(self, loop: Loop, connection: socket.socket, start: Callable[[socket.socket], None]) -> None:
        self._watch = Watch(loop, connection, self)
        self._start = start

    def on_events(self, _events: int) -> None:
        """Start the stream, or close a connection that has ended without a request."""
        try:
            has_request = bool(self._watch.socket.recv(1, socket.MSG_PEEK))
        except BlockingIOError:
            self._watch.wait_for(READABLE)
            return
        except OSError:
            has_request = False
        if has_request:
            self._start(self._watch.release())
        else:
            self.close()

    def close(self) -> None:
        """Close the connection."""
        self._watch.close()


def _select(ports: Sequence[SitePort], site: str) -> list[SitePort]:
    return [each for each in ports if site in each["sites"]]


def _create_settings(config: JunctionConfig, site: str) -> SiteSettings:
    def hide_others(ports: Sequence[SitePort]) -> list[SitePort]:
        return [each | {"sites": [], "target": ""} for each in _select(ports, site)]

    gateways = [(host, port) for _, host, port in config["gateways"]]
    settings = SiteSettings(
        version="", gateways=gateways, called=hide_others(config["called"]), offered=hide_others(config["offered"])
    )
    return settings | {"version": hashlib.sha256(json.dumps(settings).encode()).hexdigest()[:16]}


def _create_import(port: SitePort, visitors: Sequence[Visitor]) -> ImportSettings:
    """Return a port that sites serve. They take the place of a proxy's datacenters."""
    working = [each.name for each in visitors if each.can_serve(port)]
    return ImportSettings(
        key=port["key"],
        is_http=False,
        listen=port["listen"],
        peers={each.name: each.key_id for each in visitors},
        weights=dict.fromkeys(working[:1], 1),
        lost=[],
        outage_s=port["outage_s"],
        group="",
    )
