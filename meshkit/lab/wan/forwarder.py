"""Forward packets between lab clusters and nodes, with the properties of each link.

One process reads the tun devices of all clusters, and acts as the router between them. Like a router, it decrements
the TTL of each IPv4 packet, and answers with ICMP errors (RFC 792 and RFC 1191). ``wan_control.py`` connects clusters
and changes links with requests over a Unix socket. Each request is one line of JSON.

Packets inside a cluster normally stay in the kernel. While a link of a node or its zone has other properties than the
defaults, all packets of that node take a detour through this process.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.lab import topology
from meshkit.lab.topology import EVERYTHING, Cluster, Node, Place
from meshkit.lab.wan import tun_devices
from meshkit.lab.wan.tun_devices import Tun
from meshkit.lab.wan.wan_links import Direction, Link, LinkChange, PacketQueue

HEADER = 20
VERSION_4 = 4
ICMP = 1
TIME_EXCEEDED = 11
UNREACHABLE = 3
FRAGMENTATION_NEEDED = 4
QUOTED = 8
"""Number of bytes after a dropped packet's IP header that an ICMP error includes (RFC 792)."""

ROUTER = socket.inet_aton("10.99.0.253")
"""Address of the emulated router. traceroute shows it as the only hop between clusters."""


def is_ipv4(packet: bytes) -> bool:
    """Return whether a packet has a complete IPv4 header."""
    return len(packet) >= HEADER and packet[0] >> 4 == VERSION_4


def get_source(packet: bytes) -> bytes:
    """Return a packet's source address as four bytes."""
    return packet[12:16]


def get_destination(packet: bytes) -> bytes:
    """Return a packet's destination address as four bytes."""
    return packet[16:20]


def decrement_ttl(packet: bytes) -> bytes | None:
    """Return the packet with a decremented TTL and a new checksum (RFC 1624), or None if the TTL expired."""
    ttl = packet[8]
    if ttl <= 1:
        return None
    total = (packet[10] << 8 | packet[11]) + 0x100
    total = (total & 0xFFFF) + (total >> 16)
    return packet[:8] + bytes((ttl - 1, packet[9], total >> 8, total & 0xFF)) + packet[12:]


def time_exceeded(packet: bytes) -> bytes | None:
    """Return the ICMP error for an expired TTL."""
    return _create_icmp_error(packet, kind=TIME_EXCEEDED, code=0, rest=0)


def fragmentation_needed(packet: bytes, mtu: int) -> bytes | None:
    """Return the ICMP error for a packet that is larger than the link's MTU (RFC 1191)."""
    return _create_icmp_error(packet, UNREACHABLE, FRAGMENTATION_NEEDED, mtu)


def _create_icmp_error(packet: bytes, kind: int, code: int, rest: int) -> bytes | None:
    """Return an ICMP error about a packet, or None if the packet is itself an ICMP error (RFC 1122)."""
    length = (packet[0] & 15) * 4
    if packet[9] == ICMP and len(packet) > length and packet[length] in (UNREACHABLE, TIME_EXCEEDED):
        return None
    body = struct.pack("!BBHI", kind, code, 0, rest) + packet[: length + QUOTED]
    body = body[:2] + struct.pack("!H", checksum(body)) + body[4:]
    head = struct.pack("!BBHHHBBH4s4s", 0x45, 0, HEADER + len(body), 0, 0, 64, ICMP, 0, ROUTER, get_source(packet))
    return head[:10] + struct.pack("!H", checksum(head)) + head[12:] + body


def checksum(data: bytes) -> int:
    """Return the internet checksum (RFC 1071)."""
    if len(data) % 2:
        data += b"\0"
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    total = (total & 0xFFFF) + (total >> 16)
    total += total >> 16
    return ~total & 0xFFFF


Pair = tuple[str, str]
Ranges = tuple[tuple[int, int], ...]
"""Address ranges, each with its first and last address."""


