"""Test how counters become rates while pods come and go."""

from collections import Counter

import pytest

from meshkit.services.expose.traffic_flows import Counts, Flow
from meshkit.services.expose.traffic_meter import Meter, Reading, Sample


def measure(samples, steps=None):
    """Return the flow after samples that are 2 s apart. Each has the requests and the uptime by pod."""
    meter = Meter(steps)
    for number, pods in enumerate(samples):
        readings = {
            pod: Reading(2 * number, uptime_s, (Flow("web", 80, "aks", "eks", total=Counts(requests)),))
            for pod, (requests, uptime_s) in pods.items()
        }
        meter.add(Sample(2.5 * number, readings))
    return meter.get_flows()[0]


IDLE = {"idle": (7, 900)}
CASES = {
    "steady": ([{"a": (100, 90)}, {"a": (110, 90)}], 10),
    "counters reset": ([{"a": (100, 90)}, {"a": (4, 95)}], 4),
    "restarted and overtook the old count": ([{"a": (3, 90)}, {"a": (8, 0)}], 8),
    "new pod": ([{}, {"a": (6, 5)}], 6),
    "old pod becomes ready again": ([{}, {"a": (5000, 90)}, {"a": (5003, 90)}], 3),
    "pod ends": ([{"a": (100, 90)}, {"a": (110, 90)}, {}], 10),
    "pod misses a sample": ([{"a": (100, 90)}, {}, {"a": (120, 95)}], 20),
}


@pytest.mark.parametrize(("samples", "requests"), CASES.values(), ids=CASES)
def test_requests_are_counted_once(samples, requests):
    flow = measure([each | IDLE for each in samples])
    assert (flow.window.requests, flow.requests_per_second) == (requests, requests / 2 / (len(samples) - 1))


@pytest.mark.parametrize(
    ("uptime_s", "relay_uptime_s", "expected"),
    [(92, 1, {"http": 5, "tcp": 105}), (1, 92, {"http": 105, "tcp": 5})],
    ids=["relay", "Envoy"],
)
def test_restart_affects_only_the_counters_of_its_program(uptime_s, relay_uptime_s, expected):
    def create_flows(requests):
        return tuple(Flow(name, 80, "aks", "eks", protocol=name, total=Counts(requests)) for name in expected)

    meter = Meter()
    meter.add(Sample(0, {"a": Reading(0, 90, create_flows(100), relay_uptime_s=90)}))
    meter.add(Sample(2, {"a": Reading(2, uptime_s, create_flows(105), relay_uptime_s=relay_uptime_s)}))
    assert {flow.protocol: flow.window.requests for flow in meter.get_flows()} == expected


def test_one_sample_has_no_rate():
    assert measure([IDLE]).requests_per_second is None


def test_window_slides():
    assert measure([{"a": (requests, 90)} for requests in (0, 100, 104)], steps=1).requests_per_second == 2


def test_latency_omits_earlier_requests():
    before = Counts(1000, times_ms=Counter({900: 1000}))
    window = (before + Counts(100, times_ms=Counter({70: 98, 300: 2}))).subtract(before)
    assert [window.get_quantile_s(share) for share in (0.5, 0.99)] == [0.07, 0.3]
