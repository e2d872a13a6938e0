"""Test creating and changing IP packets, with scapy as the reference.

Test the program that forwards packets between lab clusters, without network devices.
"""

from __future__ import annotations

import json
import socket
from dataclasses import asdict, dataclass, field
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import ICMP, IP, UDP
from scapy.packet import Raw

from meshkit.base.errors import MeshkitError
from meshkit.lab.topology import Cluster
from meshkit.lab.wan import Link, LinkChange, forwarder, tun_devices, wan_control

A, B = "10.99.1.1", "10.99.2.1"


def udp(ttl: int = 64, size: int = 100) -> bytes:
    """Return a UDP packet with a correct checksum."""
    return bytes(IP(src=A, dst=B, ttl=ttl, flags="DF") / UDP(sport=1000, dport=2000) / Raw(b"x" * size))


def fields(packet: bytes) -> IP:
    """Parse a packet and verify the checksum of its header."""
    assert forwarder.checksum(packet[: (packet[0] & 15) * 4]) == 0
    return IP(packet)


def test_source_and_destination_return_addresses() -> None:
    assert (forwarder.get_source(udp()), forwarder.get_destination(udp())) == (socket.inet_aton(A), socket.inet_aton(B))


@pytest.mark.parametrize(
    ("packet", "expected"),
    [
        pytest.param(udp(), True, id="a whole packet is"),
        pytest.param(udp()[:19], False, id="half a header is not"),
        pytest.param(b"\x60" + udp()[1:], False, id="version 6 is not"),
        pytest.param(b"", False, id="nothing is not"),
    ],
)
def test_is_ipv4_needs_complete_header(packet: bytes, expected: bool) -> None:  # noqa: FBT001 - a table's column
    # The kernel also sends IPv6 packets, which the lab's WAN ignores.
    assert forwarder.is_ipv4(packet) is expected


@given(st.integers(2, 255), st.integers(0, 0xFFFF))
def test_decrement_ttl_updates_checksum(ttl: int, identification: int) -> None:
    # Only the TTL and the checksum change.
    before = bytes(IP(src=A, dst=B, ttl=ttl, id=identification) / UDP())
    after = forwarder.decrement_ttl(before)
    assert after is not None
    assert fields(after).ttl == ttl - 1
    assert after[:8] + after[9:10] + after[12:] == before[:8] + before[9:10] + before[12:]


@pytest.mark.parametrize("ttl", [0, 1])
def test_expired_ttl_causes_icmp_error(ttl: int) -> None:
    """The error contains the header and eight bytes of the packet (RFC 792)."""
    offender = udp(ttl)
    assert forwarder.decrement_ttl(offender) is None
    answer = forwarder.time_exceeded(offender)
    assert answer is not None
    parsed = fields(answer)
    assert (parsed.src, parsed.dst) == (socket.inet_ntoa(forwarder.ROUTER), A)
    assert (parsed[ICMP].type, parsed[ICMP].code) == (11, 0)
    assert forwarder.checksum(answer[20:]) == 0
    assert answer[28:] == offender[:28]


def test_large_packet_causes_icmp_error_with_mtu() -> None:
    answer = forwarder.fragmentation_needed(udp(size=1400), 1400)
    assert answer is not None
    parsed = fields(answer)
    assert (parsed[ICMP].type, parsed[ICMP].code, parsed[ICMP].nexthopmtu) == (3, 4, 1400)
    assert forwarder.checksum(answer[20:]) == 0


@pytest.mark.parametrize(
    ("kind", "answered"),
    [
        pytest.param(3, False, id="unreachable is an error"),
        pytest.param(11, False, id="time exceeded is an error"),
        pytest.param(8, True, id="an echo request is not"),
    ],
)
def test_icmp_errors_cause_no_icmp_errors(kind: int, answered: bool) -> None:  # noqa: FBT001 - a table's column
    # Without this rule, two routers could send errors to each other forever (RFC 1122, 3.2.2).
    packet = bytes(IP(src=A, dst=B, ttl=1) / ICMP(type=kind))
    assert (forwarder.time_exceeded(packet) is not None) is answered


@given(st.binary(max_size=100))
def test_packet_with_checksum_sums_to_zero(data: bytes) -> None:
    # RFC 1071 uses this property to verify checksums.
    data += b"\0" * (len(data) % 2)
    assert forwarder.checksum(data + forwarder.checksum(data).to_bytes(2, "big")) == 0


AKS, EKS = Cluster("aks", 1, node_count=4), Cluster("eks", 2)


@dataclass
class Wire:
    """A tun device that stores the packets that it sent to its namespace."""

    fd: int
    received: list[bytes] = field(default_factory=list)
    alive: bool = True

    def write(self, packet: bytes) -> None:
        self.received.append(packet)

    def is_alive(self) -> bool:
        return self.alive

    def close(self) -> None:
        self.alive = False


