"""Test HTML pages in Chromium."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from browser import DEADLINE_S, Browser, browser
from contrast import CONTRAST, MIN_CONTRAST

from meshkit.lab.lab_processes import wait_until
from meshkit.probes.evaluation.connection_layers import MESH
from meshkit.report.html.latency_charts import format_milliseconds
from meshkit.report.html.probe_page import describe_summary
from report.html.pages import DIAGNOSES, HOSTILE, REPORTS, create_pages
from report.probe_reports import NAMES

PAGES = [
    *(f"probes-{name}" for name in REPORTS if name != "thirty"),
    *(f"trace-{name}" for name in DIAGNOSES),
    *("support-healthy", "support-broken"),
]
LARGEST = pytest.param("probes-thirty", marks=pytest.mark.long)
WIDTHS = (375, 1280, 2560)
EXPAND = "document.querySelectorAll('details').forEach((each, i) => { each.open = i < 40; })"
BACKGROUND = "return getComputedStyle(document.body).backgroundColor"
CELLS = """
return [...document.querySelectorAll(".tab")].flatMap((tab) =>
  [...tab.querySelectorAll("td a")].map((a) => [a.ariaLabel, a.firstChild.data]));
"""
OUTSIDE = """
return [...document.body.querySelectorAll("*")].filter((each) =>
  !each.closest(".scroll, .hidden, .skip, svg") && each.checkVisibility() &&
  each.getBoundingClientRect().right > innerWidth + 0.5).map((each) => each.outerHTML.slice(0, 200));
"""
SHOWN_PANELS = """
return [...document.querySelectorAll(".tab")].filter((tab) => tab.querySelector(".panel").checkVisibility())
  .map((tab) => tab.querySelector("label").textContent);
