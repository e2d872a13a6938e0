"""Ask a DNS server for a name's addresses (RFC 1035, section 4.1)."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Send

A = 1
NS = 2
AAAA = 28
SRV = 33
MAX_LABELS = 128
FAMILIES = {A: socket.AF_INET, AAAA: socket.AF_INET6}
NO_DATA = "no address"
NXDOMAIN = "NXDOMAIN"
RCODES = {0: NO_DATA, 2: "SERVFAIL", 3: NXDOMAIN, 5: "REFUSED"}
HEADER = 12
POINTER = 0xC0
RESPONSE = 0x80
TRUNCATED = 0x02
RECURSION_DESIRED = 0x100
INTERNET = 1


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Ask over UDP for the name in ``hello.path``. Without a name, ask for the root, which a server may refuse."""
    name = hello.path.strip("/.")
    query = create_query(name, A if name else NS)
    yield Send(query)
    response = yield from inbox.peek(1)
    if len(response) < HEADER or response[:2] != query[:2] or not response[2] & RESPONSE:
        return Answer("foreign")
    try:
        addresses = sorted(parse_addresses(response))
    except (IndexError, ValueError, struct.error):
        return Answer("foreign")
    error = get_error(response)
    if name and addresses:
        return Answer("served", f"{name} is {', '.join(addresses[:3])}")
    if error == NO_DATA:
        return Answer("served")
    return Answer("refused", f"{error} for {name}") if name else Answer("doubtful", f"{error} for the root zone")


def create_query(name: str, kind: int) -> bytes:
    """Return a recursive query with a random ID."""
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b".") if label)
    header = os.urandom(2) + struct.pack("!5H", RECURSION_DESIRED, 1, 0, 0, 0)  # one question, and no records
    return header + labels + b"\0" + struct.pack("!HH", kind, INTERNET)


def get_error(response: bytes) -> str:
    """Return the meaning of the response code for a response without addresses."""
    code = response[3] & 0x0F
    return RCODES.get(code, f"response code {code}")


def is_truncated(response: bytes) -> bool:
    """Return whether the client must ask again over TCP."""
    return bool(response[2] & TRUNCATED)


def parse_addresses(response: bytes) -> Iterator[str]:
    """Yield the addresses in the answer section. Raise IndexError, ValueError or struct.error if it is invalid."""
    for kind, offset, length in _list_answers(response):
        if kind in FAMILIES:
            yield socket.inet_ntop(FAMILIES[kind], response[offset : offset + length])


def parse_servers(response: bytes) -> Iterator[str]:
    """Yield the SRV records in the answer section as HOST:PORT (RFC 2782). Raise the errors of ``parse_addresses``."""
    for kind, offset, _ in _list_answers(response):
        if kind == SRV:
            _priority, _weight, port = struct.unpack_from("!HHH", response, offset)
            yield f"{_read_name(response, offset + 6)}:{port}"


def _read_name(response: bytes, offset: int) -> str:
    labels: list[bytes] = []
    for _ in range(MAX_LABELS):
        length = response[offset]
        if not length:
            return b".".join(labels).decode("ascii").lower()
        if length >= POINTER:
            offset = (length - POINTER) << 8 | response[offset + 1]
        else:
            labels.append(response[offset + 1 : offset + 1 + length])
            offset += 1 + length
    raise ValueError("the name has no end")


def _list_answers(response: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the type of each record, and the offset and the length of its data."""
    questions, answers = struct.unpack_from("!HH", response, 4)
    offset = HEADER
    for _ in range(questions):
        offset = _skip_name(response, offset) + 4
    for _ in range(answers):
        offset = _skip_name(response, offset) + 10
        kind, _, _, length = struct.unpack_from("!HHIH", response, offset - 10)
        yield kind, offset, length
        offset += length


def _skip_name(response: bytes, offset: int) -> int:
    while 0 < response[offset] < POINTER:
        offset += response[offset] + 1
    return offset + (2 if response[offset] else 1)
