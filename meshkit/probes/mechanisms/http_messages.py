"""Build the requests of HTTP probes and hold their responses, for both HTTP/1.1 and HTTP/2.

A target can send any amount of data, so a probe counts the bytes up to a limit, and keeps only the start of the body.
Checks get the body decompressed, like ``curl --compressed`` (RFC 9110, 8.4), and that has a limit too.
"""

from __future__ import annotations

import zlib
from collections.abc import Generator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urljoin, urlsplit

from meshkit.base.protocols.http1_parser import Headers, split_list
from meshkit.probes.reasons import UNCHECKED, ProbeFailed
from meshkit.probes.transport import host_names
from meshkit.probes.transport.http_fields import (
    MAX_BYTES,
    TOKEN,
    Fields,
    find_value,
    format_head,
    parse_header,
    remove_fields,
)
from meshkit.probes.transport.probe_loop import Wait, wait_for_next_turn

PORTS = {"http": 80, "https": 443}
PATH_SAFE = "/%:;=@!$&'()*+,~?[]|"

USER_AGENT = ("User-Agent", "meshkit-probe")
DEFAULTS = (USER_AGENT, ("Accept", "*/*"))

LOGINS = frozenset({"proxy-authorization", "authorization"})
"""Headers that curl sends directly after Host. A redirect must not pass them to another origin."""

ONLY_HTTP1 = frozenset({"connection", "keep-alive", "proxy-connection"})
"""Headers that HTTP/2 forbids (RFC 9113, 8.2.2)."""

PLACEHOLDER = "${secret}"

TO_GET = (301, 302, 303)
"""Redirects after which blackbox_exporter sends GET or HEAD without a body."""
REDIRECTS = frozenset({*TO_GET, 307, 308})
USUAL_REDIRECTS = 10
"""The limit of blackbox_exporter."""


@dataclass(frozen=True)
class HttpRequest:
    """An HTTP request. ``authority`` is the Host header."""

    method: str
    secure: bool
    host: str
    port: int
    authority: str
    path: str
    fields: Fields
    body: bytes = b""

    @cached_property
    def origin(self) -> str:
        """The scheme, the host and the port."""
        return f"{'https' if self.secure else 'http'}://{format_authority(self.secure, self.host, self.port)}"

    def add_fields(self, fields: Fields) -> HttpRequest:
        """Return the request with further headers, in curl's order. All cookies share one header (RFC 6265, 5.4)."""
        if not fields:
            return self
        others = remove_fields(fields, LOGINS)
        logins = [field for field in fields if field not in others]
        kept = remove_fields(self.fields, {name.lower() for name, _ in fields})
        if (old := find_value(self.fields, "cookie")) and (new := find_value(others, "cookie")):
            others = (*remove_fields(others, {"cookie"}), ("Cookie", f"{old}; {new}"))
        return replace(self, fields=(*logins, *kept, *others))

    def insert_secret(self, secret: str) -> HttpRequest:
        """Return the request with a value instead of the placeholder in its path, its headers and its body."""
        return replace(
            self,
            path=self.path.replace(quote(PLACEHOLDER, safe=PATH_SAFE), quote(secret, safe=PATH_SAFE)),
            fields=tuple((name, value.replace(PLACEHOLDER, secret)) for name, value in self.fields),
            body=self.body.replace(PLACEHOLDER.encode(), secret.encode()),
        )

    @cached_property
    def as_http1(self) -> bytes:
        """The whole request for HTTP/1.1."""
        length = (("Content-Length", str(len(self.body))),) if self.body or self.method in {"POST", "PUT"} else ()
        fields = (("Host", self.authority), *self.fields, *length)
        return format_head(f"{self.method} {self.path} HTTP/1.1", fields) + self.body

    @cached_property
    def as_http2(self) -> list[tuple[str, str]]:
        """The header of the request for HTTP/2."""
        length = (("content-length", str(len(self.body))),) if self.body else ()
        return [
            (":method", self.method),
            (":scheme", "https" if self.secure else "http"),
            (":authority", self.authority),
            (":path", self.path),
            *((name.lower(), value) for name, value in remove_fields(self.fields, ONLY_HTTP1)),
            *length,
        ]

    def follow(self, status: int, location: str) -> HttpRequest:
        """Return the request that a redirect leads to (RFC 9110, 15.4). Raise ValueError if the location is invalid."""
        text = location.encode("latin-1").decode(errors="surrogateescape")
        secure, host, port, path = parse_url(urljoin(self.origin + self.path, text))
        request = replace(self, secure=secure, host=host, port=port, path=path)
        if request.origin != self.origin:
            fields = remove_fields(self.fields, LOGINS if host == self.host else {*LOGINS, "cookie"})
            request = replace(request, authority=format_authority(secure, host, port), fields=fields)
        if status in TO_GET:
            request = replace(request, method="HEAD" if self.method == "HEAD" else "GET", body=b"")
        return request


