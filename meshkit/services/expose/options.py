"""Check the options for an exposure's address ranges, outages, overflow and failing pods."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.config.units import format_duration, parse_duration_option
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import DEFAULT, NONE, ExposeRequest, Exposure
from meshkit.services.expose import members

MAX_RANGES = 50

# The default of the proxies, and the silence after which their keepalives end a connection.
MIN_OUTAGE_S = 1.5
MAX_OUTAGE_S = 60.0


def apply(exposure: Exposure, request: ExposeRequest) -> Exposure:
    """Return an exposure with the options that a request sets, except for its ranges. Raise UsageError."""
    if request.outage is not None:
        exposure = replace(exposure, outage_s=parse_outage(request.outage))
    if request.overflow is not None:
        exposure = replace(exposure, overflow=parse_statuses(request.overflow))
    if request.avoid_failing_pods is not None:
        exposure = replace(exposure, keeps_failing_pods=not request.avoid_failing_pods)
    if exposure.overflow and all(port.protocol == "tcp" for port in exposure.ports):
        raise UsageError(
            "requests can't overflow on a TCP port, because the proxies don't see its statuses",
            hint=f"add --protocol http, or --overflow-on {NONE}",
        )
    return exposure


def choose_ranges(exposure: Exposure, request: ExposeRequest) -> tuple[str, ...]:
    """Return the address ranges of a request, or else those of the exposure. Raise UsageError."""
    return exposure.allowed_ranges if request.allowed_ranges is None else parse_ranges(request.allowed_ranges)


def parse_ranges(texts: Sequence[str]) -> tuple[str, ...]:
    """Return CIDRs in their canonical form, or raise UsageError. The single word ``none`` stands for no range."""
    if list(texts) == [NONE]:
        return ()
    found = tuple(dict.fromkeys(map(_parse_range, texts)))
    if len(found) > MAX_RANGES:
        raise UsageError(f"--allow-range: an exposure can have at most {MAX_RANGES} ranges", "use fewer, wider ranges")
    return found


def parse_outage(given: str | float) -> float:
    """Return the value of ``--survive-outage`` in seconds, or 0 for the default. Raise UsageError."""
    if given == DEFAULT:
        return 0
    try:
        seconds = parse_duration_option("--survive-outage", given, MIN_OUTAGE_S, MAX_OUTAGE_S)
    except UsageError as error:
        error.hint = "use a duration from 1.5s to 1m, such as 15s"
        raise
    return 0 if seconds == MIN_OUTAGE_S else float(seconds)


def parse_statuses(given: Sequence[int | str]) -> tuple[int, ...]:
    """Return sorted HTTP statuses, or raise UsageError. The single word ``none`` stands for no status."""
    if list(given) == [NONE]:
        return ()
    for status in given:
        if not re.fullmatch("[45][0-9][0-9]", str(status)):
            raise UsageError(
                f"--overflow-on: invalid status {str(status)!r}",
                hint=f"pass {NONE} alone, or repeat the option with statuses from 400 to 599: --overflow-on 503",
            )
    return tuple(sorted({int(status) for status in given}))


def describe(exposure: Exposure) -> Iterator[str]:
    """Yield a phrase for each option that is set."""
    if exposure.headless:
        yield f"members: {members.describe(exposure.hostnames) or 'none'}"
    if exposure.allowed_ranges:
        is_open = any(each.endswith("/0") for each in exposure.allowed_ranges)
        yield f"also from {', '.join(exposure.allowed_ranges)}{', which admits every address' if is_open else ''}"
    if exposure.outage_s:
        yield f"connections survive outages of {format_duration(exposure.outage_s)}"
    if exposure.overflow:
        yield f"overflow on {', '.join(map(str, exposure.overflow))}"
    if exposure.affinity:
        yield "session affinity within each cluster"
    if exposure.keeps_failing_pods:
        yield "failing pods are not avoided"


def find_ineffective(exposure: Exposure) -> Iterator[str]:
    """Yield a note for each option that has no effect yet."""
    if exposure.headless and not exposure.members:
        yield f"{exposure.hostname} has no members yet; run this command again when its StatefulSet has replicas"
    is_moved = any(each.namespace != exposure.namespace for each in exposure.callers)
    if exposure.headless and (is_moved or exposure.hostname != exposure.service):
        own = f"MEMBER.{exposure.service}.{exposure.namespace}"
        yield f"names of the form {own}, which members may advertise, don't resolve with another name or namespace"
    if len(exposure.sources) > 1:
        return
    reason = f"has no effect while only {exposure.datacenters[0]} serves {exposure.hostname}"
    if exposure.overflow:
        yield f"--overflow-on {reason}"
    if exposure.outage_s:
        yield f"--survive-outage {reason}: its connections survive a minute of silence"


def _parse_range(text: str) -> str:
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        network = None
    if network is None or "%" in text:
        hint = f"pass {NONE} alone, or repeat the option with one CIDR each: --allow-range 10.0.0.0/24"
        raise UsageError(f"--allow-range: invalid CIDR {text!r}", hint)
    if "/" not in text or ipaddress.ip_interface(text).ip != network.network_address:
        raise UsageError(f"--allow-range: {text} is an address, not a range", f"use --allow-range {network}")
    return str(network)
