"""Test that the guide states how often the gate is wrong.

The quick test repeats the first seeds of each figure, so it notices a changed gate. ``scripts/test --area units`` and
``MESHKIT_UPDATE_GOLDEN=1`` repeat all seeds.
"""

import os
import re
from functools import partial
from pathlib import Path

import pytest
from hypothesis import settings

from services.rollouts.gate_simulation import Behavior, run_switch, run_waves

GUIDE = Path(__file__).parents[3] / "docs/guides/gated-rollouts.md"
TABLES = Path(__file__).parents[2] / "golden/gate-figures.txt"
SEEDS = 200
QUICK_SEEDS = 3
ROLLOUTS = {
    "Waves": run_waves,
    "Blue/green, 3,000": partial(run_switch, old_requests=3000),
    "Blue/green, 50": partial(run_switch, old_requests=50),
    "Blue/green, 3": partial(run_switch, old_requests=3),
    "One request a second": partial(run_switch, old_requests=30, rates=(1, 1)),
    "No more than 3": partial(run_switch, old_requests=3, rates=(0, 100)),
}
BAD = {
    "Errors rise from 0% to 1.2%": (Behavior(0), Behavior(0.012)),
    "Errors rise from 0% to 2%": (Behavior(0), Behavior(0.02)),
    "Errors rise from 0% to 5%": (Behavior(0), Behavior(0.05)),
    "Errors rise from 5% to 8%": (Behavior(0.05), Behavior(0.08)),
    "Errors rise from 30% to 50%": (Behavior(0.3), Behavior(0.5)),
    "Requests take twice as long": (Behavior(0), Behavior(0, slowdown=2)),
}
GOOD = {f"Both releases fail {share:.1%}": (Behavior(share), Behavior(share)) for share in (0, 0.005, 0.02, 0.05)}


def create_table(title, releases, *, is_good):
    lines = [f"| {title} | {' | '.join(ROLLOUTS)} |", "|---" * (len(ROLLOUTS) + 1) + "|"]
    for name, pair in releases.items():
        mistakes = [sum(run(*pair, seed).has_passed != is_good for seed in range(SEEDS)) for run in ROLLOUTS.values()]
        lines.append(f"| {name} | {' | '.join(f'{each / SEEDS:.1%}' for each in mistakes)} |")
    return "\n".join(lines) + "\n"


@pytest.mark.thorough
def test_guide_has_simulated_figures(golden):
    lines = [
        f"{name}; {rollout}: {[tuple(run(*pair, seed)) for seed in range(QUICK_SEEDS)]}\n"
        for name, pair in (BAD | GOOD).items()
        for rollout, run in ROLLOUTS.items()
    ]
    golden("gate-outcomes.txt", "".join(lines))
    if os.environ.get("MESHKIT_UPDATE_GOLDEN") or settings.get_current_profile_name() == "thorough":
        bad = create_table("A bad release passes", BAD, is_good=False)
        good = create_table("A good release is stopped", GOOD, is_good=True)
        golden(TABLES.name, f"{bad}\n{good}")
    assert TABLES.read_text() in GUIDE.read_text(), f"copy {TABLES} into {GUIDE}"


def test_good_releases_are_rarely_stopped():
    figures = re.findall(r"\| ([\d.]+)%", TABLES.read_text().partition("A good release is stopped")[2])
    assert len(figures) == len(GOOD) * len(ROLLOUTS)
    assert max(map(float, figures)) < 5
