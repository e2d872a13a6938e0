"""Find the protocol that a port speaks, with connections that harm no server.

The first connection listens before it sends. A guess starts with a request that Redis doesn't report as an attack.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Literal, NamedTuple

from meshkit.base.protocols.protocol_catalog import ANSWERABLE, RISKS
from meshkit.base.protocols.urls import SCHEMES
from meshkit.diagnosis.trace.plain.pod.messages import CLOSED, NOT_GRPC, RESET, TIMEOUT, WANTS_TLS, Attempt, Request

LISTEN_S = 0.25
"""How long a request waits for an unexpected greeting."""

LONG_LISTEN_S = 0.8
"""The same if nothing names the protocol. MySQL looks up the client's name before it greets."""

GUESS_S = 1.5
TWINS = {"http": "https", "h2c": "h2", "grpc": "grpcs", "redis": "rediss", "mongodb": "mongodbs"}
TWINS |= {secure: plain for plain, secure in TWINS.items()}
"""Each scheme with the one that has TLS switched on or off."""

Send = Callable[[Request], Attempt]
Certainty = Literal["exact", "named", "guessed"]
"""A URL is ``named``: http:// and https:// also stand for HTTP/2. That is not so for the URL of an ingress."""


class Outcome(NamedTuple):
    """A request and its result."""

    request: Request
    attempt: Attempt


def negotiate(send: Send, request: Request, certainty: Certainty) -> Outcome:
    """Send a request, and try related schemes if the server doesn't answer it."""
    listen_s = LONG_LISTEN_S if request.scheme == "tcp" else LISTEN_S
    first = Outcome(request, send(replace(request, listen_s=listen_s)))
    return _try_others(send, first, certainty)


def discover(send: Send, request: Request) -> Outcome:
    """Find the protocol of a port about which nothing is known."""
    request = replace(request, scheme="http")
    timeout_s = min(2 * GUESS_S, request.timeout_s)
    attempt = send(replace(request, is_bare=True, listen_s=LONG_LISTEN_S, timeout_s=timeout_s))
    if attempt.stage == "connect":
        return Outcome(replace(request, scheme="tcp"), attempt)
    if attempt.status:
        return _try_others(send, Outcome(request, send(request)), "guessed")
    if attempt.error in (CLOSED, RESET) and not attempt.received:
        postgres = replace(request, scheme="postgres")
        if (answer := send(replace(postgres, timeout_s=GUESS_S))).is_answer:
            return _try_others(send, Outcome(postgres, answer), "guessed")
    return _try_others(send, Outcome(request, attempt), "guessed")


def is_lost(attempt: Attempt) -> bool:
    """Return whether a request never arrived. The destination's kernel acknowledges data of any protocol."""
    return attempt.error == TIMEOUT and bool(attempt.unacknowledged)


def _try_others(send: Send, first: Outcome, certainty: Certainty) -> Outcome:
    """Return the first related request that the server answers, or else one that completes TLS, or else the first."""
    tried = [first]
    for earlier in tried:
        for request in _list_others(earlier, certainty):
            if all(request != each.request for each in tried):
                attempt = send(replace(request, timeout_s=min(GUESS_S, request.timeout_s)))
                tried.append(Outcome(request, attempt))
                is_understood = attempt.is_answer and attempt.marker not in (WANTS_TLS, NOT_GRPC)
                if attempt.ok or (is_understood and request.scheme != earlier.request.scheme):
                    return tried[-1]
    return next((each for each in tried if each.attempt.tls_s or each.attempt.asks_certificate), first)


def _list_others(outcome: Outcome, certainty: Certainty) -> Iterator[Request]:
    request, attempt = outcome
    if request.scheme == "postgres" and request.tls_mode == "prefer" and attempt.tls_s and "pg_hba" in attempt.reply:
        yield replace(request, tls_mode="disable")  # as libpq does
    is_wrong = attempt.marker in (WANTS_TLS, NOT_GRPC) or (attempt.error and attempt.stage in ("tls", "response"))
    if not is_wrong or is_lost(attempt) or certainty == "exact":
        return
    is_dropped = attempt.tls_s and attempt.error != TIMEOUT
    if request.scheme == "http" and attempt.protocol == "http2":
        yield from (replace(request, scheme="grpc", path="/"), replace(request, scheme="h2c"))
    elif request.scheme == "https" and (is_dropped or "NO_APPLICATION_PROTOCOL" in attempt.error):
        yield from (replace(request, scheme="grpcs", path="/"), replace(request, scheme="h2"))
    elif certainty == "guessed":
        yield from _guess_others(request, attempt)


def _guess_others(request: Request, attempt: Attempt) -> Iterator[Request]:
    own = SCHEMES[request.scheme]
    if attempt.protocol in ANSWERABLE & SCHEMES.keys() and attempt.protocol != own.protocol:
        yield replace(request, scheme=attempt.protocol)
    elif attempt.protocol in RISKS:
        return
    elif own.protocol in ("grpc", "http2") and attempt.error != TIMEOUT and (attempt.protocol or attempt.tls_s):
        yield replace(request, scheme="https" if own.has_tls else "http")
    elif request.scheme in TWINS:
        yield replace(request, scheme=TWINS[request.scheme])
