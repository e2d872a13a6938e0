"""Test how meshkit evaluates an agent's last results."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.base.errors import UnreachableError
from meshkit.diagnosis.health.path_results import AgentResults, Path, evaluate_paths
from meshkit.probes.pod.recent_results import COLUMNS

HEALTHY = {"at": 990.0, "sent": 60, "failed": 0, "failing": 0, "since": 0.0, "reason": "", "median_s": 0.07}


def evaluate(usual_s: float | None = None, **layers: dict[str, Any]) -> Path:
    """Return the state of a path. ``layers`` contains changed results for some of its layers."""
    rows = []
    for layer, changes in layers.items():
        values = {"to": "eks", "service": "mesh-probe-eks", "probe": layer, **HEALTHY, **changes}
        rows.append([values[name] for name in COLUMNS])
    found = AgentResults.parse("aks", {"now": 1000.0, "unhealthy": "", "columns": COLUMNS, "rows": rows}, 1000.0)
    return evaluate_paths("aks", found, {"eks": usual_s}).paths["eks"]


def test_path_works() -> None:
    path = evaluate(network={}, mesh={"median_s": 0.072})
    assert (path.state, path.layer, path.median_s, path.loss) == ("ok", "mesh", 0.072, 0.0)


@pytest.mark.parametrize(
    ("network", "gateway", "state", "layer"),
    [
        pytest.param(1, 0, "ok", "gateway", id="one failure"),
        pytest.param(2, 0, "down", "network", id="two failures in a row"),
        pytest.param(1, 1, "down", "network", id="a failure on two layers"),
        pytest.param(0, 5, "down", "gateway", id="a broken gateway"),
    ],
)
def test_path_is_down_after_two_failures(network: int, gateway: int, state: str, layer: str) -> None:
    failures = [
        {"failing": n, "since": 980.0 if n else 0.0, "reason": "refused" if n else ""} for n in (network, gateway)
    ]
    path = evaluate(network=failures[0], gateway=failures[1])
    assert (path.state, path.layer) == (state, layer)
    assert path.since == (980.0 if state == "down" else 0.0)


def test_path_loses_packets() -> None:
    path = evaluate(network={"failed": 3}, mesh={})
    assert (path.state, path.layer, path.loss) == ("lossy", "network", 0.05)


@pytest.mark.parametrize(("usual_s", "state"), [(0.07, "ok"), (0.04, "slow"), (None, "ok")])
def test_path_is_slow_compared_with_its_history(usual_s: float | None, state: str) -> None:
    assert evaluate(usual_s, mesh={}).state == state


@pytest.mark.parametrize("document", [None, [], {}, {"now": 0, "unhealthy": "", "columns": ["x"], "rows": [[]]}])
def test_invalid_results_are_reported(document: Any) -> None:
    with pytest.raises(UnreachableError):
        AgentResults.parse("aks", document, 0.0)
