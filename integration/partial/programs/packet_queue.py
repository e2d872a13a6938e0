"""Delay (``slow SECONDS``) or damage (``errors``, ``resets``) the packets of netfilter's queue 0, until stdin closes.

This works on kernels without netem. The constants are those of linux/netfilter/nfnetlink_queue.h.
"""

import select
import socket
import struct
import sys
import time
from collections import deque

NETLINK_NETFILTER = 12
SO_RCVBUFFORCE = 33
MSG_PACKET, MSG_VERDICT, MSG_CONFIG = 0x300, 0x301, 0x302
CFG_CMD, CFG_PARAMS, CFG_QUEUE_MAXLEN = 1, 2, 3
PACKET_HDR, VERDICT_HDR, PAYLOAD = 1, 2, 10
REQUEST = BIND = ACCEPT = 1
COPY_PACKET = 2
HEADERS_SIZE = 20
TCP_RESET = 4


def send(link, kind, attributes):
    body = bytes(4)
    for key, value in attributes.items():
        body += struct.pack("HH", len(value) + 4, key) + value + bytes(-len(value) % 4)
    link.send(struct.pack("IHHII", len(body) + 16, kind, REQUEST, 0, 0) + body)


def receive(link):
    message = link.recv(1 << 17)
    attributes = {}
    if struct.unpack_from("IH", message)[1] == MSG_PACKET:
        offset = HEADERS_SIZE
        while offset < len(message):
            size, key = struct.unpack_from("HH", message, offset)
            attributes[key] = message[offset + 4 : offset + size]
            offset += size + -size % 4
    return attributes


def damage(packet, how):
    """Turn a TCP packet into a reset or overwrite the first byte of its data, and correct the checksum."""
    start = (packet[0] & 15) * 4
    segment = bytearray(packet[start:])
    if how == "resets":
        segment[13] = TCP_RESET
    else:
        segment[(segment[12] >> 4) * 4] = 0xFF  # a second inversion in another pod would repair it
    segment[16:18] = bytes(2)
    summed = packet[12:20] + struct.pack("!HH", socket.IPPROTO_TCP, len(segment)) + segment + bytes(len(segment) % 2)
    segment[16:18] = struct.pack("!H", -int.from_bytes(summed) % 0xFFFF)
    return packet[:start] + segment


def forward(link, how, delay_s):
    waiting = deque()
    while True:
        timeout_s = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        readable, _, _ = select.select([link, sys.stdin], [], [], timeout_s)
        if sys.stdin in readable:
            return
        if readable and (packet := receive(link)):
            verdict = {VERDICT_HDR: struct.pack("!I", ACCEPT) + packet[PACKET_HDR][:4]}
            if how != "slow":
                verdict[PAYLOAD] = damage(packet[PAYLOAD], how)
            waiting.append((time.monotonic() + delay_s, verdict))
        while waiting and waiting[0][0] <= time.monotonic():
            send(link, MSG_VERDICT, waiting.popleft()[1])


def main(how, delay_s=0):
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as link:
        link.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
        settings = {
            CFG_CMD: struct.pack("!BxH", BIND, socket.AF_INET),
            CFG_PARAMS: struct.pack("!IB", 0xFFFF, COPY_PACKET),
            CFG_QUEUE_MAXLEN: struct.pack("!I", 20_000),
        }
        send(link, MSG_CONFIG, settings)
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        forward(link, how, float(delay_s))


if __name__ == "__main__":
    main(*sys.argv[1:])
