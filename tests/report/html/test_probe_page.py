"""Test the HTML page of a probe report."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.evaluation.connection_layers import LAYERS, MESH, NETWORK
from meshkit.probes.evaluation.probe_summary import Sketch, Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS
from meshkit.probes.sample import Sample, Series
from meshkit.report.html.latency_charts import (
    MAX_POINTS,
    STEPS,
    Scale,
    draw_distribution,
    draw_timeline,
    format_milliseconds,
)
from meshkit.report.html.markup import escape_text
from meshkit.report.html.probe_page import as_html
from report.html.structure import Structure
from report.probe_reports import BEGAN, create_report, report_with_refusal, report_with_text, report_with_troubles


@pytest.fixture(scope="module")
def page() -> str:
    """Return the page of twelve datacenters with all kinds of problems."""
    return as_html(report_with_troubles())


def get_section(page: str, name: str) -> str:
    return page[page.index(f'<section id="{name}">') :].partition("</section>")[0]


def create_window(number: int = 0, *, samples: int = 1, failed: int = 0) -> Summary:
    window = Summary(Series("aks", "eks", "gateway", NETWORK), BEGAN + 60 * number, 60.0)
    for _ in range(samples):
        window.add(Sample("ok", "", {"connect": 0.01}, 0.01, "kernel", 2e-5))
    for _ in range(failed):
        window.add(Sample("refused", "no"))
    return window


@given(st.text(min_size=1).filter(lambda text: text.strip() and text not in LAYERS))  # a layer gets its own table
def test_foreign_text_never_becomes_markup(foreign: str) -> None:
    assert Structure(as_html(report_with_text(foreign))).tags == Structure(as_html(report_with_text("x"))).tags


def test_matrix_has_cell_for_every_pair_and_layer(page: str) -> None:
    cells = re.findall(r'<td class="(?:h[0-6]|h[0-6] lossy|down)"><a href="#(pair-\d+)" title="([^"]+)"', page)
    assert len(cells) == 4 * 11 * 11
    assert {anchor for anchor, _ in cells} == set(re.findall(r'class="inside" id="(pair-\d+)"', page))
    assert "aks to eks, mesh: broken: denied, 192 of 192" in dict(map(reversed, cells))
    assert "no results: its API server does not answer: i/o timeout" in get_section(page, "latency")


def test_failures_are_explained(page: str) -> None:
    failures = get_section(page, "failures")
    for reason in ("denied", "tls_wrong_identity", "refused"):
        assert escape_text(REASONS[reason]) in failures
    assert "RBAC: access denied" in failures


def test_equal_failures_share_a_line(page: str) -> None:
    problems = get_section(page, "problems")
    assert "network, gateway, rpc, mesh: target down: unreachable from all agents" in problems
    assert "gateway, rpc, mesh: path down: unreachable from gke, but reachable from other agents" in problems
    assert "unhealthy: 4217 of 8448 probes started late" in problems
    row = '<td>aks to iks</td><td>network, gateway, rpc, mesh</td><td class="number">768 of 768</td>'
    assert row in get_section(page, "failures")


def test_certificates_are_sorted_by_remaining_lifetime() -> None:
    lives = {"aks": (BEGAN - 100, BEGAN + 260), "eks": (BEGAN + 9, BEGAN), "gke": (BEGAN - 300, BEGAN + 160)}
    windows = [
        replace(create_window(), series=Series(source, name, "gateway", NETWORK), certificate=life)
        for source in ("ack", "doks")
        for name, life in lives.items()
    ]
    page = as_html(ProbeReport("mesh", BEGAN, BEGAN + 60, tuple(windows)))
    rows = re.findall(r"<td>(\w+)/gateway: network</td><td>ack, doks</td>.*?<td class=\"number\">([^<]+)</td>", page)
    assert rows == [("eks", "0%"), ("gke", "21.7%"), ("aks", "55.6%")]


def test_similar_names_have_different_anchors() -> None:
    windows = tuple(replace(create_window(), series=Series(a, b, "s", MESH)) for a, b in (("a", "b-c"), ("a-b", "c")))
    page = as_html(ProbeReport("mesh", BEGAN, BEGAN + 60, windows))
    assert re.findall(r'class="inside" id="([^"]+)"', page) == ["pair-1", "pair-2"]


def test_user_defined_probe_has_matrix() -> None:
    window = replace(create_window(), series=Series("local", "github", "web", "my probe"))
    page = as_html(ProbeReport("mesh", BEGAN, BEGAN + 60, (window,)))
    assert 'aria-label="latency matrix, my probe"' in page
    assert "latency by layer" not in page


@pytest.mark.parametrize("windows", [0, 1, 500])
def test_timeline_merges_windows(windows: int) -> None:
    drawn = draw_timeline([create_window(n, failed=1) for n in range(windows)], (BEGAN, BEGAN + 60 * max(windows, 1)))
    failing = re.findall(r"<title>[^<]+: (\d+) of \d+ refused", drawn)
    assert len(failing) == min(windows, MAX_POINTS)
    assert sum(map(int, failing)) == windows


def test_timeline_has_gap_during_outage() -> None:
    windows = [create_window(n, samples=n != 3, failed=4 if n == 3 else 0) for n in range(7)]
    drawn = draw_timeline(windows, (BEGAN, BEGAN + 420))
    assert drawn.count('class="median"') == 2
    assert drawn.count('class="outage"') == 1


def test_timeline_draws_single_window_as_dot() -> None:
    assert 'class="dot"' in draw_timeline([create_window()], (BEGAN, BEGAN + 60))


@given(st.lists(st.floats(1e-6, 100.0), min_size=1, max_size=60))
def test_distribution_fits_frame(values: list[float]) -> None:
    sketch = Sketch()
    for value in values:
        sketch.add(value)
    drawn = draw_distribution(sketch)
    (width,) = re.findall(r'viewBox="0 0 (\d+) 100"', drawn)
    bars = re.findall(r"M(\d+) 100v-(\d+)h", drawn)
    assert 1 <= len(bars) <= 41
    assert all(0 <= int(x) < int(width) and 2 <= int(height) <= 94 for x, height in bars)
    assert all(0 <= float(x) <= int(width) for x in re.findall(r"M([\d.]+) 0V", drawn))


@given(st.lists(st.floats(1e-9, 1e3), max_size=20), st.floats(0, 1e6))
def test_scale_has_color_for_every_value(values: list[float], value: float) -> None:
    scale = Scale.over(values)
    assert 0 <= scale.step(value) < STEPS
    assert scale.edges() == sorted(scale.edges())


@pytest.mark.parametrize(("seconds", "expected"), [(None, "-"), (0.0003, "0.30"), (0.0704, "70.4"), (0.2151, "215")])
def test_format_milliseconds(seconds: float | None, expected: str) -> None:
    assert format_milliseconds(seconds) == expected


def test_page_of_thirty_datacenters() -> None:
    page = as_html(create_report([f"dc-{number:02}" for number in range(30)], windows=2, each=2))
    assert page.count('<details class="pair"') == 870
    assert page.count('<table class="heat dense"') == 4
    assert len(page) < 16_000_000


def test_expected_refusal_is_no_failure() -> None:
    page = as_html(report_with_refusal())
    assert "aks to eks, intention frontend: refused, as expected: denied, 3 of 3" in page
    assert ">as expected<" in page
    assert ": broken: " not in page
