"""Create a capture for tests, which is the same in every run."""

from __future__ import annotations

from diagnosis.capture.traffic import TRUST, Wire, tls
from meshkit.diagnosis.capture.capture_session import CaptureSession, Losses, Result
from meshkit.diagnosis.capture.pod.captured_packets import Packet

NAMES = {"10.0.0.1": "consul-mesh-gateway-0", "10.0.0.2": "gateway of eks"}
HOSTILE = "evil\x1b[31m\nname.example"


def result(*, lost: int = 0, more: tuple[Wire, ...] = ()) -> Result:
    """Return a capture with successful and failed connections of all kinds."""
    session = CaptureSession("aks", ports=(443, 8443))
    refused, unanswered, reset = (Wire(client_port=port, out=True, server_port=443) for port in (40010, 40011, 40012))
    refused.send(300, "S")
    refused.send(370, "RA", by_client=False)
    unanswered.send(300, "S")
    unanswered.send(1300, "S", sequence=100)
    reset.handshake(400).say(480, tls("web.default.eks.internal." + TRUST).packets[3].data[40:])
    reset.send(560, "A", by_client=False, window=0)
    reset.send(600, "RA", by_client=False)
    narrow = tls(client_port=40001)
    narrow.reject(narrow.packets[4], 3, 4, mtu=1300)
    unseen = Wire(client_port=40015)
    unseen.packets = [unseen.reject(unseen.send(0, "A"), 11, 0)]
    unanswered.reject(unanswered.packets[0], 3, 13)
    before = Wire(client_port=40013)
    before.send(500, "PA", b"\x17\x03\x03\0\x10" + b"s" * 16)
    narrow.send(400, "PA", b"answer", by_client=False, sequence=5001)
    gossip = tls("consul-server-0.server.eks.consul", ("consul/wan-gossip/packet",), out=True, server_port=443)
    rpc = tls("server.aks.consul", ("consul/rpc-multi",), client_port=40003)
    hostile = tls(HOSTILE, client_port=40014)
    for wire in (tls(), narrow, gossip, rpc, refused, unanswered, reset, before, hostile, unseen, *more):
        for packet in wire.packets:
            session.take(packet, "consul-mesh-gateway-0")
    session.table.add(Packet(session.table.last_ns, None, 60, b"\0" * 40))
    return session.result(Losses(lost), ("the connection to another pod is lost",), NAMES)
