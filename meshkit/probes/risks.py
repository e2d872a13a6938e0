"""Warn of probes whose targets can count each connection against the source's address."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.base.protocols import protocol_catalog
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.transport.servers import GREETINGS

SLOWED = "Agents connect at most every 2 s"


def describe_expected(wanted: Iterable[ProbeSpec]) -> Iterator[str]:
    """Yield a warning for each repeated probe whose mechanism or port suggests such a server."""
    for spec in wanted:
        protocol = (
            spec.kind
            if spec.kind in protocol_catalog.RISKS
            else protocol_catalog.GREETING_PORTS.get(spec.target.get("port", 0))
        )
        if protocol and spec.kind not in ("udp", "path"):
            yield _warn(spec.name, protocol)


def describe_found(summaries: Iterable[Summary], *, may_repeat: bool = True) -> list[str]:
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
