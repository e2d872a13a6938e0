"""Send an HTTP/1.1 or HTTP/2 request, and check the response.

The request takes a new connection, so that the phases before the request are measured. Each redirect opens another
connection. The phases add up, and the round-trip time is that of the last connection. Only the origin of the probe's
URL gets credentials.

An ``HttpCheck`` has the user's conditions for the bodies, headers and JSON values of the responses. A probe can also
check their use of HTTPS.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar

from meshkit.base.redaction import shorten
from meshkit.probes.mechanisms import http_messages
from meshkit.probes.mechanisms.http_auth import Auth
from meshkit.probes.mechanisms.http_client import VERSIONS, HttpClient
from meshkit.probes.mechanisms.http_messages import (
    PLACEHOLDER,
    REDIRECTS,
    USUAL_REDIRECTS,
    Body,
    HttpRequest,
    HttpResponse,
    build_request,
    create_size_failure,
    get_location,
)
from meshkit.probes.mechanisms.pattern_checks import Patterns
from meshkit.probes.mechanisms.probe_connections import check_proxy_login
from meshkit.probes.mechanisms.tls import RBAC_DENIED
from meshkit.probes.mechanisms.tls_connections import Peer, TlsOptions
from meshkit.probes.reasons import ProbeFailed, describe_failure, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport import searches
from meshkit.probes.transport.http_fields import MAX_BYTES, TOKEN, remove_fields
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait, explain_failure
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route

if TYPE_CHECKING:
    from meshkit.probes.mechanisms.cookies import Cookies

HOPS = ("first", "last", "all")
SECRET_NAME = re.compile(r"cookie|auth|token|secret|passw|key|session|location", re.IGNORECASE)
"""Headers and JSON paths whose values results don't quote."""


@dataclass
class Hop:
    """One response of a probe. ``number`` counts the redirects before it, and ``limit`` is the user's ``max_bytes``."""

    answer: HttpResponse
    number: int
    is_last: bool
    limit: int | None
    _body: bytes | None = None

    def read_body(self) -> Generator[Wait, Any, bytes]:
        """Return the decompressed body."""
        if self.answer.is_cut:
            raise create_size_failure("the body", MAX_BYTES, is_own_limit=True)
        if self._body is None:
            try:
                self._body = yield from http_messages.decompress(self.answer, self.limit)
            except Expired:
                raise ProbeFailed("timeout_transfer") from None
        return self._body