@pytest.fixture
def wan(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> forwarder.Forwarder:
    """Return a WAN that connects aks and eks without delay."""
    monkeypatch.setattr(tun_devices, "open_cluster", lambda cluster: Wire(cluster.index))
    monkeypatch.setattr(tun_devices, "open_node", lambda node: (Wire(100 + node.number), Wire(200 + node.number)))
    made = forwarder.Forwarder(tmp_path)
    made.handle({"clusters": [asdict(AKS), asdict(EKS)], "default": asdict(Link())})
    return made


def send(wan: forwarder.Forwarder, packet: IP, device: str = "aks") -> list[int]:
    """Send a packet from a node. Return the devices to which the WAN forwards it immediately."""
    wan._route(device, bytes(packet))
    return [fd for fd, _ in wan._schedule.due(float("inf"))]


def datagram(source: str = AKS.address, target: str = EKS.address, size: int = 10, ttl: int = 64) -> IP:
    return IP(src=source, dst=target, ttl=ttl, flags="DF") / UDP() / Raw(b"x" * size)


def change(wan: forwarder.Forwarder, a: str, b: str, **parts: object) -> None:
    wan.handle({"pair": (a, b), "change": asdict(LinkChange(**parts))})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("packet", "passes"),
    [
        pytest.param(datagram(), True, id="from node to node"),
        pytest.param(datagram(source="10.99.1.102"), True, id="from one of several nodes"),
        pytest.param(datagram(source="10.151.0.5"), True, id="from a pod's address"),
        pytest.param(datagram(source="10.152.0.5"), False, id="with another's pod as sender"),
        pytest.param(datagram(source=EKS.address, target=AKS.address), False, id="with another's address as sender"),
        pytest.param(datagram(target="10.152.0.5"), True, id="to a pod of another cluster"),
        pytest.param(datagram(target="10.102.0.1"), False, id="to a service of another cluster"),
        pytest.param(datagram(target="10.99.3.1"), False, id="to a node that is not there"),
        pytest.param(datagram(target=AKS.address), False, id="to itself"),
    ],
)
def test_only_packets_between_clusters_pass(wan: forwarder.Forwarder, packet: IP, passes: bool) -> None:  # noqa: FBT001 - a table's column
    assert send(wan, packet) == ([EKS.index] if passes else [])


def test_cut_affects_one_direction(wan: forwarder.Forwarder) -> None:
    # After the link is restored, its delay is the same as before.
    change(wan, "aks", "eks", delay_s=0.035)
    change(wan, "aks", "eks", cut=True)
    assert send(wan, datagram()) == []
    assert send(wan, datagram(EKS.address, AKS.address), "eks") == [AKS.index]
    change(wan, "aks", "eks", cut=False)
    assert wan._directions["aks", "eks"].link == Link(delay_s=0.035)


