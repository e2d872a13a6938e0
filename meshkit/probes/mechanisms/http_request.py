"""Build HTTP requests in the formats of HTTP/1.1 and HTTP/2."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from urllib.parse import quote, unquote, urljoin, urlsplit

from meshkit.probes.transport import host_names
from meshkit.probes.transport.http_fields import TOKEN, Fields, find_value, format_head, parse_header, remove_fields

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
