"""Build HTTP requests in the formats of HTTP/1.1 and HTTP/2."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from urllib.parse import quote, unquote, urljoin, urlsplit

from meshkit.base.redaction.messages import shorten
from meshkit.probes.transport import host_names
from meshkit.probes.transport.http_fields import TOKEN, Fields, parse_header

PORTS = {"http": 80, "https": 443}
PATH_SAFE = "/%:;=@!$&'()*+,~?[]|"

DEFAULTS = {"user-agent": "meshkit-probe", "accept": "*/*"}

CREDENTIALS = frozenset({"authorization", "cookie", "proxy-authorization"})
"""Headers that a redirect must not pass to another server."""

TO_GET = (301, 302, 303)
"""Redirects after which blackbox_exporter sends GET or HEAD without a body."""
REDIRECTS = frozenset({*TO_GET, 307, 308})


@dataclass(frozen=True)
class HttpRequest:
    """An HTTP request. ``authority`` is the Host header. ``fields`` have lowercase names."""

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
        """Return the request with further headers."""
        return replace(self, fields=(*self.fields, *fields)) if fields else self

    @cached_property
    def as_http1(self) -> bytes:
        """The whole request for HTTP/1.1."""
        length = (("content-length", str(len(self.body))),) if self.body or self.method in {"POST", "PUT"} else ()
        fields = (("host", self.authority), *self.fields, *length, ("connection", "close"))
        head = "".join(f"{name}: {value}\r\n" for name, value in fields)
        return f"{self.method} {self.path} HTTP/1.1\r\n{head}\r\n".encode() + self.body

    @cached_property
    def as_http2(self) -> list[tuple[str, str]]:
        """The header of the request for HTTP/2."""
        length = (("content-length", str(len(self.body))),) if self.body else ()
        return [
            (":method", self.method),
            (":scheme", "https" if self.secure else "http"),
            (":authority", self.authority),
            (":path", self.path),
            *self.fields,
            *length,
        ]

    def follow(self, status: int, location: str) -> HttpRequest:
        """Return the request that a redirect leads to (RFC 9110, 15.4). Raise ValueError if the location is invalid."""
        text = location.encode("latin-1").decode(errors="surrogateescape")
        secure, host, port, path = parse_url(urljoin(self.origin + self.path, text))
        request = replace(self, secure=secure, host=host, port=port, path=path)
        if request.origin != self.origin:
            fields = tuple(field for field in self.fields if field[0] not in CREDENTIALS)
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
        raise ValueError(f"{shorten(url, 100)!r} does not start with http:// or https://")
    if parts.username is not None or parts.password is not None:
        raise ValueError("the URL must not contain credentials")
    host = _parse_host(parts.netloc)
    if not host or len(host.removesuffix(".")) > host_names.MAX_NAME or not host.isprintable() or " " in host:
        raise ValueError(f"{shorten(url, 100)!r} has no valid host")
    if parts.port == 0:
        raise ValueError("the URL's port must not be 0")
    path = _remove_dot_segments(parts.path) + (f"?{parts.query}" if parts.query else "")
    quoted = quote(path, safe=PATH_SAFE, errors="surrogateescape")
    return parts.scheme == "https", host, parts.port or PORTS[parts.scheme], quoted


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
    given = [parse_header(header) for header in headers]
    named = dict(given)
    authority = named.get("host") or format_authority(secure, host, port)
    defaults = [field for field in DEFAULTS.items() if field[0] not in named]
    fields = (*defaults, *(field for field in given if field[0] != "host"))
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
