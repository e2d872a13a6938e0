"""Create capture files in the formats of tcpdump and Wireshark."""

from __future__ import annotations

import gzip
import struct
from collections.abc import Callable, Iterable

from diagnosis.capture.traffic import BACKEND, GREASE, Wire, extension, hello, record

Frames = Iterable[tuple[int, bytes]]
"""Frames with their times in nanoseconds."""


def create_traffic(*, v6: bool = False) -> list[tuple[int, bytes]]:
    """Return the IP packets of a connection with a ClientHello in two segments, and one retransmission."""
    message = hello(BACKEND, ("h2",), padding=300, first=extension(43, struct.pack("!BHH", 4, GREASE, 0x0304)))
    wire = Wire(v6=v6, server_port=443).handshake().say(80, record(message), mss=300)
    wire.send(150, "PA", b"answer", by_client=False)
    wire.send(450, "PA", b"answer", by_client=False, sequence=5001)
    return [(packet.time_ns, packet.data) for packet in wire.close(500).packets]


def ethertype(packet: bytes) -> bytes:
    return b"\x86\xdd" if packet[0] >> 4 == 6 else b"\x08\0"


def ethernet(packet: bytes, tags: bytes = b"") -> bytes:
    return (b"\2\0\0\0\0\1\2\0\0\0\0\2" + tags + ethertype(packet) + packet).ljust(60, b"\0")


def cooked(packet: bytes, kind: int = 0) -> bytes:
    return struct.pack("!HHH8x", kind, 1, 6) + ethertype(packet) + packet


def cooked2(packet: bytes, kind: int = 0, interface: int = 2) -> bytes:
    return ethertype(packet) + struct.pack("!2xIHBB8x", interface, 1, kind, 6) + packet


def tunnel(protocol: int, content: bytes) -> bytes:
    return struct.pack("!BxH4xBB2x4s4s", 0x45, 20 + len(content), 64, protocol, b"\xc0\0\2\1", b"\xc0\0\2\2") + content


def udp(port: int, content: bytes) -> bytes:
    return tunnel(17, struct.pack("!HHH2x", 50000, port, 8 + len(content)) + content)


def ppp(packet: bytes) -> bytes:
    return (b"\0\x57" if packet[0] >> 4 == 6 else b"\0\x21") + packet


def pppoe(packet: bytes) -> bytes:
    return bytes(12) + struct.pack("!HBBHH", 0x8864, 0x11, 0, 1, len(ppp(packet))) + ppp(packet)


def radiotap(packet: bytes) -> bytes:
    return b"\0\0\x08\0\0\0\0\0\x08\0" + bytes(22) + b"\xaa\xaa\3\0\0\0" + ethertype(packet) + packet


def nflog(packet: bytes) -> bytes:
    family = 10 if packet[0] >> 4 == 6 else 2
    return struct.pack("<B3xHH4xHH", family, 8, 1, 4 + len(packet), 9) + pad(packet)


def pad(data: bytes) -> bytes:
    return data + bytes(-len(data) % 4)


