"""Log in to HTTP and gRPC targets, also with a token from OAuth2's client credentials grant (RFC 6749, 4.4).

A task of its own requests the token, so that its time is in no probe's phases. Probes with equal settings share it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from time import monotonic
from typing import Any
from urllib.parse import parse_qsl, quote_plus, urlencode

from meshkit.probes.mechanisms.http_client import HttpClient
from meshkit.probes.mechanisms.http_messages import (
    USUAL_REDIRECTS,
    Body,
    HttpRequest,
    HttpResponse,
    build_request,
    get_location,
    parse_url,
)
from meshkit.probes.mechanisms.tls_connections import Peer, TlsOptions
from meshkit.probes.reasons import ProbeFailed, describe_failure, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport.http_fields import Fields
from meshkit.probes.transport.logins import FIRST_PAUSE_S, Login, format_basic
from meshkit.probes.transport.probe_loop import Expired, Steps, Wait, wait_until
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route
from meshkit.probes.transport.secret_values import Token

TIMEOUT_S = 10.0
MAX_RETRY_S = 30.0
"""The longest pause after a failure that has cost neither a token nor a failed login."""

MAX_BYTES = 65536
USUAL_LIFETIME_S = 3600.0
RENEW_SHARE = 0.5
USABLE_SHARE = 0.9
"""Shares of a token's lifetime after which a probe requests the next token, and after which it waits for that one."""

HEADERS = ("Content-Type: application/x-www-form-urlencoded", "Accept: application/json")
WRONG_LOGIN = (400, 401, 403)
ERRORS = re.compile(r"invalid_(request|client|grant|scope|target)|unauthorized_client|unsupported_grant_type")
"""The codes of RFC 6749, 5.2 and RFC 8707. Other text of the server could contain the secret."""

FAILED = "oauth_failed"


@dataclass(frozen=True)
class OAuth2(TlsOptions):
    """A client of an OAuth2 server. The options for TLS and ``route`` apply to ``token_url``."""

    token_url: str | SecretReference
    client_id: str | SecretReference
    client_secret: SecretReference | None = None
    scopes: tuple[str, ...] = ()
    parameters: dict[str, str | SecretReference] = field(default_factory=dict)
    route: Route | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if isinstance(self.token_url, str):
            parse_url(self.token_url)
        if not (self.client_secret or self.client or self.parameters):
            raise ValueError("expected client_secret, or a login in client or parameters")

    @cached_property
    def key(self) -> str:
        """The key in ``ProbeResources.tokens``."""
        return repr(self)

    def get_token(self, resources: ProbeResources, record: Sample, route: Route | None) -> Generator[Wait, Any, str]:
        """Return a valid token, and request another one if it is due."""
        login = self._read_login(resources, record)
        token = resources.tokens[self.key]
        if token.login != login:
            token = Token(login=login)
            resources.tokens[self.key] = token
        now = monotonic()
        if now >= token.renew_at and not token.is_requested:
            token.is_requested = True
            token.requested_at = now
            own = Sample(has_sent_secret=True)
            steps = self._request_token(resources, own, self.route or route, token)
            deadline = now + max(TIMEOUT_S, record.timeout_s)
            resources.loop.spawn_background(steps, own, deadline, partial(_end_request, token))
        if now >= token.expires_at:
            try:
                yield from wait_until(lambda: not token.is_requested)
            except Expired:
                raise ProbeFailed(FAILED, "token_url did not answer in time") from None
            if token.error:
                raise ProbeFailed(FAILED, token.error)
        return token.value

    def _read_login(self, resources: ProbeResources, record: Sample) -> dict[str, str]:
        """Return the parameters, the URL, the client's ID and its secret, with the current values of all references."""
        record.has_sent_secret = True
        own = {"token_url": self.token_url, "client_id": self.client_id, "client_secret": self.client_secret or ""}
        given = self.parameters | own
        read = partial(resources.secrets.get_line, record)
        return {name: value if isinstance(value, str) else read(value) for name, value in given.items()}

    def _request_token(self, resources: ProbeResources, record: Sample, route: Route | None, token: Token) -> Steps:
        """Send the login in a header, and after a refusal in the form, because some servers accept only that."""
        scope = {"scope": " ".join(self.scopes)} if self.scopes else {}
        form = {"grant_type": "client_credentials", **scope, **token.login}
        url = form.pop("token_url")
        name = form.pop("client_id")
        secret = form.pop("client_secret")
        in_header = (("Authorization", format_basic(quote_plus(name), quote_plus(secret))),)
        in_form = {"client_id": name} | ({"client_secret": secret} if secret else {})
        for fields, values in ((in_header, form), ((), form | in_form)):
            try:
                request = build_request("POST", url, HEADERS, urlencode(values)).add_fields(fields)
            except ValueError:
                raise ProbeFailed(FAILED, "the secret is not a valid URL") from None
            try:
                answer = yield from self._send(resources, record, route, request)
            except ProbeFailed as error:  # the loop wouldn't report a spared request
                raise ProbeFailed(FAILED, describe_failure(error.reason, error.detail)) from error
            record.is_login_refused = answer.status in WRONG_LOGIN
            if not record.is_login_refused or b"invalid_grant" in answer.body:  # that concerns a user's password
                break
        token.value, lifetime_s = _parse_token(answer)
        token.renew_at = token.requested_at + RENEW_SHARE * lifetime_s
        token.expires_at = token.requested_at + USABLE_SHARE * lifetime_s
        if not token.is_refused:
            token.pause.reset()
        token.is_refused = False

    def _send(
        self, resources: ProbeResources, record: Sample, route: Route | None, request: HttpRequest
    ) -> Generator[Wait, Any, HttpResponse]:
        """Return the response after all redirects. The request has the login, so it stays within its origin."""
        client = HttpClient(Peer(request.host, request.port, route), self)
        for _ in range(USUAL_REDIRECTS + 1):
            answer = yield from client.send(resources, record, request, Body(MAX_BYTES, MAX_BYTES))
            if not (location := get_location(answer)):
                return answer
            try:
                following = request.follow(answer.status, location)
            except ValueError:
                raise ProbeFailed(FAILED, "a redirect has an invalid location") from None
            if following.origin != request.origin:
                raise ProbeFailed(FAILED, "a redirect leads to another origin, which gets no login; use the final URL")
            request = following
        raise ProbeFailed(FAILED, f"the server sent more than {USUAL_REDIRECTS} redirects")


