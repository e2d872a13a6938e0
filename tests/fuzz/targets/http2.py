"""Responses to HTTP/2 probes."""

import gzip

from hpack import Encoder

from fuzz.replay import probe
from probes.http2_server import frame

DATA, HEADERS, RESET, SETTINGS, PUSH, PING, GOAWAY, WINDOW, CONTINUATION = 0, 1, 3, 4, 5, 6, 7, 8, 9
END_STREAM, END_HEADERS, PADDED = 1, 4, 8


def _headers(fields: dict[str, str], flags: int = END_HEADERS, kind: int = HEADERS) -> bytes:
    return frame(kind, Encoder().encode(fields, huffman=False), flags=flags, stream=1)


START = frame(SETTINGS, bytes.fromhex("0004 00010000 0005 00004000")) + frame(SETTINGS, flags=1)
HELLO = frame(DATA, b"hello", flags=END_STREAM, stream=1)
SEEDS = [
    START + _headers({":status": "200", "content-length": "5"}) + HELLO,
    START + _headers({":status": "103"}) + _headers({":status": "200"}, 0) + _headers({}, kind=CONTINUATION) + HELLO,
    START + _headers({":status": "302", "location": "//b.test/c"}, END_HEADERS | END_STREAM),
    START
    + _headers({":status": "200", "content-encoding": "gzip"})
    + frame(DATA, b"\1" + gzip.compress(b"hello", mtime=0) + b"\0", flags=PADDED, stream=1)
    + _headers({"grpc-status": "0"}, END_HEADERS | END_STREAM),
]
WORDS = [
    frame(PING, bytes(8)),
    frame(RESET, bytes(4), stream=1),
    frame(GOAWAY, bytes.fromhex("00000001 00000000")),
    frame(WINDOW, bytes.fromhex("7fffffff"), stream=1),
    frame(PUSH, bytes.fromhex("00000002 82"), flags=END_HEADERS, stream=1),
]
SEEDS += [START + word + _headers({":status": "200"}) + word + HELLO for word in WORDS]


def read(data: bytes) -> None:
    """Check that the probe ends with a reason."""
    probe(data, "2")