def test_broken_node_causes_error_only_if_required(
    wan: forwarder.Forwarder, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The other nodes stay connected, and the broken node keeps the properties of its links."""

    def fail(_: Cluster) -> Wire:
        raise MeshkitError("ip failed with exit code 2", detail="Invalid prefsrc address")

    monkeypatch.setattr(wan_control, "_send", lambda request: {"links": wan.handle(request)})
    monkeypatch.setattr(wan_control, "_folder", lambda: tmp_path)
    gke = Cluster("gke", 3)
    wan_control.start([gke, AKS, EKS], Link(delay_s=0.035))
    wan._tuns["gke"].close()
    monkeypatch.setattr(tun_devices, "open_cluster", fail)

    wan_control.start([gke, AKS, EKS], Link(), required=[AKS])
    with pytest.raises(MeshkitError, match="can't connect gke") as raised:
        wan_control.start([gke, AKS, EKS], Link(), required=[gke])

    assert raised.value.detail == "Invalid prefsrc address"
    assert (send(wan, datagram()), send(wan, datagram(target=gke.address))) == ([EKS.index], [])
    assert wan_control.links()["aks", "gke"] == Link(delay_s=0.035)


def test_large_packet_gets_icmp_error_except_in_black_hole(wan: forwarder.Forwarder) -> None:
    """With a black hole, the packet is dropped without an ICMP error."""
    change(wan, "aks", "eks", mtu=1400)
    assert send(wan, datagram(size=1373)) == []
    answer = IP(wan._tuns["aks"].received.pop())  # type: ignore[attr-defined]
    assert (answer[ICMP].type, answer[ICMP].code, answer[ICMP].nexthopmtu) == (3, 4, 1400)
    change(wan, "aks", "eks", mtu_blackhole=True)
    assert send(wan, datagram(size=1373)) == []
    assert wan._tuns["aks"].received == []  # type: ignore[attr-defined]
    assert send(wan, datagram(size=1372)) == [EKS.index]


def test_traceroute_shows_router_unless_link_is_cut(wan: forwarder.Forwarder) -> None:
    assert send(wan, datagram(ttl=1)) == []
    assert len(wan._tuns["aks"].received) == 1  # type: ignore[attr-defined]
    change(wan, "aks", "eks", cut=True)
    assert send(wan, datagram(ttl=1)) == []
    assert len(wan._tuns["aks"].received) == 1  # type: ignore[attr-defined]


def test_restart_keeps_links_and_new_pairs_get_default(wan: forwarder.Forwarder, tmp_path: Path) -> None:
    change(wan, "aks", "eks", delay_s=0.08, loss=0.01)
    again = forwarder.Forwarder(tmp_path)
    again.handle(
        {"clusters": [asdict(AKS), asdict(EKS), asdict(Cluster("gcp", 3))], "default": asdict(Link(delay_s=0.02))}
    )
    assert again._directions["aks", "eks"].link == Link(delay_s=0.08, loss=0.01)
    assert again._directions["eks", "aks"].link == Link()
    assert again._directions["gcp", "aks"].link == Link(delay_s=0.02)


def test_recreated_node_gets_new_device(wan: forwarder.Forwarder) -> None:
    # When a node's network namespace is deleted, Linux also deletes the node's device.
    old, other = wan._tuns["aks"], wan._tuns["eks"]
    old.alive = False  # type: ignore[attr-defined]
    wan.handle({"clusters": [asdict(AKS), asdict(EKS)], "default": asdict(Link())})
    assert wan._tuns["aks"] is not old
    assert wan._tuns["eks"] is other


@pytest.mark.parametrize(
    ("line", "words"),
    [
        pytest.param("{", "", id="not JSON"),
        pytest.param('{"pair": ["aks", "gcp"], "change": {}}', "no link from aks to gcp", id="an unknown pair"),
        pytest.param('{"pair": ["aks", "eks"], "change": {"colour": 1}}', "colour", id="an unknown part"),
    ],
)
def test_invalid_request_gets_error(wan: forwarder.Forwarder, line: str, words: str) -> None:
    # After an invalid request, the forwarder continues to forward packets.
    ours, theirs = socket.socketpair()

    class Listener:
        def accept(self) -> tuple[socket.socket, None]:
            return theirs, None

    with ours:
        ours.sendall(f"{line}\n".encode())
        wan._accept(Listener())  # type: ignore[arg-type]
        answer = json.loads(ours.makefile().readline())
    assert words in answer["error"]
    assert send(wan, datagram()) == [EKS.index]


def passes(wan, source, target):
    """Return whether a packet passes the detours of its nodes. Both ends are addresses or numbers of aks's nodes."""
    addresses = [f"10.151.{end}.9" if isinstance(end, int) else end for end in (source, target)]
    packet = bytes(datagram(*addresses))
    for end, entry, leave in ((source, 100, 200), (target, 200, 100)):
        if isinstance(end, int) and entry + end in wan._readers:
            wan._readers[entry + end][1](packet)
            received = wan._readers[leave + end][0].received
            if not (list(wan._schedule.due(float("inf"))) or (received and received.pop())):
                return False
    return True


@pytest.mark.parametrize(
    ("ends", "dropped", "forwarded"),
    [
        (("aks-2", "eks"), [(2, EKS.address), (EKS.address, 2)], [(1, EKS.address), (2, 1), (2, AKS.address)]),
        (("aks-3", "aks-2"), [(2, 3), (3, 2)], [(2, 1), (3, EKS.address)]),
        (("aks", "aks-a"), [(1, 2), (3, 4), (4, AKS.address)], [(1, 4), (1, EKS.address), (2, 3)]),
        (("aks-a", "*"), [(1, 2), (4, AKS.address), (EKS.address, 1)], [(4, 1), (2, EKS.address)]),
    ],
)
def test_cut_of_node_or_zone_drops_only_its_packets(wan, ends, dropped, forwarded):
    change(wan, *ends, cut=True)
    change(wan, *reversed(ends), cut=True)

    assert [path for path in dropped + forwarded if passes(wan, *path)] == forwarded


def test_cut_of_zone_wins_over_link_of_node(wan):
    change(wan, "aks-1", "aks-2", delay_s=0.01)
    change(wan, "aks-a", "*", cut=True)

    assert not passes(wan, 1, 2)


def test_healed_node_loses_its_detour(wan):
    change(wan, "aks-2", "eks", cut=True)
    ends = wan._detours[AKS.nodes[1]]

    change(wan, "aks-2", "eks", cut=False)

    assert not any(end.alive for end in ends)
    assert set(wan._directions) == {("aks", "eks"), ("eks", "aks")}


def test_links_of_nodes_end_with_their_cluster(wan):
    change(wan, "aks-2", "eks", cut=True)

    wan.handle({"clusters": [asdict(EKS)], "default": asdict(Link())})
    wan.handle({"clusters": [asdict(AKS), asdict(EKS)], "default": asdict(Link())})

    assert passes(wan, 2, EKS.address)
