"""Generate valid and damaged HTTP/1.1 responses, and split them into reads."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import strategies as st

NAMES = st.sampled_from([b"A", b"a", b"Location", b"Set-Cookie", b"Content-Encoding", b"x-b_c.d"])
VALUES = st.sampled_from([b"", b"b", b"gzip", b"a, b", b"x:y", b"\xfc \t\xa0", b"chunked", b"HTTP/1.1 200"])
SPACES = st.sampled_from([b"", b" ", b"\t", b"  "])
LINE_ENDS = st.sampled_from([b"\r\n", b"\r\n", b"\n"])
BODIES = st.binary(max_size=30) | st.sampled_from([b"hello", b"a\r\n\r\n", b"0\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"])
WORDS = st.sampled_from(
    [
        *(b"", b"\r", b"\n", b"\r\n", b" ", b"\t", b":", b";", b",", b"0", b"1", b"f", b"x", b"-", b"+", b"\0"),
        b"0" * 16,
        b"Content-Length: 3\r\n",
        b"Content-Length: x\r\n",
        b"Transfer-Encoding: chunked\r\n",
        b"Transfer-Encoding: gzip\r\n",
    ]
)


@st.composite
def _fields(draw) -> bytes:
    """Return a header's line without its end. The value may be folded."""
    line = draw(NAMES) + b":" + draw(SPACES) + draw(VALUES) + draw(SPACES)
    for rest in draw(st.lists(VALUES, max_size=1)):
        line += draw(LINE_ENDS) + draw(st.sampled_from([b" ", b"\t "])) + rest
    return line


@st.composite
def _heads(draw, statuses: list[int], framing: list[bytes]) -> bytes:
    version = draw(st.sampled_from([b"1.1", b"1.0"]))
    reason = draw(st.sampled_from([b" OK", b"", b" ", b" Tr\xe8s bien"]))
    first = b"HTTP/%s %d%s" % (version, draw(st.sampled_from(statuses)), reason)
    fields = draw(st.permutations([*framing, *draw(st.lists(_fields(), max_size=3))]))
    return b"".join(line + draw(LINE_ENDS) for line in (first, *fields, b""))


@st.composite
def _lengths(draw, length: int) -> list[bytes]:
    """Return Content-Length once, repeated or as a list."""
    number = draw(st.sampled_from([b"%d", b"%03d"])) % length
    values = st.sampled_from([number, number + b", " + number, number + b"," + number])
    return [b"Content-Length:" + draw(SPACES) + value for value in draw(st.lists(values, min_size=1, max_size=2))]


@st.composite
def _chunks(draw) -> bytes:
    data = b""
    for part in [*draw(st.lists(BODIES.filter(bool), max_size=3)), b""]:
        size = draw(st.sampled_from([b"%x", b"%X", b"%04x"])) % len(part)
        extension = draw(st.sampled_from([b"", b"", b" ", b";a", b';a="b;c";d']))
        data += size + extension + b"\r\n" + (part + b"\r\n" if part else b"")
    trailers = draw(st.lists(_fields(), max_size=2))
    return data + b"".join(line + draw(LINE_ENDS) for line in (*trailers, b""))


@st.composite
def valid_responses(draw) -> bytes:
    """Return a response with any framing, after any interim responses."""
    framing = draw(st.sampled_from(["length", "chunks", "both", "close"]))
    body = draw(_chunks() if framing in ("chunks", "both") else BODIES)
    fields = []
    if framing in ("chunks", "both"):
        fields.append(draw(st.sampled_from([b"Transfer-Encoding: chunked", b"transfer-encoding:Chunked"])))
    if framing in ("length", "both"):
        fields += draw(_lengths(len(body)))
    interim = draw(st.lists(_heads([100, 102, 103, 199], []), max_size=2))
    return b"".join(interim) + draw(_heads([200, 200, 200, 204, 304, 404, 503, 999], fields)) + body


@st.composite
def damaged_responses(draw) -> bytes:
    """Return a valid response in which a few bytes were inserted, replaced or removed."""
    data = draw(valid_responses())
    chance = draw(st.randoms(use_true_random=True))  # Hypothesis itself would prefer the first bytes
    for _ in range(draw(st.integers(1, 3))):
        start = chance.randrange(len(data))
        end = start + draw(st.integers(0, 2))
        data = data[:start] + draw(WORDS | st.binary(max_size=1)) + data[end:]
    return data


@st.composite
def reads(draw, data: bytes) -> list[bytes]:
    """Split data into parts that aren't empty."""
    every_byte = st.just(range(len(data)))
    cuts = draw(st.sets(st.integers(0, len(data)), max_size=6) | every_byte)
    return [data[start:end] for start, end in pairwise(sorted({0, *cuts, len(data)}))]