@dataclass(frozen=True)
class Rule:
    """A link as one of its nodes sees it. It applies to addresses in ``peers``, unless they are in ``own``."""

    peers: Ranges
    own: Ranges
    outbound: Direction
    inbound: Direction

    def has_peer(self, address: int) -> bool:
        """Return whether the link leads to an address."""
        return _contains(self.peers, address) and not _contains(self.own, address)


def create_rules(directions: Mapping[Pair, Direction], places: Mapping[str, Place]) -> dict[Node, list[Rule]]:
    """Return the rules of each node that needs a detour, the most specific first. A link has rules at only one end."""

    def rank(name: str) -> tuple[int, int, str]:
        place = places.get(name)
        return (2, 0, name) if place is None else (place.is_cluster, len(place.nodes), name)

    rules: dict[Node, list[Rule]] = {}
    for near, far in sorted(directions, key=lambda pair: (rank(pair[0]), rank(pair[1]))):
        if rank(near) < rank(far) and not places[near].is_cluster:
            peers = _parse_ranges(["0.0.0.0/0"]) if far == EVERYTHING else _get_ranges(places[far])
            rule = Rule(
                peers=peers,
                own=_get_ranges(places[near]),
                outbound=directions[near, far],
                inbound=directions[far, near],
            )
            for node in places[near].nodes:
                rules.setdefault(node, []).append(rule)
    return rules


def choose_direction(rules: Sequence[Rule], peer: bytes, *, is_outbound: bool) -> Direction | None:
    """Return the link for a packet to or from ``peer``: a cut link if there is one, else the most specific link."""
    address = int.from_bytes(peer)
    found = [rule.outbound if is_outbound else rule.inbound for rule in rules if rule.has_peer(address)]
    return next((direction for direction in found if direction.link.cut), found[0] if found else None)


def _get_ranges(place: Place) -> Ranges:
    if place.is_cluster:
        return _parse_ranges([place.cluster.node_cidr, place.cluster.pod_cidr])
    return _parse_ranges(cidr for node in place.nodes for cidr in (node.address, node.pod_cidr))


def _parse_ranges(cidrs: Iterable[str]) -> Ranges:
    return tuple((int(network[0]), int(network[-1])) for network in map(IPv4Network, cidrs))


def _contains(ranges: Ranges, address: int) -> bool:
    return any(first <= address <= last for first, last in ranges)


BATCH = 64
"""Maximum number of packets to read from one device before reading from the next device."""

IDLE_S = 60.0
PRIORITY = -20


