"""Test in Chromium that each control works: in a narrow window, by keyboard, after a restart and in a saved file."""

import re
import threading

import pytest
from contrast import CONTRAST, MIN_CONTRAST
from ui.page import get_text, open_view, show, until
from ui.test_page import ENTER, VIEWS, create_broken_world, disable_cache, serving  # noqa: F401 - an autouse fixture

from meshkit.ui.live_server import Guard
from ui.traffic_worlds import add_traffic
from ui.worlds import FakeActions, FakeWatcher, create_world

MIN_FONT_PX = 10
RECORD_FILES = """
window.files = [];
URL.createObjectURL = (blob) => { window.files.push(blob); return "#"; };
HTMLAnchorElement.prototype.click = () => {};
"""
UNUSABLE = """
const isUsable = (each) => {
  const { left, right } = each.getBoundingClientRect();
  return each.checkVisibility() && left >= 0 && right <= innerWidth;
};
return [...document.querySelectorAll(".top :is(button, nav a, label), #clusters button")]
  .filter((each) => !isUsable(each)).map((each) => each.textContent);
"""
LINK_PLACES = 'return [...document.querySelectorAll(".top nav a")].map((each) => each.getBoundingClientRect().x)'
MAP = """
const visible = (selector) => [...document.querySelectorAll(selector)].filter((each) => each.checkVisibility());
const getScale = (each) => each.closest("svg")?.getScreenCTM().a ?? 1;
return {
  clusters: visible("#map .node a").filter((each) => each.getBoundingClientRect().right <= innerWidth).length,
  broken: visible("#map .arrow.broken a").map((each) => each.getAttribute("href")),
  font: Math.min(...visible("#map :is(a, b, small)").map((each) =>
    parseFloat(getComputedStyle(each).fontSize) * getScale(each))),
};
"""
CONTROLS = """
return [...document.querySelectorAll("a[href], a[tabindex], .button, button, input:not([name=theme])")]
  .filter((each) => !document.getElementById(each.getAttribute("href")?.slice(1))).map((each) => each.outerHTML);
"""


def save(chromium):
    """Press Save, and return the file's content."""
    chromium.run(RECORD_FILES)
    chromium.click("[data-action=save]")
    return until(lambda: chromium.run("return window.files[0]?.text()"))


def test_links_of_the_bar_keep_their_places_in_each_view(chromium):
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        before = chromium.run(LINK_PLACES)
        for path in ("/releases", "/services", "/clusters", "/events"):
            open_view(chromium, path)
            assert chromium.run(LINK_PLACES) == before


@pytest.mark.parametrize("width", [375, 800, 992, 1400])
@pytest.mark.parametrize("count", [2, 6])
def test_actions_and_clusters_are_usable_in_each_window(chromium, count, width):
    with serving(add_traffic(create_world(count), cut=[("aks", "eks")])) as server:
        show(chromium, server.create_address(), width=width)
        assert chromium.run(UNUSABLE) == []
        found = chromium.run(MAP)
        assert found["clusters"] == count
        assert found["broken"] == ["/path/aks/eks"]
        assert found["font"] >= MIN_FONT_PX
        assert [entry for entry in chromium.run(CONTRAST) if entry[0] < MIN_CONTRAST] == []


def test_save_explains_a_restart_and_a_stop(chromium):
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        chromium.run(RECORD_FILES)
        server.guard = Guard()  # a new process knows no keys
        chromium.click("[data-action=save]")
        until(lambda: "This browser has no access" in get_text(chromium, "#failure"), 10)
        chromium.press(ENTER)
    until(lambda: chromium.run("return document.activeElement.dataset.action") == "save")
    chromium.press(ENTER)
    until(lambda: "meshkit ui doesn't answer" in get_text(chromium, "#failure"))
    assert chromium.run("return window.files") == []


def test_refused_copy_is_explained(chromium):
    with serving(create_broken_world(2)) as server:
        show(chromium, server.create_address())
        chromium.run("navigator.clipboard.writeText = () => Promise.reject(new Error('denied'))")
        chromium.run("document.querySelector('[data-action=copy]').click()")
        until(lambda: "Can't copy" in get_text(chromium, "#failure"), 10)


def test_saved_files_have_no_dead_controls(chromium, tmp_path):
    files = {}
    with serving(add_traffic(create_broken_world(3))) as server:
        show(chromium, server.create_address())
        for path in VIEWS:
            open_view(chromium, path)
            until(lambda: "Reading the clusters." not in get_text(chromium, "main"))
            files[path] = save(chromium), get_text(chromium, "main h1")
    for number, (path, (content, heading)) in enumerate(files.items()):
        file = tmp_path / f"{number}.html"
        file.write_text(content)
        chromium.show(file)
        assert chromium.run(CONTROLS) == [], path
        assert get_text(chromium, "main h1") == heading
        assert not re.search("Choose a|Back to", get_text(chromium, "main")), path
        assert chromium.console() == []


@pytest.mark.parametrize(
    ("path", "button", "work", "result"),
    [
        ("/clusters", "/api/drift", (FakeWatcher, "read_drift"), "1 difference"),
        ("/intention/deny/frontend/backend", "/api/deny", (FakeActions, "apply_rule"), "applied in all"),
        ("/path/eks/aks", "/api/traces", (FakeActions, "trace"), "traced at"),
        ("/path/eks/aks", "/api/probes", (FakeActions, "measure"), "measured at"),
    ],
    ids=["check", "Apply", "Trace now", "Measure once"],
)
def test_button_keeps_the_focus(chromium, monkeypatch, path, button, work, result):  # noqa: PLR0913, PLR0917
    done = threading.Event()
    run = getattr(*work)
    monkeypatch.setattr(*work, lambda *arguments: done.wait() and run(*arguments))
    focused = "return [document.activeElement.dataset.post, document.activeElement.ariaDisabled]"
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        open_view(chromium, path)
        chromium.run(f"document.querySelector('[data-post=\"{button}\"]').focus()")
        chromium.press(ENTER)
        until(lambda: chromium.run("return !!document.querySelector('.spinner')"), 10)
        assert chromium.run(focused) == [button, "true"]
        done.set()
        until(lambda: result in get_text(chromium, "main") and chromium.run(focused) == [button, None], 10)


def test_focus_stays_near_a_control_that_disappears(chromium):
    world = create_world(2, down=[("eks", "aks")])
    with serving(world) as server:
        show(chromium, server.create_address())
        chromium.run("document.querySelector('#problems a').focus()")
        world.update("eks", results=create_world(2).clusters["eks"].results)
        until(lambda: not get_text(chromium, "#problems"))
        assert chromium.run("return !!document.activeElement.closest('main')")


def test_cut_is_described_with_measured_values_and_plain_words(chromium):
    with serving(create_world(2, down=[("aks", "eks"), ("eks", "aks")])) as server:
        show(chromium, server.create_address())
        assert not re.search(r"\d|\bms\b", get_text(chromium, ".legend"))
        assert " ms" not in get_text(chromium, ".verdict .facts")
        for path in VIEWS:
            open_view(chromium, path)
            until(lambda: "Reading the clusters." not in get_text(chromium, "main"))
            assert re.findall(r"\b[a-z]+_[a-z_]+\b", get_text(chromium, "main")) == [], path