@dataclass(frozen=True)
class HttpCheck(Patterns):
    """Conditions for a header, the values at a path in JSON, or else the body. ``https`` stands alone.

    Without ``hop``, ``not_matches`` applies to the headers and bodies of all responses, and the rest to the last one.
    """

    header: str = ""
    json: str = ""
    equals: str | None = None
    above: float | None = None
    below: float | None = None
    exists: bool | None = None
    hop: str = ""
    https: bool | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.https is not None and (self.conditions or self.header or self.json or self.hop not in ("", "last")):
            raise ValueError("https can't be combined with other keys in one check, except for hop: last")
        if self.https is None and not self.conditions:
            raise ValueError("expected https or a condition in the same check, as in {json: status, equals: up}")
        if self.exists is not None and not (self.header or self.json):
            raise ValueError("exists needs the key header or json")
        if self.exists is False and len(self.conditions) > 1:
            raise ValueError("exists: false can't be combined with other conditions")
        if self.header and self.json:
            raise ValueError("header can't be combined with json")
        if self.header and not TOKEN.fullmatch(self.header):
            raise ValueError("header must be only a name, such as Content-Type")
        if re.match(r"\$?\.|(?!/).*\[", self.json):
            raise ValueError("json must be a path such as items.0.name, or a JSON pointer such as /items/0/name")
        if self.hop not in ("", *HOPS):
            raise ValueError(f"hop must be one of {', '.join(HOPS)}, not {self.hop!r}")

    @property
    def needs_body(self) -> bool:
        """Whether the check reads the body."""
        return self.https is None and not self.header

    @cached_property
    def _path(self) -> list[str]:
        if self.json.startswith("/"):  # RFC 6901
            return [key.replace("~1", "/").replace("~0", "~") for key in self.json.split("/")[1:]]
        return self.json.split(".") if self.json else []

    def apply(self, resources: ProbeResources, record: Sample, hop: Hop) -> Steps:
        """Raise ProbeFailed if a response misses one of the conditions that apply to it."""
        wanted = self._select_conditions(hop)
        if not wanted:
            return
        if self.header:
            reason = "http_header"
            values = [each.encode("latin-1").decode(errors="replace") for each in hop.answer.list_values(self.header)]
            miss = yield from resources.searches.run(self, searches.find_miss, wanted, values)
        else:
            reason = "http_body"
            body = yield from hop.read_body()
            miss = yield from resources.searches.run(self, searches.find_body_miss, wanted, body, self._path)
        if miss:
            raise ProbeFailed(reason, format_one_line(self._describe(record, *miss) + _describe_hop(self, hop)))

    def _select_conditions(self, hop: Hop) -> dict[str, Any]:
        if self.hop == "first":
            return {} if hop.number else self.conditions
        if self.hop == "all" or hop.is_last:
            return self.conditions
        if self.hop or self.json or self.not_matches is None:
            return {}
        return {"not_matches": self.not_matches}

    def _describe(self, record: Sample, text: str, value: str) -> str:
        name = self.header or self.json
        if not name:
            return f"the body {text}"
        is_shown = value and not record.has_sent_secret and not SECRET_NAME.search(name)
        received = f", received {shorten(value, 60)!r}" if is_shown else ""
        return f"the {'header' if self.header else 'JSON value'} {name} {text}{received}"


def _describe_hop(check: HttpCheck, hop: Hop) -> str:
    if hop.is_last:
        return ""
    advice = "" if check.hop else "; to check only the final response, add hop: last"
    return f" in a redirect with status {hop.answer.status}{advice}"


def _check_https(checks: Sequence[HttpCheck], *, is_secure: bool, was_secure: bool, is_last: bool) -> None:
    """Raise ProbeFailed if a check forbids a request's scheme. Only the first requests may lead from HTTP to HTTPS."""
    for check in checks:
        if check.hop and not is_last:
            continue
        if check.https and (was_secure or is_last) and not is_secure:
            raise ProbeFailed("tls_missing", "the URL does not use HTTPS")
        if check.https is False and is_secure:
            raise ProbeFailed("http_redirects", "the URL uses HTTPS, which a check forbids")


UNAUTHORIZED = 401
FORBIDDEN = 403
KEPT_BYTES = 256
"""Number of bytes of the body to keep if the probe does not search it."""

OWN_DETAILS = frozenset({"http_status", "http_body", "http_header", "http_redirects", "tls_missing"})
"""Reasons whose details name no host. A redirect can put a secret into the host of its location."""


