"""Responses to HTTP/1.1 probes."""

import gzip
import zlib

from fuzz.replay import probe

OK = b"HTTP/1.1 200 OK\r\n"
SEEDS = [
    OK + b"Content-Length: 5\r\nA: b\r\n c\r\n\r\nhello",
    OK + b"Transfer-Encoding: chunked\r\n\r\n2;a=b\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n",
    OK + b"Content-Encoding: gzip\r\n\r\n" + gzip.compress(b"hello" * 99, mtime=0),
    OK + b"Content-Encoding: deflate, deflate\r\n\r\n" + zlib.compress(zlib.compress(b"hello"), wbits=-15),
    b"HTTP/1.1 103 Early Hints\nLink: </a>\n\nHTTP/1.0 200\n\nhello",
    "HTTP/1.1 302 Found\r\nLocation: https://bücher.test:81/a/../ü?c#d\r\nContent-Length: 0\r\n\r\n".encode(),
    b"HTTP/1.1 307 Again\r\nLocation: //[fe80::1%25a]:81/\r\n\r\n",
]
WORDS = [b"\r\n", b"\n", b" ", b":", b",", b"[", b"]", b"@", b"%", b"../", b"Content-Length: 3\r\n", b", gzip"]


def read(data: bytes) -> None:
    """Check that the result doesn't depend on how the network splits the data."""
    whole, split = probe(data, "1.1"), probe(data, "1.1", 7 + len(data) // 50)
    assert whole == split
