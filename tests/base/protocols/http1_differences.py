"""List the responses on which meshkit's parser differs from h11 on purpose.

tests/base/protocols/test_http1_parser.py compares the examples with h11, and integration/probes/test_curl.py with curl.
"""

from __future__ import annotations

from dataclasses import dataclass

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
BODY = b"Content-Length: 5\r\n\r\nhello"
LAST_CHUNK = b"\r\nhello\r\n0\r\n\r\n"


@dataclass(frozen=True)
class Difference:
    """A kind of response that only one parser accepts.

    The other parser's error matches the pattern ``error``, and the response contains the pattern ``data``.
    """

    reason: str
    example: bytes
    error: str
    data: bytes = b""
    is_like_curl: bool = True
    """Whether curl 7.88 treats the example as meshkit does."""


ONLY_MESHKIT_ACCEPTS = {
    "loose status line": Difference(
        reason="clients use only the status, so the spaces before it and the text after it don't matter",
        example=b"HTTP/1.1  200 OK\r\n" + BODY,
        error=r"head: illegal status line: bytearray\(b.HTTP/1\.[01] +[1-9]\d\d(?!\d)",
    ),
    "any character in a header": Difference(
        reason="applications send such headers, and their clients work",
        example=OK + b"Build Number: 1\r\n" + BODY,
        error=r"(head|body): illegal header line: .*:",
    ),
    "space before the first header or trailer": Difference(
        reason="a client may ignore such a line (RFC 9112, 2.2)",
        example=OK + b" a: b\r\n" + BODY,
        error=r"(head|body): continuation line at start of headers",
        is_like_curl=False,
    ),
    "other transfer codings": Difference(
        reason="RFC 9112 (6.1) allows them, and old servers send identity",
        example=OK + b"Transfer-Encoding: identity\r\n" + BODY,
        error=r"head: (Only Transfer-Encoding: chunked is supported|multiple Transfer-Encoding headers)",
    ),
    "invalid length beside chunks": Difference(
        reason="the chunks override the length (RFC 9112, 6.3)",
        example=OK + b"Content-Length: x\r\nTransfer-Encoding: chunked\r\n\r\n5" + LAST_CHUNK,
        error=r"head: (bad|conflicting) Content-Length",
        data=rb"(?i)\ntransfer-encoding:",
        is_like_curl=False,
    ),
    "invalid length without a body": Difference(
        reason="a response with status 1xx, 204 or 304, or to HEAD, ends with its header (RFC 9112, 6.3)",
        example=b"HTTP/1.1 103 Early Hints\r\nContent-Length: x\r\n\r\n" + OK + BODY,
        error=r"head: (bad|conflicting) Content-Length",
        data=rb"^HEAD|HTTP/1\.[01] (1\d\d|204|304)",
    ),
    "status 101 without a request for it": Difference(
        reason="meshkit asks for no upgrade, and skips it as an interim response; curl takes the rest as the body",
        example=b"HTTP/1.1 101 Switching Protocols\r\n\r\n" + OK + BODY,
        error=r"head: Received server _SWITCH_UPGRADE event without a pending proposal",
    ),
    "line feed after a chunk's size": Difference(
        reason="servers that end headers with line feeds also do so in chunks",
        example=CHUNKED + b"5\nhello\r\n0\n\n",
        error=r"body: (illegal chunk header: .*\\n.*\\r\\n|peer .*closed connection)",
        data=rb"\n[0-9A-Fa-f]+[ \t]*(;[^\r\n]*)?\n",
    ),
    "line feed after a chunk's data": Difference(
        reason="servers that end headers with line feeds also do so in chunks",
        example=CHUNKED + b"5\r\nhello\n0\r\n\r\n",
        error=r"body: malformed chunk footer: bytearray\(b.\\n",
    ),
    "space before a chunk extension": Difference(
        reason="RFC 9112 (7.1.1) requires recipients to accept it",
        example=CHUNKED + b"5 ;a=b" + LAST_CHUNK,
        error=r"body: illegal chunk header: bytearray\(b.[0-9A-Fa-f]+( |\\t)+;",
    ),
    "invalid framing in a trailer": Difference(
        reason="a trailer can't change the framing, and the body is complete",
        example=CHUNKED + b"5\r\nhello\r\n0\r\nContent-Length: x\r\n\r\n",
        error=r"body: ((bad|conflicting) Content-Length|(Only|multiple) Transfer-Encoding)",
    ),
}

ONLY_H11_ACCEPTS = {
    "other version": Difference(
        reason="only HTTP/1.0 and HTTP/1.1 have this format",
        example=b"HTTP/4.1 200 OK\r\n" + BODY,
        error=r"invalid status line",
        data=rb"HTTP/(?!1\.[01])\d\.\d",
    ),
    "carriage return in a chunk extension": Difference(
        reason="RFC 9112 (2.2) forbids it, because proxies disagree on where the line ends",
        example=CHUNKED + b"5;a\rb" + LAST_CHUNK,
        error=r"invalid chunk size",
        data=rb";[^\n]*\r[^\n]",
        is_like_curl=False,
    ),
    "chunk size with more than 16 digits": Difference(
        reason="16 digits are enough for any size of 64 bits",
        example=CHUNKED + b"%017x" % 5 + LAST_CHUNK,
        error=r"invalid chunk size",
        data=rb"\n[0-9A-Fa-f]{17}",
    ),
    "length with more than 15 digits": Difference(
        reason="no body has a petabyte",
        example=OK + b"Content-Length: %016d\r\n\r\nhello" % 5,
        error=r"invalid content-length",
        data=rb"\d{16}",
        is_like_curl=False,
    ),
}