@dataclass(frozen=True)
class HttpTarget(TlsOptions):
    """A URL, the request and the expected response.

    ``headers`` are lines such as ``Name: value``. ``connect_host`` and ``connect_port`` replace the URL's address.
    Empty ``statuses`` accept 200 to 299. ``redirects`` is the maximum number of redirects to follow. None follows the
    usual number, unless ``statuses`` accept a redirect. Without TLS, HTTP/2 needs a server with prior knowledge.
    Without ``max_bytes``, no size fails the probe. ``secret`` replaces ``${secret}`` in the URL, headers and body.
    """

    url: str
    method: str = "GET"
    headers: tuple[str, ...] = ()
    body: str | SecretReference = ""
    version: str = "1.1"
    statuses: tuple[int, ...] = ()
    contains: str = ""
    matches: str = ""
    max_bytes: int | None = MAX_BYTES
    redirects: int | None = 0
    connect_host: str = ""
    connect_port: int = 0
    auth: Auth | None = None
    secret: SecretReference | None = None
    checks: tuple[HttpCheck, ...] = ()
    route: Route | None = None
    mechanism: ClassVar[str] = "http"

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.version not in VERSIONS:
            raise ValueError(f"version must be {' or '.join(VERSIONS)}, not {self.version!r}")
        if not self._request.secure and self.client:
            raise ValueError("client needs an https:// URL, because a redirect to HTTPS leads to another origin")
        if self.method == "HEAD" and any(check.needs_body for check in self.checks):
            raise ValueError("a response to HEAD has no body to check")
        if self.secret and self._request.insert_secret("") == self._request:
            raise ValueError(f"secret needs {PLACEHOLDER} in the URL's path or query, in a header or in the body")
        _ = self._checks

    @cached_property
    def _request(self) -> HttpRequest:
        return build_request(self.method, self.url, self.headers, self.body if isinstance(self.body, str) else "")

    @cached_property
    def _checks(self) -> tuple[HttpCheck, ...]:
        return (HttpCheck(matches=self.matches), *self.checks) if self.matches else self.checks

    @cached_property
    def _kept_bytes(self) -> int:
        is_searched = self.contains or any(check.needs_body for check in self._checks)
        return self.max_bytes or MAX_BYTES if is_searched else KEPT_BYTES

    @cached_property
    def _has_secret_body(self) -> bool:
        return not isinstance(self.body, str) or (bool(self.secret) and PLACEHOLDER in self.body)

    @cached_property
    def _secret_headers(self) -> set[str]:
        return {name.lower() for name, value in self._request.fields if self.secret and PLACEHOLDER in value}

    @cached_property
    def _client(self) -> HttpClient:
        peer = Peer(self.connect_host or self._request.host, self.connect_port or self._request.port, self.route)
        return HttpClient(peer, self, self.version)

    @property
    def _max_redirects(self) -> int:
        if self.redirects is None:
            return USUAL_REDIRECTS if REDIRECTS.isdisjoint(self.statuses) else 0
        return self.redirects

    @property
    def uses_tls(self) -> bool:
        """Whether the probe asks for a TLS handshake."""
        return self._request.secure

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send the request, follow redirects and check the responses."""
        request = self._request
        if self.secret:
            request = request.insert_secret(resources.secrets.get_line(record, self.secret))
        if not isinstance(self.body, str):
            record.has_sent_secret = True
            request = replace(request, body=resources.secrets.get(self.body).encode())
        redirect = yield from self._visit(resources, record, request, 0)
        if redirect:
            yield from self._follow(resources, record, request, redirect)

    def _visit(
        self, resources: ProbeResources, record: Sample, request: HttpRequest, number: int
    ) -> Generator[Wait, Any, HttpResponse | None]:
        """Send one request, and check its response. Return the response if it is a redirect to follow."""
        is_own = not number or request.origin == self._request.origin
        client = self._client if is_own else self._create_foreign_client(request)
        auth = self.auth if is_own else None
        if auth:
            request = request.add_fields((yield from auth.log_in(resources, record, self.route)))
        answer = yield from client.send(resources, record, request, Body(self.max_bytes, self._kept_bytes))
        if is_own and answer.status == UNAUTHORIZED:
            record.is_login_refused = bool(request.body) and self._has_secret_body
            if auth:
                auth.note_refusal(resources, record)
        is_last = not (get_location(answer) and self._max_redirects)
        if is_last and answer.status not in (self.statuses or range(200, 300)):
            raise self._create_status_failure(record, answer)
        if self.contains or self._checks:
            _check_https(self.checks, is_secure=request.secure, was_secure=False, is_last=is_last)
            yield from self._check_content(resources, record, Hop(answer, number, is_last, self.max_bytes))
        return None if is_last else answer

    def _follow(self, resources: ProbeResources, record: Sample, request: HttpRequest, redirect: HttpResponse) -> Steps:
        cookies: Cookies | None = None
        for number in range(1, self._max_redirects + 1):
            if values := redirect.list_values("set-cookie"):
                cookies = cookies or _create_cookies(is_private=record.has_sent_secret or bool(self.client))
                cookies.store(request, values)
            was_secure = request.secure
            request = self._create_next_request(record, request, redirect)
            sent = request.add_fields(cookies.create_fields(request)) if cookies else request
            try:
                _check_https(self.checks, is_secure=request.secure, was_secure=was_secure, is_last=False)
                following = yield from self._visit(resources, record, sent, number)
            except (ProbeFailed, OSError, Expired) as error:
                reason, detail = explain_failure(error, record.phase)
                text = describe_failure(reason, "" if record.has_sent_secret and reason not in OWN_DETAILS else detail)
                raise ProbeFailed(reason, f"{text}, after a redirect {self._describe(record, request)}") from error
            if following is None:
                record.answers = (f"redirected {self._describe(record, request)}",)
                return
            redirect = following
        raise ProbeFailed("http_redirects", f"the target sent more than {self._max_redirects} redirects")

    def _create_next_request(self, record: Sample, request: HttpRequest, redirect: HttpResponse) -> HttpRequest:
        location = get_location(redirect)
        try:
            following = request.follow(redirect.status, location)
        except ValueError as error:
            detail = f"can't follow the redirect to {record.quote(_describe_location(location))}"
            raise ProbeFailed("http_garbage", detail) from error
        if following.origin == request.origin:
            return following
        if following.body and self._has_secret_body:
            raise ProbeFailed("http_redirects", "the redirect would send a secret body to another origin")
        return replace(following, fields=remove_fields(following.fields, self._secret_headers))

    def _create_foreign_client(self, request: HttpRequest) -> HttpClient:
        """Return the client for another origin, which gets no client certificate."""
        is_same_host = request.host == self._request.host
        host = self._client.peer.host if is_same_host else request.host
        port = self._client.peer.port if is_same_host and request.port == self._request.port else request.port
        trust = replace(self, server_name=self.server_name if is_same_host else "", client=None, identity="")
        return HttpClient(Peer(host, port, self.route), trust, self.version)

    def _describe(self, record: Sample, request: HttpRequest) -> str:
        """Return where a redirect leads."""
        if not record.has_sent_secret:
            return f"to {_describe_location(request.origin + request.path)}"
        is_own = request.origin == self._request.origin
        return "within the origin" if is_own else "to another origin, which gets no credentials"

    def _create_status_failure(self, record: Sample, answer: HttpResponse) -> ProbeFailed:
        if is_denial(answer):
            return ProbeFailed("denied", format_one_line(RBAC_DENIED.decode()))
        sender = "the target"
        if self.route and self.route.proxy and not self._request.secure:
            check_proxy_login(record, answer.status)
            sender = "the target or the proxy"
        detail = f"{sender} returned status {answer.status}"
        if location := get_location(answer):
            detail += f", a redirect to {record.quote(_describe_location(location))}; set redirects or statuses"
        return ProbeFailed("http_status", detail)

    def _check_content(self, resources: ProbeResources, record: Sample, hop: Hop) -> Steps:
        if hop.is_last and self.contains and self.contains.encode() not in (yield from hop.read_body()):
            raise ProbeFailed("http_body", format_one_line(f"the body does not contain {self.contains!r}"))
        for check in self._checks:
            yield from check.apply(resources, record, hop)


def _create_cookies(*, is_private: bool) -> Cookies:
    from meshkit.probes.mechanisms.cookies import Cookies  # noqa: PLC0415 - few agents need urllib's memory

    return Cookies(is_private=is_private)


def _describe_location(location: str) -> str:
    """Return a location without credentials and parameters, which can be secret."""
    without_parameters = re.split(r"[?#;]", location[:4096])[0]
    return format_one_line(re.sub(r"(?<=//)[^/]*@", "", without_parameters), 80)


def is_denial(answer: HttpResponse) -> bool:
    """Return whether Envoy denied the request because of the mesh's intentions."""
    return answer.status == FORBIDDEN and answer.body.startswith(RBAC_DENIED)
