"""Test which limit follows from which evidence."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshkit.probes.bandwidth import bandwidth_report, transfers
from meshkit.probes.bandwidth.bandwidth_report import Evidence, Latency, Measurement

SIDECAR = "the probe's sidecar in aks"


def measure(connections, mbit, *, loaded_ms=40, **evidence):
    idle = Latency((0.04,))
    loaded = Latency((loaded_ms / 1e3,))
    return Measurement("aks", "eks", connections, mbit * 1e6, 4, 10**8, False, idle, loaded, Evidence(**evidence))  # noqa: FBT003


def measure_both(one_mbit, eight_mbit, **others):
    return [measure(1, one_mbit, **others), measure(8, eight_mbit, **others)]


CASES = {
    "a full link drops packets too": (measure_both(38, 39, loaded_ms=90, retransmitted=0.02), "link link"),
    "one connection overflows the queue": (measure_both(22, 30, retransmitted=0.07), "link? link?"),
    "a policer has no queue": (measure_both(35, 39, retransmitted=0.03), "link link"),
    "a full link also fills the window": (measure_both(38, 39, loaded_ms=90, send_buffer_limited=0.6), "link link"),
    "window": (measure_both(12, 96, receive_window_limited=0.9, retransmitted=0), "window window"),
    "several windows fill the link": (
        [measure(1, 12, send_buffer_limited=0.9), measure(8, 39, loaded_ms=80, send_buffer_limited=0.9)],
        "window link",
    ),
    "loss": (measure_both(3.5, 27, retransmitted=0.01), "loss loss"),
    "loss, then a shared limit without a queue": (measure_both(3.5, 9, retransmitted=0.01), "loss link?"),
    "rare loss doesn't explain a low rate": (measure_both(5, 40, retransmitted=0.0001), "window? window?"),
    "one lost packet behind a proxy": ([measure(1, 12, retransmitted=0.00025)], "unknown"),
    "one lost packet with an open window": (
        [measure(1, 12, retransmitted=0.00025, receive_window_limited=0)],
        "loss?",
    ),
    "a proxy hides loss": (measure_both(5, 40, has_unread_proxies=True), "unknown unknown"),
    "a proxy hides its CPU": (measure_both(300, 310, loaded_ms=90, has_unread_proxies=True), "unknown unknown"),
    "sender": (measure_both(900, 900, loaded_ms=90, sender_busy=0.97, starved=0.8), "sender_cpu sender_cpu"),
    "buffers bridge the waits for a CPU": (
        measure_both(94, 95, sender_busy=0.9, starved=0, receiver_busy=0.92, receive_window_limited=0),
        "link link",
    ),
    "a slow receiver closes its window": (
        measure_both(900, 900, receiver_busy=0.95, receive_window_limited=0.9),
        "receiver_cpu receiver_cpu",
    ),
    "proxy": (measure_both(900, 900, proxies_busy={SIDECAR: 0.99}), "proxy_cpu? proxy_cpu?"),
    "a busy CPU spoils the comparison": ([measure(1, 900), measure(8, 950, sender_busy=1)], "unknown sender_cpu?"),
    "loss without a comparison": ([measure(1, 3.5, retransmitted=0.01)], "loss?"),
    "no sign and no comparison": ([measure(1, 50, retransmitted=0)], "unknown"),
    "too few bytes": ([replace(measure(1, 900, sender_busy=1), is_capped=True, measured_s=0.1)], "cap"),
    "nothing arrives": (measure_both(0, 0, retransmitted=0.5), "loss? loss?"),
}


@pytest.mark.parametrize(("tests", "expected"), CASES.values(), ids=CASES)
def test_limit_follows_from_evidence(tests, expected):
    found = [each.limit for each in bandwidth_report.add_limits(tests, is_mesh=False)]
    assert [limit.kind + "?" * limit.is_inferred for limit in found] == expected.split()
    assert all(limit.reason for limit in found)


def test_own_cap_on_bytes_in_flight_is_not_blamed_on_the_path():
    (test,) = bandwidth_report.add_limits([measure(8, 5000)], is_mesh=True)
    assert test.limit.kind == "cap"


@pytest.mark.parametrize("lines", [[], ["sh: cat: not found"], ["1.5 2.5", "Tcp: RetransSegs", "Tcp: 3"]])
def test_incomplete_counters_of_a_proxy_are_ignored(lines):
    assert transfers.parse_counters(lines) is None
