"""Report the limits of probes that start on the user's machine."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Collection, Iterable
from urllib.parse import urlsplit

from meshkit.base.errors import UsageError
from meshkit.probes.mechanisms.path import PathTarget
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import LOCAL
from meshkit.probes.series import Series
from meshkit.probes.transport.route import read_proxy_variable

ACCURACY = (
    f"probes from {LOCAL} are less accurate without Linux: "
    "round trips include this machine's delays, and resent TCP packets don't count as loss"
)


def describe_accuracy(sources: Collection[str]) -> tuple[str, ...]:
    """Return a note if one of the sources measures without the kernel's timestamps."""
    return (ACCURACY,) if LOCAL in sources and sys.platform != "linux" else ()


def check_mechanisms(probes: Iterable[Probe]) -> None:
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
