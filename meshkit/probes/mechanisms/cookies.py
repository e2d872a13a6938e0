"""Return the cookies of a probe's earlier responses during its redirects, as browsers and blackbox_exporter do."""

from __future__ import annotations

from collections.abc import Sequence
from email.message import Message
from http.cookiejar import CookieJar, DefaultCookiePolicy
from types import SimpleNamespace
from typing import Any
from urllib.request import Request

from meshkit.probes.mechanisms.http_messages import HttpRequest
from meshkit.probes.transport.http_fields import Fields

# The least that a browser must support (RFC 6265, 6.1).
MAX_COOKIES = 50
MAX_LENGTH = 4096


class Cookies:
    """The cookies of one probe. After a login they are credentials, so ``is_private`` keeps them to their origin."""

    def __init__(self, *, is_private: bool) -> None:
        self._is_private = is_private
        self._jars: dict[str, CookieJar] = {}

    def store(self, request: HttpRequest, values: Sequence[str]) -> None:
        """Store the values of a response's Set-Cookie headers."""
        headers = Message()
        for value in values[:MAX_COOKIES]:
            if len(value) <= MAX_LENGTH and value.isprintable():
                headers["Set-Cookie"] = value
        response: Any = SimpleNamespace(info=lambda: headers)
        self._get_jar(request).extract_cookies(response, _convert(request))

    def create_fields(self, request: HttpRequest) -> Fields:
        """Return the Cookie header for a request, if it gets any cookies."""
        converted = _convert(request)
        self._get_jar(request).add_cookie_header(converted)
        return (("Cookie", value),) if (value := converted.get_header("Cookie")) else ()

    def _get_jar(self, request: HttpRequest) -> CookieJar:
        policy = DefaultCookiePolicy(strict_ns_domain=DefaultCookiePolicy.DomainStrictNonDomain)
        return self._jars.setdefault(request.origin if self._is_private else "", CookieJar(policy))


def _convert(request: HttpRequest) -> Request:
    return Request(request.origin + request.path)  # noqa: S310 - nothing opens it