def _end_request(token: Token, sample: Sample) -> None:
    token.is_requested = False
    token.error = ""
    if not sample.ok:
        token.error = format_one_line(
            f"the request to token_url failed: {describe_failure(sample.reason, sample.detail)}"
        )
        pause_s = token.pause.extend(monotonic()) - monotonic()
        token.renew_at = monotonic() + (
            max(pause_s, FIRST_PAUSE_S) if sample.is_login_refused else min(pause_s, MAX_RETRY_S)
        )


def _parse_token(answer: HttpResponse) -> tuple[str, float]:
    """Return the token and its lifetime in seconds. Some servers answer with a form instead of JSON."""
    text = answer.body.decode(errors="replace")
    try:
        found = dict(json.loads(text))
    except (ValueError, TypeError, RecursionError):
        found = dict(parse_qsl(text))
    value = found.get("access_token")
    if answer.status not in range(200, 300) or not isinstance(value, str) or not re.fullmatch(r"[!-~]+", value):
        code = ERRORS.fullmatch(str(found.get("error")))
        raise ProbeFailed(FAILED, f"status {answer.status}, {code[0] if code else 'no token'}")
    with suppress(KeyError, TypeError, ValueError, OverflowError):
        if (lifetime_s := float(found["expires_in"])) > 0:
            return value, lifetime_s
    return value, USUAL_LIFETIME_S


@dataclass(frozen=True)
class Auth(Login):
    """The login of a probe."""

    oauth2: OAuth2 | None = None

    def _list_methods(self) -> list[str]:
        return [*super()._list_methods(), *(["oauth2"] if self.oauth2 else [])]

    def log_in(self, resources: ProbeResources, record: Sample, route: Route | None) -> Generator[Wait, Any, Fields]:
        """Return the headers for a request."""
        fields = self.create_fields(resources.secrets, record, "Authorization")
        if self.oauth2:
            token = yield from self.oauth2.get_token(resources, record, route)
            return *fields, ("Authorization", f"Bearer {token}")
        return fields

    def note_refusal(self, resources: ProbeResources, record: Sample) -> None:
        """Record that the target has refused the login. Replace an OAuth2 token, but less often each time."""
        record.is_login_refused |= self.is_basic or any(name.lower() == "authorization" for name in self.headers)
        token = resources.tokens[self.oauth2.key] if self.oauth2 else None
        if token and not token.is_refused:
            token.is_refused = True
            token.renew_at = min(token.renew_at, token.pause.extend(token.requested_at))
            token.expires_at = min(token.expires_at, token.renew_at)
