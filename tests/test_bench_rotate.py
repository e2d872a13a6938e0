"""Test how the benchmark of rotations chooses its rate."""

from __future__ import annotations

import runpy
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from bench.processors import Usage

from meshkit.base.errors import MeshkitError

SCRIPT = runpy.run_path(str(Path(__file__).parents[1] / "scripts" / "bench-rotate"))


def choose(get_busy: Callable[[int], float]) -> Any:
    """Return the control period on a machine with this CPU use for each rate."""
    rates, load = [0], SimpleNamespace(rate=SCRIPT["FIRST_RATE"])
    load.start = lambda: rates.append(load.rate)
    load.observe = lambda _: SCRIPT["Period"](None, 1, [True], Usage(min(1, get_busy(rates[-1]))), Counter())
    return SCRIPT["choose_rate"](load)


@pytest.mark.parametrize("exponent", [1, 1.15])
def test_rate_leaves_a_third_idle(exponent: float) -> None:
    assert 0.5 < choose(lambda rate: 0.1 + rate**exponent / 200)["busy"] <= 2 / 3


def test_busy_machine_is_refused() -> None:
    with pytest.raises(MeshkitError, match="70% busy without requests"):
        choose(lambda _: 0.7)