def parse_url(url: str) -> tuple[bool, str, int, str]:
    """Return whether a URL uses HTTPS, and its host, port and path with query.

    Raise ValueError if the URL is invalid.
    """
    parts = urlsplit(url)
    if parts.scheme not in PORTS:
        raise ValueError("the URL does not start with http:// or https://")
    if parts.username is not None or parts.password is not None:
        raise ValueError("the URL must not contain credentials")
    host = _parse_host(parts.netloc)
    if not host or len(host.removesuffix(".")) > host_names.MAX_NAME or not host.isprintable() or " " in host:
        raise ValueError("the URL has no valid host")
    try:
        port = parts.port
    except ValueError:  # Python's text quotes the port, which can be the start of a password
        raise ValueError("the URL's port is invalid; if it has a password, move that to auth") from None
    if port == 0:
        raise ValueError("the URL's port must not be 0")
    path = _remove_dot_segments(parts.path) + (f"?{parts.query}" if parts.query else "")
    quoted = quote(path, safe=PATH_SAFE, errors="surrogateescape")
    return parts.scheme == "https", host, port or PORTS[parts.scheme], quoted


def _parse_host(authority: str) -> str:
    """Return the host in ASCII. ``urlsplit`` would turn a final capital sigma into the wrong small one."""
    if authority.startswith("["):
        return authority[1:].partition("]")[0].replace("%25", "%")
    return host_names.to_ascii(unquote(authority.partition(":")[0])).lower()


def _remove_dot_segments(path: str) -> str:
    """Resolve ``.`` and ``..`` in an absolute path (RFC 3986, 5.2.4)."""
    kept: list[str] = []
    for segment in path.split("/")[1:]:
        if segment == "..":
            del kept[-1:]
        elif segment != ".":
            kept.append(segment)
    if path.endswith(("/.", "/..")):
        kept.append("")  # the result ends with a slash
    return "/" + "/".join(kept)


def format_authority(secure: bool, host: str, port: int) -> str:  # noqa: FBT001, the first result of parse_url()
    """Return the value of a Host header."""
    shown = f"[{host.partition('%')[0]}]" if ":" in host else host
    return shown if port == PORTS["https" if secure else "http"] else f"{shown}:{port}"


def build_request(method: str, url: str, headers: tuple[str, ...], body: str) -> HttpRequest:
    """Create a request. Raise ValueError if an argument is invalid."""
    if not TOKEN.fullmatch(method):
        raise ValueError(f"{method!r} is not an HTTP method")
    secure, host, port, path = parse_url(url)
    given = tuple(parse_header(header) for header in headers)
    authority = find_value(given, "host") or format_authority(secure, host, port)
    defaults = remove_fields(DEFAULTS, {name.lower() for name, _ in given})
    fields = (*defaults, *remove_fields(given, {"host"}))
    return HttpRequest(
        method=method,
        secure=secure,
        host=host,
        port=port,
        authority=authority,
        path=path,
        fields=fields,
        body=body.encode(),
    )


class HttpResponse(NamedTuple):
    """A response with lowercase header names and the start of its body."""

    status: int
    headers: Headers
    body: bytes
    trailers: Headers
    fields: Sequence[tuple[str, str]] = ()
    is_cut: bool = False

    def list_values(self, name: str) -> list[str]:
        """Return the value of each header with this name."""
        return [value for spelling, value in self.fields if spelling.lower() == name.lower()]


def get_location(answer: HttpResponse) -> str:
    """Return where a redirect leads, or an empty string for other responses."""
    return answer.headers.get("location", "") if answer.status in REDIRECTS else ""