"""
HOPS = """
return [...document.querySelectorAll(".hops li")].map((hop) => [hop.querySelector("b").textContent, hop.className]);
"""


@pytest.fixture(scope="module")
def chromium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Start a browser for all tests of this module."""
    with browser(tmp_path_factory.mktemp("profile")) as session:
        yield session


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Write the HTML pages to files, and return the paths."""
    folder = tmp_path_factory.mktemp("pages")
    found = {}
    for name, page in create_pages().items():
        found[name] = folder / f"{name}.html"
        found[name].write_text(page, encoding="utf-8")
    return found


@pytest.mark.parametrize("name", [*PAGES, LARGEST])
def test_page_loads_nothing(chromium: Browser, files: dict[str, Path], name: str) -> None:
    chromium.show(files[name])
    assert chromium.run("return document.title").startswith(("mesh: ", "eks/frontend to aks/backend: trace"))
    assert chromium.requests() == [files[name].as_uri()]
    assert chromium.console() == []
    assert chromium.run("return document.querySelectorAll('img').length") == 0


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("name", [name for name in PAGES if name != "probes-hostile"])
def test_text_has_contrast(chromium: Browser, files: dict[str, Path], name: str, scheme: str) -> None:
    chromium.show(files[name], scheme=scheme)
    chromium.run(EXPAND)
    measured = chromium.run(CONTRAST)
    assert len(measured) >= 3
    assert [entry for entry in measured if entry[0] < MIN_CONTRAST] == []


@pytest.mark.parametrize("name", [*PAGES, LARGEST])
def test_page_fits_window(chromium: Browser, files: dict[str, Path], name: str) -> None:
    chromium.show(files[name], width=WIDTHS[0])
    chromium.run(EXPAND)
    for width in WIDTHS:
        chromium.resize(width)
        assert chromium.run("return innerWidth") == width
        assert chromium.run("return document.documentElement.scrollWidth") <= width
        assert chromium.run(OUTSIDE) == [], width


def test_policy_blocks_foreign_script_and_image(chromium: Browser, files: dict[str, Path], tmp_path: Path) -> None:
    page = tmp_path / "tampered.html"
    foreign = f"<img src=http://127.0.0.1:1/x>{HOSTILE}</main>"
    page.write_text(files["probes-two"].read_text(encoding="utf-8").replace("</main>", foreign), encoding="utf-8")
    chromium.show(page)
    assert chromium.run("return document.title").startswith("mesh: probes")
    assert sum("Content Security Policy" in line for line in chromium.console()) == 2


def test_theme_follows_system_and_switch(chromium: Browser, files: dict[str, Path]) -> None:
    chromium.show(files["trace-cut"], scheme="dark")
    dark = chromium.run(BACKGROUND)
    chromium.show(files["trace-cut"], scheme="light")
    light = chromium.run(BACKGROUND)
    assert dark != light
    chromium.click(".theme label:nth-of-type(3)")
    assert chromium.run(BACKGROUND) == dark

    def open_page() -> str:
        chromium.show(files["probes-two"], scheme="light")
        return chromium.run(BACKGROUND)

    # Chromium passes a stored value to other pages asynchronously.
    wait_until(lambda: open_page() == dark, DEADLINE_S, "the next page to use the chosen theme")
    chromium.click(".theme label:nth-of-type(1)")
    assert chromium.run(BACKGROUND) == light
    wait_until(lambda: open_page() == light, DEADLINE_S, "the next page to use the system's theme")


def test_pages_work_without_script(chromium: Browser, files: dict[str, Path], tmp_path: Path) -> None:
    page = tmp_path / "quiet.html"
    text = files["probes-twelve"].read_text(encoding="utf-8")
    page.write_text(re.sub("<script>.*</script>", "", text, flags=re.DOTALL), encoding="utf-8")
    chromium.show(page)
    light = chromium.run(BACKGROUND)
    chromium.click(".theme label:nth-of-type(3)")
    assert chromium.run(BACKGROUND) != light
    chromium.click(".tab label")
    chromium.click(".tab:first-of-type table.heat td a")
    assert chromium.run("return document.querySelector('details.pair[open] .name').textContent") == "ack → aks"


@pytest.mark.parametrize("name", DIAGNOSES)
def test_trace_shows_all_hops(chromium: Browser, files: dict[str, Path], name: str) -> None:
    chromium.show(files[f"trace-{name}"])
    assert chromium.run(HOPS) == [[hop.hop, hop.verdict.replace(" ", "-")] for hop in DIAGNOSES[name].hops]


@pytest.mark.parametrize("name", ["two", "twelve", pytest.param("thirty", marks=pytest.mark.long)])
def test_matrix_shows_every_series(chromium: Browser, files: dict[str, Path], name: str) -> None:
    chromium.show(files[f"probes-{name}"])
    expected = {
        describe_summary(summary): "✘" if summary.is_down else format_milliseconds(summary.median_s)
        for summary in REPORTS[name].summaries.values()
    }
    assert dict(chromium.run(CELLS)) == expected


def test_matrix_by_keyboard(chromium: Browser, files: dict[str, Path]) -> None:
    """Tab reaches one cell, arrows move past empty cells, and Enter opens the pair."""
    chromium.show(files["probes-twelve"])
    table = ".tab:has(:checked) table.heat"
    assert chromium.run(f"return document.querySelectorAll('{table} td a[tabindex=\"0\"]').length") == 1
    chromium.run(f"document.querySelector('{table} td a').focus()")
    focused = "return document.activeElement.ariaLabel"
    assert chromium.run(focused).startswith("ack to aks, mesh: p50")
    chromium.press("\ue015")  # down
    assert chromium.run(focused).startswith("doks to aks")
    chromium.press("\ue014")  # right
    assert chromium.run(focused).startswith("doks to eks")
    chromium.press("\ue007")  # enter
    opened = "return [...document.querySelectorAll('details.pair[open] .name')].map((each) => each.textContent)"
    assert chromium.run(opened) == ["doks → eks"]
    assert chromium.run("return document.activeElement.querySelector('.name').textContent") == "doks → eks"


def test_tabs_show_one_matrix(chromium: Browser, files: dict[str, Path]) -> None:
    chromium.show(files["probes-twelve"])
    assert chromium.run(SHOWN_PANELS) == [MESH]
    chromium.click(".tab label")
    assert chromium.run(SHOWN_PANELS) == ["network"]


def test_charts_have_size_and_name(chromium: Browser, files: dict[str, Path]) -> None:
    chromium.show(files["probes-two"])
    drawn = chromium.run("""
    return [...document.querySelectorAll("svg[role=img]")].map((svg) =>
      [svg.ariaLabel, svg.getBoundingClientRect().width, svg.querySelector("path").getBBox().width]);
    """)
    assert len(drawn) == 2 * len(REPORTS["two"].summaries)
    assert all(label and width > 100 and path > 0 for label, width, path in drawn)


def test_tables_have_headings(chromium: Browser, files: dict[str, Path]) -> None:
    chromium.show(files["probes-twelve"])
    count = "return [...document.querySelectorAll({!r})].filter((each) => !each.querySelector({!r})).length"
    assert chromium.run(count.format("table:not(.layers)", "th[scope=col]")) == 0
    assert chromium.run(count.format("table.heat tbody tr, table.layers tr", "th[scope=row]")) == 0
    rows = "return [...document.querySelectorAll('.tab')].map((tab) => tab.querySelectorAll('tbody tr').length)"
    assert chromium.run(rows) == [len(NAMES)] * 4


def test_print_shows_every_matrix_on_white(chromium: Browser, files: dict[str, Path]) -> None:
    chromium.show(files["probes-two"], scheme="light")
    light = chromium.run(BACKGROUND)
    chromium.show(files["probes-two"], scheme="dark")
    chromium.print_media()
    assert chromium.run(BACKGROUND) == light
    hidden = "return [...document.querySelectorAll('.panel')].filter((each) => !each.checkVisibility()).length"
    assert chromium.run(hidden) == 0
