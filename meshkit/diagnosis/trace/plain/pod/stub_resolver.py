"""Resolve names as resolv.conf(5) describes. getaddrinfo hides the queries, and can take 30 seconds to fail."""

from __future__ import annotations

import select
import socket
import struct
import time
from contextlib import ExitStack, suppress
from itertools import cycle, islice
from pathlib import Path

from meshkit.base.protocols import dns
from meshkit.diagnosis.trace.plain.pod.held_connections import METER, create_socket, describe
from meshkit.diagnosis.trace.plain.pod.trace_messages import NO_DATA, NXDOMAIN, TIMEOUT, Lookup, Question

RESOLV_CONF = Path("/etc/resolv.conf")
HOSTS = Path("/etc/hosts")
RETRY_S = 1.0
LATE_S = 0.3
LONGEST_S = 8.0
MAX_SERVERS = 3
"""The C library ignores further servers (MAXNS in resolv.conf(5))."""


def resolve(question: Question) -> Lookup:
    """Return the IPv4 addresses of a name, or else its IPv6 addresses."""
    servers, names = _read_settings(question.name)
    lookup = Lookup(servers=[question.server] if question.server else servers)
    began = time.monotonic()
    stalled_s = METER.read()
    listed = [words[0] for words in _read_words(HOSTS) if question.name in words[1:]]
    if listed and question.use_hosts:
        lookup.addresses = [each for each in listed if ":" not in each] or listed
        lookup.from_hosts = True
        return lookup
    try:
        for name in names:
            lookup.search_s = time.monotonic() - began
            lookup.names.append(name)
            lookup.addresses, error = _resolve_name(name, question, lookup)
            if lookup.addresses or lookup.error in ("", NXDOMAIN):
                lookup.error = error
            if lookup.addresses:
                break
    except OSError as failure:
        lookup.error = describe(failure)
    except (IndexError, ValueError, struct.error):
        lookup.error = "invalid response"
    lookup.took_s = max(time.monotonic() - began - (METER.read() - stalled_s), 0)
    return lookup


def _read_words(file: Path) -> list[list[str]]:
    with suppress(OSError):
        return [line.partition("#")[0].lower().split() for line in file.read_text(errors="replace").splitlines()]
    return []


def _read_settings(name: str) -> tuple[list[str], list[str]]:
    """Return the servers, and the names to try in order."""
    servers = []
    searched = []
    ndots = 1
    for words in _read_words(RESOLV_CONF):
        match words:
            case ["nameserver", server, *_]:
                servers.append(server)
            case ["search" | "domain", *domains] if not name.endswith("."):
                searched = [f"{name}.{domain}".rstrip(".") for domain in domains]
            case ["options", *options]:
                ndots = _parse_ndots(options, default=ndots)
    bare = name.rstrip(".")
    names = [bare, *searched] if name.count(".") >= ndots else [*searched, bare]
    return servers[:MAX_SERVERS] or ["127.0.0.1"], names


def _parse_ndots(options: list[str], default: int) -> int:
    for option in options:
        name, _, value = option.partition(":")
        if name == "ndots" and value.isdecimal():
            return int(value)
    return default


def _resolve_name(name: str, question: Question, lookup: Lookup) -> tuple[list[str], str]:
    if lookup.search_s > LONGEST_S:
        raise TimeoutError
    if question.wants_srv:
        response = _ask(dns.create_query(name, dns.SRV), question, lookup)
        servers = sorted(dns.parse_servers(response))
        return servers, "" if servers else dns.get_error(response)
    for kind in dns.FAMILIES:
        response = _ask(dns.create_query(name, kind), question, lookup)
        if addresses := sorted(dns.parse_addresses(response)):
            if kind == dns.A:  # most clients also wait for this response
                with suppress(OSError):
                    _ask(dns.create_query(name, dns.AAAA), question, lookup)
            return addresses, ""
        if (error := dns.get_error(response)) != NO_DATA:
            return [], error
    return [], NO_DATA


def _ask(query: bytes, question: Question, lookup: Lookup) -> bytes:
    """Ask the servers in turn, and accept late responses too. Raise OSError if no server responds."""
    failure: OSError = TimeoutError(TIMEOUT)
    servers = sorted(lookup.servers, key=lookup.silent.count)  # those that were silent least often come first
    response = b""
    waiting = []
    with ExitStack() as stack:
        for number, server in enumerate(islice(cycle(servers), question.tries), 1):
            try:
                waiting.append(stack.enter_context(create_socket(server, socket.SOCK_DGRAM)))
                waiting[-1].connect((server, question.port))
                waiting[-1].send(query)
                ready, _, _ = select.select(waiting, [], [], RETRY_S)
                if not ready:
                    lookup.silent.append(server)
                    continue
                if lookup.silent and not response and not select.select(waiting[:1], [], [], LATE_S)[0]:
                    lookup.has_lost_query = True
                response = ready[0].recv(4096)
            except OSError as error:
                failure = error
                continue
            if dns.is_truncated(response):
                lookup.needs_tcp = True
                return _ask_over_tcp(ready[0].getpeername()[0], question.port, query)
            if dns.get_error(response) in (NO_DATA, NXDOMAIN) or number >= len(servers):
                break
    if not response:
        raise failure
    return response


def _ask_over_tcp(server: str, port: int, query: bytes) -> bytes:
    try:
        with create_socket(server) as connection, connection.makefile("rb") as stream:
            connection.connect((server, port))
            connection.sendall(struct.pack("!H", len(query)) + query)
            return stream.read(int.from_bytes(stream.read(2), "big"))
    except OSError as error:
        raise OSError(f"truncated response, then {describe(error)} on port 53/tcp") from error
