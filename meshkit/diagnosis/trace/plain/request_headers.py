"""Decide where the user's request headers may go, and keep their values out of the result."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.protocols.header_fields import Fields, find_value
from meshkit.base.protocols.urls import OVER_HTTP, SCHEMES
from meshkit.base.redaction import MIN_SECRET_LENGTH, KnownSecrets, format_mark
from meshkit.diagnosis.trace.plain.plain_arguments import Target
from meshkit.diagnosis.trace.plain.pod.trace_messages import keep_public

CREDENTIAL = re.compile(r"auth|cookie|token|(?<!websocket-)key|secret|session|passw|credential|jwt|signature|assertion")
"""Parts of the names of headers that carry credentials."""
WEBSOCKET = (
    ("Connection", "Upgrade"),
    ("Upgrade", "websocket"),
    ("Sec-WebSocket-Version", "13"),
    ("Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="),
)
"""The opening handshake (RFC 6455, 4.1)."""


def check_scheme(target: Target, headers: Fields) -> None:
    """Raise UsageError if the URL's protocol has no headers."""
    if headers and target.scheme and SCHEMES[target.scheme].protocol not in OVER_HTTP:
        raise UsageError(f"--header needs HTTP or gRPC, not {target.scheme}://", hint="remove --header")


def has_credentials(headers: Fields) -> bool:
    """Return whether a header carries a credential."""
    return any(value and CREDENTIAL.search(name.lower()) for name, value in headers)


def remove_credentials(headers: Fields) -> tuple[tuple[str, str], ...]:
    """Return the headers that may go to another origin."""
    return tuple((name, value) for name, value in headers if not CREDENTIAL.search(name.lower()))


def choose_for(target: Target, first: Target, headers: Fields) -> Fields:
    """Return the headers for a URL to which the ``first`` URL redirects."""
    is_same_origin = (target.scheme, target.host, target.port) == (first.scheme, first.host, first.port)
    if is_same_origin:
        return headers
    may_lose_tls = target.scheme == "http" and first.scheme != "http"
    return keep_public(headers) if may_lose_tls else remove_credentials(headers)


def apply_host(target: Target, headers: Fields) -> Target:
    """Return the target with the host name by which proxies choose a route."""
    host = re.sub(r":\d+$", "", find_value(headers, "host")).strip("[]").lower()
    return replace(target, host=host or target.host)


def hide_values(text: str, headers: Fields) -> str:
    """Return a server's text without the values of the headers, except for Host."""
    mark = format_mark("header")
    values = set(_list_values(headers))
    text = KnownSecrets({each: each for each in values}).replace(text, lambda _: mark) if values else text
    short = "|".join(re.escape(each) for each in sorted(values, reverse=True) if 0 < len(each) < MIN_SECRET_LENGTH)
    return re.sub(rf"(?<![\w.])({short})(?!\.?\w)", mark, text) if short else text


def _list_values(headers: Fields) -> Iterator[str]:
    """Yield each value, and the parts of credentials that a server may quote alone: a token, or a cookie's value."""
    for name, value in headers:
        if name.lower() != "host":
            yield value
        if CREDENTIAL.search(name.lower()):
            yield value.rpartition(" ")[2]
            yield from (each.partition("=")[2].strip('"= ') for each in value.split(";"))
