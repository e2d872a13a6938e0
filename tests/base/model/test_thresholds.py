"""Test the thresholds of loss and latency, and that the alerts and the reference have the same values."""

from pathlib import Path

import pytest
import yaml

from meshkit.base.model import thresholds

ROOT = Path(__file__).parents[3]
CHART = ROOT / "charts/mesh-probe"


@pytest.mark.parametrize(("lost", "sent", "expected"), [(0, 0, False), (1, 2, False), (2, 200, False), (2, 199, True)])
def test_loss_needs_a_share_and_a_number(lost, sent, expected):
    assert thresholds.is_lossy(lost, sent) == expected


@pytest.mark.parametrize(("usual_s", "limit_s"), [(0.001, 0.021), (0.1, 0.15)])
def test_slow_latency_needs_a_share_and_a_margin(usual_s, limit_s):
    assert thresholds.get_slow_limit_s(usual_s, margin_s=0.02) == pytest.approx(limit_s)


def test_alert_on_loss_has_the_same_thresholds():
    values = yaml.safe_load((CHART / "values.yaml").read_text(encoding="utf-8"))
    assert values["monitoring"]["thresholds"]["loss"] == thresholds.MAX_LOSS
    rules = (CHART / "files/rules.yaml").read_text(encoding="utf-8")
    expression = rules.partition("alert: MeshProbeLoss\n")[2].partition("for:")[0]
    assert "> @loss@\n" in expression
    assert f"> {thresholds.MIN_LOST - 0.5}\n" in expression  # increase() extrapolates, so its counts aren't whole


@pytest.mark.parametrize(
    "text",
    [
        f"loses more than {thresholds.MAX_LOSS:.0%}",
        f"at least {thresholds.MIN_LOST} of them",
        f"{thresholds.OUTAGE_LOST} losses, with at most {thresholds.OUTAGE_GAP} good",
        f"more than {thresholds.HEAVY_LOSS:.0%} of its connections",
        f"usual latency by {thresholds.SLOW_SHARE:.0%}",
        f"{thresholds.END_SPACINGS} times the mean",
        f"quiet at {thresholds.HEALTHY_LOSS:.1%}",
        f"measured | {1000 * thresholds.KERNEL_MARGIN_S:g} ms, and {thresholds.SLOW_DEVIATIONS} mean",
        f"timed | {1000 * thresholds.PROCESS_MARGIN_S:g} ms",
        f"response | {1000 * thresholds.SLOW_RESPONSE_S:g} ms",
        f"handshake | {1000 * thresholds.SLOW_STEP_S:g} ms",
        f"A round trip | {1000 * thresholds.SLOW_ROUND_TRIP_S:g} ms",
    ],
)
def test_reference_has_the_same_thresholds(text):
    assert text in (ROOT / "docs/reference/thresholds.md").read_text(encoding="utf-8")
