"""Compare the requests of a new release with those of the old one.

The old release raises a limit only as far as its requests verify, so a small baseline makes a gate stricter.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple

from meshkit.base.model.exposure import ExposedPort
from meshkit.deploy.strategy import Gate
from meshkit.services.expose.flows import Counts
from meshkit.services.rollouts import confidence

State = Literal["passed", "open", "failed"]

SLOW_SHARE = 0.1
"""The latency gate compares the 90th percentiles."""

FEW_OLD_ERRORS = (
    "raise rollout.gate.maxErrorIncrease in app.yaml, because too few old requests verify their error share"
)
FEW_OLD_DURATIONS = "set rollout.gate.maxLatency in app.yaml, because too few old requests verify their latency"
MORE_REQUESTS = (
    "send more requests, or change minRequests or timeout under rollout.gate in app.yaml. "
    "For a Service without traffic, set rollout.steps to []"
)


class Verdict(NamedTuple):
    """The state of a gate, and its figures. An open gate needs more requests. ``hint`` is for a gate that ends so."""

    state: State
    text: str
    hint: str = ""


class _Limit(NamedTuple):
    seconds: float
    hint: str


def get_unit(ports: Iterable[ExposedPort]) -> str:
    """Return what the proxies count on these ports. They see no requests on a TCP port."""
    units = {"connections" if each.protocol == "tcp" else "requests" for each in ports}
    return " and ".join(sorted(units, reverse=True))


def evaluate(gate: Gate, new: Counts, old: Counts, seconds: float, unit: str = "requests") -> Verdict:
    """Return the state after some seconds. Without old requests, allow the same errors as if none had failed."""
    errors = _evaluate_errors(gate, new, old, unit)
    if errors.state != "passed":
        return errors
    if new.requests < gate.min_requests:
        return Verdict(
            "open", f"only {new.requests} of the {gate.min_requests} necessary {unit} arrived", MORE_REQUESTS
        )
    latency = _evaluate_latency(gate, new, old, unit)
    state = latency.state if seconds >= gate.duration_s else "open"  # new pods may be slow at first
    return Verdict(state, f"{errors.text}, {latency.text}", latency.hint)


def evaluate_port(gate: Gate, new: Counts, old: Counts, port: ExposedPort) -> Verdict | None:
    """Return a failure if one port clearly has too many errors, which the traffic of other ports could hide."""
    limit = (old.error_share or 0.0) + gate.max_error_increase
    if not confidence.is_certain_excess(new.errors, _get_total(new), limit):
        return None
    text = f"on port {port.port}, {_describe_errors(new, old, get_unit([port]))}, but the limit is {limit:.1%}"
    return Verdict("failed", text, _create_hint("maxErrorIncrease"))


def _evaluate_errors(gate: Gate, new: Counts, old: Counts, unit: str) -> Verdict:
    total = _get_total(new)
    text = _describe_errors(new, old, unit)
    ceiling = gate.get_error_ceiling()
    limit = min(ceiling, confidence.get_lowest_share(old.errors, _get_total(old)) + gate.max_error_increase)
    if new.errors <= limit * total:
        return Verdict("passed", text)
    # More old requests can still raise the limit this far, so a smaller excess doesn't end the gate early.
    likely_limit = min(ceiling, (old.error_share or 0.0) + gate.max_error_increase)
    state: State = "failed" if confidence.is_certain_excess(new.errors, total, likely_limit) else "open"
    if new.errors <= likely_limit * total:
        hint = FEW_OLD_ERRORS
    else:
        hint = _create_hint("maxErrorShare" if limit == ceiling else "maxErrorIncrease")
    return Verdict(state, f"{text}, but the limit is {limit:.1%}", hint)


def _evaluate_latency(gate: Gate, new: Counts, old: Counts, unit: str) -> Verdict:
    limit = _get_latency_limit(gate, old)
    if limit is None or unit == "connections":
        return Verdict("passed", "latency not compared")
    new_s = new.get_quantile_s(1 - SLOW_SHARE)
    timed = new.times_ms.total()
    if new_s is None or 2 * timed < gate.min_requests:  # Envoy publishes durations every 5 s
        return Verdict("open", f"but only {timed} have a duration", MORE_REQUESTS)
    text = f"p90 {new_s * 1e3:.0f} ms (old release: {_describe_latency(gate, old)})"
    if new_s <= limit.seconds:
        return Verdict("passed", text)
    slow = sum(number for time_ms, number in new.times_ms.items() if time_ms > limit.seconds * 1e3)
    state: State = "failed" if confidence.is_certain_excess(slow, timed, SLOW_SHARE) else "open"
    return Verdict(state, f"{text}, but the limit is {limit.seconds * 1e3:.0f} ms", limit.hint)


def _get_latency_limit(gate: Gate, old: Counts) -> _Limit | None:
    """Return the limit of the 90th percentile, if any. ``maxLatency`` replaces a small baseline."""
    ceiling = None if gate.max_latency_s is None else _Limit(gate.max_latency_s, _create_hint("maxLatency"))
    is_small = old.times_ms.total() < gate.min_requests
    if not old.times_ms.total() or (ceiling and is_small):
        return ceiling
    lowest_s = confidence.get_lowest_quantile(old.times_ms, 1 - SLOW_SHARE) / 1e3
    hint = FEW_OLD_DURATIONS if is_small else _create_hint("maxLatencyFactor")
    relative = _Limit(lowest_s * gate.max_latency_factor + gate.latency_margin_s, hint)
    return min(relative, ceiling) if ceiling else relative


def _describe_latency(gate: Gate, old: Counts) -> str:
    old_s = old.get_quantile_s(1 - SLOW_SHARE)
    if old_s is None:
        return "no durations"
    timed = old.times_ms.total()
    return f"{old_s * 1e3:.0f} ms" + (f" of only {timed}" if timed < gate.min_requests else "")


def _describe_errors(new: Counts, old: Counts, unit: str) -> str:
    before = f"{old.error_share:.1%} of {_get_total(old)}" if old.error_share is not None else f"no {unit}"
    return f"{new.errors} of {_get_total(new)} {unit} failed ({new.error_share or 0:.1%}; old release: {before})"


def _get_total(counts: Counts) -> int:
    """Return the number of requests. A stream can fail in a later window than the one that counted it."""
    return max(counts.requests, counts.errors)


def _create_hint(key: str) -> str:
    return f"correct the release, or raise rollout.gate.{key} in app.yaml"
