"""Tell the user where probes can do harm, or measure less than it seems.

Some servers count each connection against the source's address, and then block it. Before a run, only the mechanism
or the port suggests such a server. During the run, its greeting shows it.

Probes that start on the user's machine have further limits. The machine may lack the kernel's timestamps or a
mechanism, and probes ignore the proxy that curl would use.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Collection, Iterable, Iterator
from urllib.parse import urlsplit

from meshkit.base.errors import UsageError
from meshkit.base.protocols import protocol_catalog
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms.path import PathTarget
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import LOCAL, ProbeSpec
from meshkit.probes.sample import Series
from meshkit.probes.transport.probe_resources import GREETINGS
from meshkit.probes.transport.probe_route import read_proxy_variable

SLOWED = "Agents connect at most every 2 s"


def describe_expected_risks(wanted: Iterable[ProbeSpec]) -> Iterator[str]:
    """Yield a warning for each repeated probe whose mechanism or port suggests such a server."""
    for spec in wanted:
        protocol = (
            spec.kind
            if spec.kind in protocol_catalog.RISKS
            else protocol_catalog.GREETING_PORTS.get(spec.target.get("port", 0))
        )
        if protocol and spec.kind not in ("udp", "path"):
            yield _warn(spec.name, protocol)


def describe_found_risks(summaries: Iterable[Summary], *, may_repeat: bool = True) -> list[str]:
    """Return a note for each target that has sent the greeting of such a server."""
    found = set()
    for summary in summaries:
        for protocol in protocol_catalog.RISKS:
            if summary.answers and summary.answers[0] == GREETINGS[protocol]:
                found.add((summary.series.target.rstrip("/"), protocol))
    describe = _warn if may_repeat else _explain_stop
    return [describe(name, protocol) for name, protocol in sorted(found)]


def _warn(name: str, protocol: str) -> str:
    text = f"{name}: repeated probes are a risk: {protocol_catalog.RISKS[protocol]}"
    return f"{text}. {SLOWED}" if protocol == "ssh" else text


def _explain_stop(name: str, protocol: str) -> str:
    return (
        f"{name}: stopped after the first answer: {protocol_catalog.RISKS[protocol]}. To repeat the probe, add --count"
    )


ACCURACY = (
    f"probes from {LOCAL} are less accurate without Linux: "
    "round trips include this machine's delays, and resent TCP packets don't count as loss"
)


def describe_accuracy(sources: Collection[str]) -> tuple[str, ...]:
    """Return a note if one of the sources measures without the kernel's timestamps."""
    return (ACCURACY,) if LOCAL in sources and sys.platform != "linux" else ()


def check_local_mechanisms(probes: Iterable[Probe]) -> None:
    """Raise UsageError if this machine can't send one of the probes."""
    for probe in probes:
        if isinstance(probe.target, PathTarget) and sys.platform != "linux":
            program = "traceroute6" if ":" in probe.target.host else "traceroute"
            raise UsageError(
                f"can't run path probes from {LOCAL}: they need the raw sockets of Linux",
                hint=f"use a cluster as the source, or list the routers: {program} {shlex.quote(probe.target.host)}",
            )


def describe_unused_proxy(probes: Iterable[Probe], failed: Collection[Series]) -> tuple[str, ...]:
    """Return a note if a failed HTTP probe has ignored the proxy that curl would use on this machine."""
    for probe in probes:
        url = urlsplit(getattr(probe.target, "url", ""))
        has_proxy = getattr(getattr(probe.target, "route", None), "proxy", "")
        if probe.series in failed and url.hostname and not has_proxy and read_proxy_variable(url.hostname, url.scheme):
            return ("the probes didn't use the proxy in your environment; add --target route.proxy=environment",)
    return ()