def pcap(link: int, frames: Frames, order: str = "<", *, nano: bool = False, snap: int = 262144) -> bytes:
    content = struct.pack(f"{order}IHH8xII", 0xA1B23C4D if nano else 0xA1B2C3D4, 2, 4, snap, link)
    for time_ns, frame in frames:
        seconds, rest = divmod(time_ns, 10**9)
        head = struct.pack(f"{order}IIII", seconds, rest if nano else rest // 1000, len(frame[:snap]), len(frame))
        content += head + frame[:snap]
    return content


def block(kind: int, body: bytes, order: str = "<") -> bytes:
    length = struct.pack(f"{order}I", len(pad(body)) + 12)
    return struct.pack(f"{order}I", kind) + length + pad(body) + length


def section(link: int, frames: Frames, order: str = "<", *, resolution: int = 6, offset_s: int = 0) -> bytes:
    """Return a pcapng section whose second interface has the frames."""
    options = struct.pack(f"{order}HHB3xHHq4x", 9, 1, resolution, 14, 8, offset_s)
    content = block(0x0A0D0D0A, struct.pack(f"{order}IHHq", 0x1A2B3C4D, 1, 0, -1), order)
    content += block(1, struct.pack(f"{order}H6x", 105), order) + block(0x8000_0001, b"unknown", order)
    content += block(1, struct.pack(f"{order}H6x", link) + options, order)
    ticks_per_s = 2 ** (resolution - 128) if resolution > 128 else 10**resolution
    for time_ns, frame in frames:
        high, low = divmod((time_ns - offset_s * 10**9) * ticks_per_s // 10**9, 1 << 32)
        content += block(6, struct.pack(f"{order}IIIII", 1, high, low, len(frame), len(frame)) + frame, order)
    return content


def wrap(add_header: Callable[[bytes], bytes], frames: Frames) -> list[tuple[int, bytes]]:
    return [(time_ns, add_header(packet)) for time_ns, packet in frames]


V4, V6 = create_traffic(), create_traffic(v6=True)
ETHERNET = wrap(ethernet, V4)
LINKS: dict[str, tuple[int, Callable[[bytes], bytes]]] = {
    "Ethernet": (1, ethernet),
    "VLAN": (1, lambda packet: ethernet(packet, b"\x81\0\0\5")),
    "two VLANs": (1, lambda packet: ethernet(packet, b"\x88\xa8\0\5\x81\0\0\6")),
    "cooked": (113, cooked),
    "cooked v2": (276, cooked2),
    "raw": (101, bytes),
    "macOS loopback": (0, lambda packet: struct.pack("<I", 30 if packet[0] >> 4 == 6 else 2) + packet),
    "NFLOG": (239, nflog),
    "MPLS": (1, lambda packet: bytes(12) + b"\x88\x47\0\1\1\x40" + packet),
    "PPP": (9, ppp),
    "PPP in HDLC": (50, lambda packet: b"\xff\3" + ppp(packet)),
    "PPPoE": (1, pppoe),
    "Wi-Fi": (127, radiotap),
    "IP in IP": (228, lambda packet: tunnel(41 if packet[0] >> 4 == 6 else 4, packet)),
    "GRE": (101, lambda packet: tunnel(47, b"\x20\0" + ethertype(packet) + b"key!" + packet)),
    "VXLAN": (1, lambda packet: ethernet(udp(4789, b"\x08\0\0\0\0\0\1\0" + ethernet(packet)))),
    "Geneve": (101, lambda packet: udp(6081, b"\1\0\x65\x58\0\0\1\0\xff\1\1\0" + ethernet(packet))),
}
FILES = {
    **{name: pcap(link, wrap(add_header, V4)) for name, (link, add_header) in LINKS.items()},
    **{f"{name}, IPv6": section(link, wrap(add_header, V6)) for name, (link, add_header) in LINKS.items()},
    "big-endian nanoseconds": pcap(1, ETHERNET, ">", nano=True),
    "gzip in two parts": b"".join(
        gzip.compress(part, mtime=0) for part in (section(1, ETHERNET[:4]), section(101, V4[4:]))
    ),
    "sections": section(1, ETHERNET[:1], resolution=9)
    + section(101, V4[1:5], ">", resolution=128 + 20, offset_s=900)
    + section(113, wrap(cooked, V4[5:])),
}
"""Files that all contain the same connection."""


def create_errors() -> list[tuple[int, bytes]]:
    """Return the IP packets of two SYNs, and of the ICMP and ICMPv6 errors that quote them."""
    wires = (Wire(), Wire(v6=True))
    for wire in wires:
        wire.reject(wire.send(0, "S"), 3, 1)
    return [(packet.time_ns, packet.data) for wire in wires for packet in wire.packets]


ICMP_ERRORS = pcap(101, create_errors())