class Body:
    """Counts the bytes of a body up to a limit, and keeps the start of the body."""

    __slots__ = ("_keep", "_limit", "kept", "length")

    def __init__(self, limit: int | None, keep: int) -> None:
        self._limit = limit
        self._keep = keep
        self.kept = bytearray()
        self.length = 0

    @property
    def is_cut(self) -> bool:
        """Whether the body is longer than its kept part."""
        return self.length > len(self.kept)

    def expect(self, length: int) -> None:
        """Raise ProbeFailed if ``length`` more bytes exceed the limit."""
        if self._limit is not None and self.length + length > self._limit:
            raise create_size_failure("the response", self._limit, is_own_limit=False)

    def add(self, part: bytes | bytearray) -> None:
        """Add the next part of the body."""
        self.expect(len(part))
        self.length += len(part)
        if len(self.kept) < self._keep:
            self.kept += part[: self._keep - len(self.kept)]


def create_size_failure(what: str, limit: int, *, is_own_limit: bool) -> ProbeFailed:
    """Return the failure for too many bytes. Only a limit that the user has set makes that the target's failure."""
    text = f"{what} has more than {limit} bytes"
    if not is_own_limit:
        return ProbeFailed("http_too_large", text)
    return ProbeFailed(UNCHECKED, f"{text}, so meshkit can't check it{'; raise max_bytes' * (limit == MAX_BYTES)}")


MAX_INFLATED = 16 << 20
"""Maximum size of a decompressed body, even if ``max_bytes`` is higher."""

MAX_CODINGS = 5
"""curl has the same limit."""

STEP = 1 << 18
"""Bytes to decompress before other probes run."""

GZIP_MAGIC = b"\x1f\x8b"

SUPPORTED_CODINGS = frozenset({"gzip", "x-gzip", "deflate"})
UNSUPPORTED_CODINGS = frozenset({"br", "zstd", "compress"})
"""Codings that Python 3.11 lacks. Other values are ignored, because servers also send ``none`` or ``UTF-8``."""


def decompress(response: HttpResponse, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Return the decompressed body. Raise ProbeFailed if it is invalid or has more than ``limit`` bytes."""
    names = ("content-encoding", "transfer-encoding")
    listed = [coding for name in names for coding in split_list(response.headers.get(name, ""))]
    codings = [coding for coding in listed if coding in SUPPORTED_CODINGS or coding in UNSUPPORTED_CODINGS]
    if len(codings) > MAX_CODINGS:
        raise ProbeFailed("http_too_large", f"the body is compressed more than {MAX_CODINGS} times")
    body = response.body
    if not body:
        return body
    for coding in reversed(codings):
        if coding in UNSUPPORTED_CODINGS:
            raise ProbeFailed(UNCHECKED, f"can't search a body in {coding}; send the header Accept-Encoding: gzip")
        try:
            body = yield from _inflate(body, coding, limit)
        except zlib.error as error:
            raise ProbeFailed("http_garbage", f"the body is not valid {coding}") from error
    return body


def _inflate(data: bytes, coding: str, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Return the contents of all gzip members (RFC 1952, 2.2). Like gzip, ignore other bytes at the end."""
    body = bytearray()
    while True:
        rest = yield from _inflate_member(data, coding, body, limit)
        data = rest.lstrip(b"\0")
        if not data or not GZIP_MAGIC.startswith(data[:2]):
            return bytes(body)
        coding = "gzip"
        yield wait_for_next_turn()


def _inflate_member(data: bytes, coding: str, body: bytearray, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Add the contents of the first member to ``body``, and return the data after that member."""
    # Some servers send deflate without the header of RFC 1950. Adding 32 makes zlib detect its own or gzip's header.
    is_raw = coding == "deflate" and not _has_zlib_header(data)
    inflater = zlib.decompressobj(-zlib.MAX_WBITS if is_raw else zlib.MAX_WBITS + 32)
    most = MAX_BYTES if limit is None else min(limit, MAX_INFLATED)
    while not inflater.eof and (part := inflater.decompress(data, STEP)):
        body += part
        if len(body) > most:
            raise create_size_failure("the decompressed body", most, is_own_limit=most != limit)
        data = inflater.unconsumed_tail
        if not inflater.eof:
            yield wait_for_next_turn()
    if not inflater.eof:  # curl accepts this, but a check would miss what the rest contains
        raise ProbeFailed("http_garbage", f"the body ends within its {coding} data")
    return inflater.unused_data


def _has_zlib_header(data: bytes) -> bool:
    """Return whether the data starts with the method deflate and a valid check value (RFC 1950, 2.2)."""
    if not data:
        return False
    method = data[0] & 0x0F
    return method == zlib.DEFLATED and int.from_bytes(data[:2], "big") % 31 == 0