class Forwarder:
    """The emulated WAN with its devices, links and packets in flight."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "links.json"
        self._places: dict[str, topology.Place] = {}
        self._tuns: dict[str, Tun] = {}
        self._detours: dict[Node, tuple[Tun, Tun]] = {}
        self._readers: dict[int, tuple[Tun, Callable[[bytes], None]]] = {}
        self._by_prefix: dict[bytes, str] = {}
        self._directions: dict[Pair, Direction] = {}
        self._schedule = PacketQueue()

    def handle(self, request: dict[str, Any]) -> object:
        """Handle a request from ``wan_control.py``. Return all links with their properties."""
        if "clusters" in request:
            clusters = [Cluster(**fields) for fields in request["clusters"]]
            errors = self._connect(clusters, Link(**request["default"]))
            for name in request.get("required", ()):
                if name in errors:
                    raise errors[name]
        if "change" in request:
            self._change(tuple(request["pair"]), LinkChange(**request["change"]))
        return [[*pair, asdict(d.link)] for pair, d in self._directions.items()]

    def serve(self, listener: socket.socket) -> None:
        """Forward packets and handle requests until the process is killed."""
        while True:
            due = self._schedule.next_due()
            wait = IDLE_S if due is None else max(due - time.monotonic(), 0.0)
            # select() is exact to the microsecond, epoll only to the millisecond.
            readable, _, _ = select.select([listener.fileno(), *self._readers], [], [], wait)
            for fd in readable:
                if fd in self._readers:
                    self._read(*self._readers[fd])
            for device, packet in self._schedule.due(time.monotonic()):
                if device in self._readers:
                    self._readers[device][0].write(packet)
            if listener.fileno() in readable:
                self._accept(listener)

    def _read(self, tun: Tun, forward: Callable[[bytes], None]) -> None:
        for _ in range(BATCH):
            packet = tun.read()
            if not packet:
                return
            if is_ipv4(packet):
                forward(packet)

    def _route(self, name: str, packet: bytes) -> None:
        """Forward a packet to the cluster that owns its destination address. Drop packets with a forged source."""
        if self._find_owner(get_source(packet)) != name:
            return
        target = self._find_owner(get_destination(packet))
        direction = self._directions.get((name, target or ""))
        if target is None or direction is None:
            return
        forwarded = decrement_ttl(packet)
        if forwarded is None:
            self._reply(self._tuns[name], direction, time_exceeded(packet))
        elif len(packet) > direction.link.mtu:
            self._drop_large(self._tuns[name], direction, packet)
        else:
            self._schedule.add(direction, forwarded, self._tuns[target].fd, time.monotonic())

    def _pass(self, node: Node, rules: Sequence[Rule], packet: bytes, *, is_outbound: bool) -> None:
        """Forward a packet to the other end of a node's detour."""
        source, target = self._detours[node] if is_outbound else reversed(self._detours[node])
        peer = get_destination(packet) if is_outbound else get_source(packet)
        direction = choose_direction(rules, peer, is_outbound=is_outbound)
        if direction is None:
            target.write(packet)
        elif len(packet) > direction.link.mtu:
            self._drop_large(source, direction, packet)
        else:
            self._schedule.add(direction, packet, target.fd, time.monotonic())

    def _find_owner(self, address: bytes) -> str | None:
        return self._by_prefix.get(address[:3]) or self._by_prefix.get(address[:2])

    def _drop_large(self, tun: Tun, direction: Direction, packet: bytes) -> None:
        """Drop a packet that exceeds the link's MTU. Notify the sender, unless the link is an MTU black hole."""
        # Most networks between clouds don't fragment packets, even if DF is not set.
        if not direction.link.mtu_blackhole:
            self._reply(tun, direction, fragmentation_needed(packet, direction.link.mtu))

    def _reply(self, tun: Tun, direction: Direction, packet: bytes | None) -> None:
        """Send an ICMP error without delay. Do nothing if ``packet`` is None or the link is cut."""
        if packet and not direction.link.cut:
            tun.write(packet)

    def _connect(self, clusters: Sequence[Cluster], default: Link) -> dict[str, MeshkitError]:
        """Connect these clusters and disconnect all others. Return an error for each cluster that can't be connected.

        New links get the properties in ``default``. Existing links don't change, even if their cluster has an error.
        """
        wanted = {cluster.name: cluster for cluster in clusters}
        for name, tun in list(self._tuns.items()):
            if name not in wanted or wanted[name].index != self._places[name].cluster.index or not tun.is_alive():
                self._tuns.pop(name).close()
        self._places = {place.name: place for place in topology.list_places(clusters)}
        errors = {}
        for name in wanted.keys() - self._tuns.keys():
            try:
                self._tuns[name] = tun_devices.open_cluster(wanted[name])
            except MeshkitError as error:
                errors[name] = MeshkitError(
                    f"can't connect {name} to the emulated WAN: {error}",
                    hint=f"delete the cluster, then start it again: meshkit lab down {name}",
                    detail=error.detail,
                )
                sys.stderr.write(f"{errors[name]}\n{error.detail}\n")
        self._by_prefix = {prefix: name for name in self._tuns for prefix in _get_prefixes(wanted[name])}
        links = {(a, b): default for a in wanted for b in wanted if a != b}
        links |= {pair: link for pair, link in self._saved().items() if self._has_ends(pair)}
        self._directions = {pair: self._directions.get(pair) or Direction(link) for pair, link in links.items()}
        self._save()
        self._update_readers()
        return errors

    def _change(self, pair: Pair, change: LinkChange) -> None:
        if not self._has_ends(pair):
            raise MeshkitError(f"the emulated WAN has no link from {pair[0]} to {pair[1]}")
        both = (pair, (pair[1], pair[0]))
        directions = [self._directions.setdefault(way, Direction(Link())) for way in both]
        directions[0].link = change.applied(directions[0].link)
        if not all(name in self._places and self._places[name].is_cluster for name in pair):
            if all(direction.link == Link() for direction in directions):
                self._directions = {way: found for way, found in self._directions.items() if way not in both}
            self._update_readers()
        self._save()

    def _has_ends(self, pair: Pair) -> bool:
        return pair[0] != pair[1] and all(name in self._places or name == topology.EVERYTHING for name in pair)

    def _update_readers(self) -> None:
        """Give each node with changed links a detour, remove all other detours, and read from all devices."""
        rules = create_rules(self._directions, self._places)
        for node, ends in list(self._detours.items()):
            if node not in rules or not all(end.is_alive() for end in ends):
                for end in self._detours.pop(node):
                    end.close()
        for node in rules.keys() - self._detours.keys():
            try:
                self._detours[node] = tun_devices.open_node(node)
            except MeshkitError as error:  # the node gets its detour when it starts
                sys.stderr.write(f"can't connect {node.name}: {error}\n{error.detail}\n")
        self._readers = {tun.fd: (tun, partial(self._route, name)) for name, tun in self._tuns.items()}
        for node, (inner, outer) in self._detours.items():
            self._readers[inner.fd] = inner, partial(self._pass, node, rules[node], is_outbound=True)
            self._readers[outer.fd] = outer, partial(self._pass, node, rules[node], is_outbound=False)

    def _saved(self) -> dict[Pair, Link]:
        try:
            return {(a, b): Link(**link) for a, b, link in json.loads(self._file.read_text())}
        except FileNotFoundError:
            return {}

    def _save(self) -> None:
        temporary = self._file.with_suffix(".partial")
        temporary.write_text(json.dumps([[*pair, asdict(d.link)] for pair, d in self._directions.items()]))
        temporary.replace(self._file)

    def _accept(self, listener: socket.socket) -> None:
        """Accept a connection and respond to one request. Disconnect clients that send no request within a second."""
        client, _ = listener.accept()
        with client:
            client.settimeout(1.0)  # no packets are forwarded while this method waits
            with contextlib.suppress(OSError):
                line = client.makefile().readline()
                client.sendall(json.dumps(self._respond(line)).encode() + b"\n")

    def _respond(self, line: str) -> dict[str, object]:
        try:
            return {"links": self.handle(json.loads(line))}
        except MeshkitError as error:
            return {"error": str(error), "hint": error.hint, "detail": error.detail}
        except (OSError, ValueError, TypeError) as error:
            return {"error": str(error)}


def _get_prefixes(cluster: Cluster) -> tuple[bytes, bytes]:
    """Return the first bytes of the addresses of a cluster's nodes, and of its pods."""
    return socket.inet_aton(cluster.address)[:3], socket.inet_aton(cluster.pod_cidr.removesuffix("/16"))[:2]


def main(folder: Path) -> None:
    """Run the emulated WAN with its files in ``folder``. Do nothing if another process already uses the folder."""
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        with contextlib.suppress(OSError):
            # All clusters share this process, so it must not inherit imprecise timers from the command that started it.
            Path("/proc/self/timerslack_ns").write_text("1000", encoding="ascii")
        with contextlib.suppress(OSError):
            # With batch scheduling or normal priority, packets arrive late on a busy machine.
            os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
            os.setpriority(os.PRIO_PROCESS, 0, PRIORITY)
        with contextlib.suppress(OSError):
            # Where Linux groups processes by session, only the group's priority counts against the pods.
            Path("/proc/self/autogroup").write_text(str(PRIORITY), encoding="ascii")
        path = folder / "control.sock"
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        listener.bind(str(path))
        listener.listen(8)
        Forwarder(folder).serve(listener)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
