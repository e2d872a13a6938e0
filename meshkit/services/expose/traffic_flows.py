"""Define the measured traffic of exposed Services.

A ``Flow`` is the traffic from the callers in one datacenter to a port in one datacenter. Each proxy pod reports its own
flows, and those with the same key add up. Renderers import these values, so they stay apart from ``traffic_meter``.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.services.expose.pod.proxy_names import BLOCKED, COUNTERS, READY


@dataclass(frozen=True)
class Counts:
    """What callers have sent and received. ``times_ms`` has the number of requests for each duration."""

    requests: int = 0
    errors: int = 0
    sent_bytes: int = 0
    received_bytes: int = 0
    times_ms: Counter[float] = field(default_factory=Counter, repr=False)
    resets: int = 0
    """The TCP connections that were open, and ended with a reset."""
    abandoned: int = 0
    """The requests whose callers left before a response. ``requests`` doesn't include them."""

    @property
    def numbers(self) -> dict[str, int]:
        """Return the counters by name."""
        return {name: getattr(self, name) for name in COUNTERS}

    @property
    def error_share(self) -> float | None:
        """Return the share of failed requests, or None without requests. A stream can fail in a later window."""
        return self.errors / max(self.requests, self.errors) if self.requests or self.errors else None

    @property
    def abandoned_share(self) -> float | None:
        """Return the share of abandoned requests, or None without any request."""
        started = self.requests + self.abandoned
        return self.abandoned / started if started else None

    @property
    def lost(self) -> int:
        """Return the number of failed or abandoned requests."""
        return self.errors + self.abandoned

    @property
    def lost_share(self) -> float | None:
        """Return the share of failed or abandoned requests, or None without any request."""
        started = max(self.requests, self.errors) + self.abandoned
        return self.lost / started if started else None

    def __add__(self, other: Counts) -> Counts:
        numbers = {name: value + getattr(other, name) for name, value in self.numbers.items()}
        return Counts(**numbers, times_ms=self.times_ms + other.times_ms)

    def subtract(self, earlier: Counts) -> Counts:
        """Return the increase since an earlier reading. If a counter has decreased, all have restarted at zero."""
        numbers = {name: value - getattr(earlier, name) for name, value in self.numbers.items()}
        return self if min(numbers.values()) < 0 else Counts(**numbers, times_ms=self.times_ms - earlier.times_ms)

    def get_quantile_s(self, share: float) -> float | None:
        """Return the time within which a share of the requests ended, or None without requests."""
        if not self.requests:
            return None
        left = share * self.times_ms.total()
        for time_ms, number in sorted(self.times_ms.items()):
            left -= number
            if left <= 0:
                return time_ms / 1e3
        return None


@dataclass(frozen=True)
class Flow:
    """The traffic from the callers in one datacenter to a service's port in one datacenter.

    ``window`` was counted during the measurement, and ``total`` since the start of the running proxies.
    Rates are None until a proxy has been read twice. ``is_chosen`` is whether new requests take this path.
    """

    service: str
    port: int
    source: str
    destination: str
    protocol: str = "http"
    state: str = READY
    is_chosen: bool = True
    rtt_s: float | None = None
    window: Counts = field(default_factory=Counts)
    total: Counts = field(default_factory=Counts)
    requests_per_second: float | None = None
    sent_bytes_per_second: float | None = None
    received_bytes_per_second: float | None = None
    estimated_monthly_usd: float | None = None
    is_supplement: bool = False
    """Whether this is only what unready proxies have counted."""
    total_usd: float | None = None
    periods_s: tuple[float, ...] = ()
    """The time for which each proxy has counted its part of ``total``."""

    @property
    def key(self) -> tuple[str, int, str, str]:
        """Return the values that identify the flow."""
        return self.service, self.port, self.source, self.destination

    @property
    def is_blocked(self) -> bool:
        """Return whether a user has denied the callers, which is no fault."""
        return self.state == BLOCKED

    @property
    def is_member(self) -> bool:
        """Return whether the service is one member of a headless Service."""
        return "." in self.service

    @property
    def median_s(self) -> float | None:
        """Return the median duration of the window's requests."""
        return self.window.get_quantile_s(0.5)

    @property
    def p99_s(self) -> float | None:
        """Return the 99th percentile of the duration of the window's requests."""
        return self.window.get_quantile_s(0.99)


@dataclass(frozen=True)
class TrafficReport:
    """The traffic during ``window_s`` seconds. ``missing`` has the reasons why namespaces are not fully counted."""

    window_s: float
    flows: tuple[Flow, ...]
    missing: Mapping[str, str]
    prices: str
    """The origin and the date of the prices."""
    unpriced: tuple[str, ...] = ()
    differing_pods: tuple[str, ...] = ()
    """A sentence for each pod that rejects or redirects requests that its siblings accept. These are no ``errors``."""
    sites: tuple[Flow, ...] = ()
    """The connections between single sites and their hubs. ``flows`` has that traffic too, as that of the hub."""

    @property
    def estimated_monthly_usd(self) -> float | None:
        """Return the egress cost of all flows, or None if a price or a measurement is missing."""
        costs = [flow.estimated_monthly_usd for flow in self.flows]
        return None if self.missing or None in costs else sum(filter(None, costs), 0.0)


def add_flows(flows: Sequence[Flow]) -> Flow:
    """Return the sum of flows, with the first flow's names. The sum is ready only if all flows are.

    If a user has denied only some callers, the sum is that of the others, so that refusals don't count as errors.
    """
    if any(not each.is_blocked and not each.is_supplement for each in flows):
        flows = [each for each in flows if not each.is_blocked]
    return replace(
        flows[0],
        state=next((each.state for each in flows if each.state != READY), READY),
        is_supplement=all(each.is_supplement for each in flows),
        is_chosen=any(each.is_chosen for each in flows),
        rtt_s=min((each.rtt_s for each in flows if each.rtt_s is not None), default=None),
        window=sum((each.window for each in flows), Counts()),
        total=sum((each.total for each in flows), Counts()),
        periods_s=tuple(seconds for each in flows for seconds in each.periods_s),
        requests_per_second=_add_known(each.requests_per_second for each in flows),
        sent_bytes_per_second=_add_known(each.sent_bytes_per_second for each in flows),
        received_bytes_per_second=_add_known(each.received_bytes_per_second for each in flows),
    )


def merge_flows(flows: Iterable[Flow]) -> tuple[Flow, ...]:
    """Add up the flows that have the same key, and sort the sums."""
    groups = defaultdict(list)
    for flow in flows:
        groups[flow.key].append(flow)
    return tuple(add_flows(groups[key]) for key in sorted(groups))


def complete_flows(flows: Iterable[Flow]) -> tuple[Flow, ...]:
    """Add up the flows of all namespaces. Leave out supplements whose callers were not measured."""
    return tuple(flow for flow in merge_flows(flows) if not flow.is_supplement)


def _add_known(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) if known else None
