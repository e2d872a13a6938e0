"""Test the JSON form of probes."""

from __future__ import annotations

import json

import pytest

from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe, parse_probe
from meshkit.probes.sample import Series

PROBE = Probe("p", Series("aks", "eks", "web", "network"), TcpTarget("10.0.0.1", 443), 5.0, 2.0, ("p99<120ms",))


def test_probe_can_be_read_from_its_json() -> None:
    assert parse_probe(json.loads(json.dumps(PROBE.as_json()))) == PROBE


def test_series_is_readable() -> None:
    assert str(PROBE.series) == "aks to eks/web: network"


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"mechanism": "smoke"}, id="an unknown mechanism"),
        pytest.param({"target": {"host": "h", "port": 1, "colour": "red"}}, id="an unknown key"),
        pytest.param({"target": {"host": "h"}}, id="a key that is missing"),
        pytest.param({"interval_s": "often"}, id="an interval that is not a number"),
        pytest.param({"interval_s": None}, id="no interval"),
        pytest.param({"series": {"source": "aks"}}, id="a series without a destination"),
        pytest.param({"target": None}, id="no target"),
    ],
)
def test_parse_probe_rejects_invalid_probe(change: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=r"."):
        parse_probe(PROBE.as_json() | change)
