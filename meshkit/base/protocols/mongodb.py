"""Send the command ``hello`` to MongoDB, which needs no login.

https://www.mongodb.com/docs/manual/reference/mongodb-wire-protocol/ and https://bsonspec.org/spec.html describe the
messages.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from meshkit.base.protocols.exchange_steps import MAX_BYTES, Answer, Exchange, Hello, Inbox, Send, decode

HEAD = struct.Struct("<iiii")
"""The message's length, its ID, the ID of the request that it answers, and its operation."""
LENGTH = struct.Struct("<i")
OP_MSG = 2013
REQUEST_ID = 1
BODY_START = bytes(5)
"""No flags, and a section with one document."""
COMMAND = b"\x10hello\0\1\0\0\0" + b"\x02$db\0\6\0\0\0admin\0" + b"\0"
TRUE = b"\1"
FIXED_SIZES = {0x01: 8, 0x07: 12, 0x08: 1, 0x09: 8, 0x0A: 0, 0x10: 4, 0x11: 8, 0x12: 8, 0x13: 16}
UNCOUNTED_BYTES = {0x02: 4, 0x03: 0, 0x04: 0, 0x05: 5}
"""The bytes of a string, a document, an array and binary data that their own length leaves out."""

PRIMARY = "the role primary"
UNCONFIGURED = "no configuration of its replica set"
ROLES = {
    b"isWritablePrimary": PRIMARY,
    b"secondary": "the role secondary",
    b"arbiterOnly": "the role arbiter",
    b"isreplicaset": UNCONFIGURED,
}


def exchange(_: Hello, inbox: Inbox) -> Exchange:
    """Ask for the server's role, and for the members of its replica set that clients use."""
    body = BODY_START + LENGTH.pack(LENGTH.size + len(COMMAND)) + COMMAND
    yield Send(HEAD.pack(HEAD.size + len(body), REQUEST_ID, 0, OP_MSG) + body)
    length, _id, answered, operation = HEAD.unpack((yield from inbox.take(HEAD.size)))
    if (answered, operation) != (REQUEST_ID, OP_MSG) or not HEAD.size < length <= MAX_BYTES:
        return Answer("foreign")
    reply = yield from inbox.take(length - HEAD.size)
    try:
        return _evaluate(dict(_split_document(reply[len(BODY_START) :])))
    except (LookupError, ValueError, struct.error):
        return Answer("foreign")


def _evaluate(fields: dict[bytes, bytes]) -> Answer:
    if error := fields.get(b"errmsg"):
        return Answer("doubtful", _parse_string(error))  # old servers lack the command
    role = next((text for name, text in ROLES.items() if fields.get(name) == TRUE), "no role yet")
    lists = [fields[name] for name in (b"hosts", b"passives") if name in fields]
    members = tuple(_parse_string(value) for each in lists for _, value in _split_document(each))
    return Answer("served", role, replica_set=_parse_string(fields.get(b"setName", b"")), members=members)


def _split_document(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the name and the encoded value of each element of a document or an array."""
    offset = LENGTH.size
    while kind := data[offset]:
        start = data.index(0, offset) + 1
        size = FIXED_SIZES.get(kind)
        if size is None:
            size = max(LENGTH.unpack_from(data, start)[0], 0) + UNCOUNTED_BYTES[kind]
        yield data[offset + 1 : start - 1], data[start : start + size]
        offset = start + size


def _parse_string(value: bytes) -> str:
    return decode(value[LENGTH.size : -1])
