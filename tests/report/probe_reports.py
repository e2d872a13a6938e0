"""Create probe reports for tests, which are the same in every run."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from meshkit.probes import probe_report
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.probe_report import ProbeReport, TargetStatus
from meshkit.probes.sample import Sample, Series

BEGAN = 1_790_000_000.0
WINDOW_S = 60.0
NAMES = ("aks", "eks", "gke", "doks", "oke", "lke", "ovh", "scw", "iks", "ack", "tke", "rke")
DAY_S = 86_400.0
LIFE = (BEGAN - DAY_S, BEGAN + 2 * DAY_S)
"""The validity period of a mesh certificate. At ``BEGAN``, a third of the period has passed."""

Faults = Mapping[tuple[str, str, str], tuple[str, str, range]]
"""Probes that fail.

The key contains the source, destination and layer. The value contains the reason, the error message and the windows in
which all probes fail.
"""


def create_report(  # noqa: PLR0913 - tests vary each of these
    names: Sequence[str] = NAMES[:2],
    *,
    windows: int = 30,
    each: int = 20,
    faults: Faults | None = None,
    late: Sequence[str] = (),
    missing: Mapping[str, str] | None = None,
    conditions: str = "reachable, p99 < 250ms",
) -> ProbeReport:
    """Return a report with all layers for each pair of datacenters, in both directions.

    The agents in ``late`` start their probes late. The agents in ``missing`` have no results because of an error.
    """
    asked = [name for name in names if name not in (missing or {})]
    pairs = [(a, b) for a in asked for b in names if a != b]
    made = tuple(
        window
        for source, destination in pairs
        for layer in LAYERS
        for window in _windows((source, destination, layer), windows, each, faults or {}, late=source in late)
    )
    whole = merge_summaries(made)
    sick = probe_report.find_unhealthy_agents(whole.values())
    judged = expect.parse(conditions)
    return ProbeReport(
        "mesh",
        BEGAN,
        BEGAN + windows * WINDOW_S,
        made,
        tuple(verdict for summary in whole.values() for verdict in expect.evaluate(summary, judged)),
        probe_report.evaluate_targets(whole.values(), sick),
        sick,
        missing or {},
        {pair: distance_s(*pair) * 0.6 for pair in pairs if "local" not in pair},
    )


def distance_s(source: str, destination: str) -> float:
    """Return a round-trip time between 8 ms and 250 ms that depends on the names."""
    a, b = (sum(map(ord, name)) * 37 % 101 for name in (source, destination))
    return 0.008 + 0.0024 * abs(a - b)


def report_with_refusal() -> ProbeReport:
    """Return a report with a service that refuses connections, as expected."""
    window = Summary(Series("aks", "eks", "shop", "intention frontend"), BEGAN, WINDOW_S)
    for _ in range(3):
        window.add(Sample("denied", "closed without a word"))
    whole = create_report(windows=1)
    verdicts = expect.evaluate(window, expect.parse("refused"))
    return replace(whole, windows=(*whole.windows, window), verdicts=(*whole.verdicts, *verdicts))


def report_with_troubles() -> ProbeReport:
    """Return a report of twelve datacenters with all kinds of problems."""
    return create_report(
        NAMES,
        windows=24,
        each=8,
        faults=TROUBLES,
        late=("scw",),
        missing={"rke": "its API server does not answer: i/o timeout"},
    )


TROUBLES: Faults = {
    ("aks", "eks", MESH): ("denied", "RBAC: access denied", range(24)),
    ("gke", "doks", GATEWAY): ("tls_wrong_identity", "spiffe://other/ns/default/dc/doks/svc/mesh-probe", range(24)),
    ("gke", "doks", RPC): ("timeout_processing", "", range(24)),
    ("gke", "doks", MESH): ("closed", "", range(24)),
    ("oke", "lke", NETWORK): ("timeout_connect", "", range(9, 13)),
    ("oke", "lke", GATEWAY): ("timeout_connect", "", range(9, 13)),
    ("oke", "lke", RPC): ("timeout_connect", "", range(9, 13)),
    ("oke", "lke", MESH): ("timeout_setup", "", range(9, 13)),
    **{
        (name, "iks", layer): ("refused", "Connection refused", range(24))
        for name in NAMES
        for layer in LAYERS
        if name != "iks"
    },
}


def _windows(key: tuple[str, str, str], windows: int, each: int, faults: Faults, *, late: bool) -> Iterator[Summary]:
    source, destination, layer = key
    dice = random.Random(f"{source} {destination} {layer}")
    service = f"mesh-probe-{destination}" if layer == MESH else {RPC: "consul"}.get(layer, "gateway")
    for number in range(windows):
        window = Summary(Series(source, destination, service, layer), BEGAN + number * WINDOW_S, WINDOW_S)
        reason, words, when = faults.get(key, ("", "", range(0)))
        for _ in range(each):
            late_s = dice.choice((0.001, 0.09)) if late else 0.0002
            if number in when:
                window.add(Sample(reason, words, late_s=late_s))
            else:
                window.add(_sample(key, late_s, dice, wave=math.sin(number / 4)))
        yield window


def _sample(key: tuple[str, str, str], late_s: float, dice: random.Random, *, wave: float) -> Sample:
    source, destination, layer = key
    rtt = distance_s(source, destination) * (1 + 0.01 * wave) + dice.lognormvariate(-8.2, 0.9)
    if layer == RPC:
        phases = {"connect": 0.0004, "tls": 0.002, "processing": rtt * 2 + 0.003}
        return Sample("ok", phases=phases, late_s=late_s)
    if layer == MESH:
        rtt += 0.0015 + dice.expovariate(2500)
    phases = {"connect": rtt, "tls": 2 * rtt} if layer == GATEWAY else {"connect": rtt}
    if layer == MESH:
        phases = {"connect": 0.0002, "setup": 3 * rtt + 0.004}
    resent = dice.random() < 0.0005
    return Sample("ok", "", phases, rtt, "kernel", 0.000028, late_s, int(resent), LIFE if layer == GATEWAY else None)


def report_with_text(text: str) -> ProbeReport:
    """Return a report of one series in which all names and messages are ``text``."""
    window = Summary(Series(text, text, text, text), BEGAN, WINDOW_S)
    window.add(Sample("ok", "", {"connect": 0.01}, 0.01, "kernel", 2e-5, answers=(text,)))
    window.add(Sample("refused", text))
    verdict = expect.Verdict(window, text, is_met=False, observed=text)
    status = TargetStatus(text, text, text, "path down", (text,))
    return ProbeReport(
        text, BEGAN, BEGAN + WINDOW_S, (window,), (verdict,), (status,), {text: text}, {text: text}, {}, (text,)
    )
