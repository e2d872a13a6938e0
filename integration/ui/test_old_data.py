"""Test in Chromium that old data never looks current."""

import threading
from contextlib import contextmanager

import pytest
from ui.page import get_text, open_view, show, until
from ui.test_page import disable_cache, refresh, serving  # noqa: F401 - an autouse fixture

from meshkit.ui.live_server import Handler
from ui.worlds import Clock, FakeWatcher, create_world

SHORTEN_TIMEOUTS = "const { timeout } = AbortSignal; AbortSignal.timeout = (ms) => timeout.call(AbortSignal, ms / 10)"
SET_HIDDEN = """
Object.defineProperty(document, "hidden", { value: %s, configurable: true });
document.dispatchEvent(new Event("visibilitychange"));
"""


@contextmanager
def stall():
    """Accept requests without answering them, like a suspended process. Yield the paths of these requests."""
    resumed = threading.Event()
    paths = []
    send_response = Handler.send_response

    def hold(handler, *arguments):
        paths.append(handler.path)
        resumed.wait()
        send_response(handler, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Handler, "send_response", hold)
        try:
            yield paths
        finally:
            resumed.set()


def get_title(chromium):
    return chromium.run("return document.title")


def test_stalled_server_leaves_no_verdict(chromium):
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        assert get_title(chromium).startswith("✔")
        with stall():
            until(lambda: "✔" not in get_title(chromium), 30)
            assert "live" not in get_text(chromium, "#live")
            assert "No current data" in get_text(chromium, ".verdict")
            assert "No problems" not in get_text(chromium, "body")
            assert "paths between the clusters work" not in get_text(chromium, "body")
            assert "shows the state at" in get_text(chromium, "#outdated")
        until(lambda: "No problems found" in get_text(chromium, ".verdict"))
        assert get_title(chromium).startswith("✔")
        assert get_text(chromium, "#live").startswith("live")
        assert get_text(chromium, "#outdated") == ""


def test_requests_to_stalled_server_time_out(chromium):
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        with stall() as paths:
            chromium.run(SHORTEN_TIMEOUTS)
            for button in ("[data-action=save]", "[data-post]"):
                chromium.click(button)
                until(lambda: "meshkit ui doesn't answer" in get_text(chromium, "#failure"))
                chromium.click("#failure button")
            chromium.click("nav a[href='/events']")
            until(lambda: paths.count("/view/events") > 1)
            until(lambda: not get_text(chromium, "#clusters"))  # the previous view doesn't pose as the new one


def test_hidden_tab_has_no_verdict_in_its_title(chromium):
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        chromium.run(SET_HIDDEN % "true")
        until(lambda: "✔" not in get_title(chromium), 30)
        chromium.run(SET_HIDDEN % "false")
        until(lambda: get_title(chromium).startswith("✔"))


def test_comparison_shows_its_progress_and_its_time(chromium, monkeypatch):
    done = threading.Event()
    clock = Clock()
    world = create_world(2, clock=clock)
    monkeypatch.setattr(
        FakeWatcher, "read_drift", lambda _, name: done.wait() and world.read(name, "drift", 60.0, tuple)
    )
    cell = "[data-label=drift]"
    with serving(world) as server:
        show(chromium, server.create_address())
        chromium.click(f"{cell} button")
        until(lambda: "comparing" in get_text(chromium, cell), 10)
        done.set()
        until(lambda: "none" in get_text(chromium, cell))
        refresh(world, clock, [], 600)
        until(lambda: "comparing" not in get_text(chromium, cell))
        assert "14:13" in get_text(chromium, cell)


@pytest.mark.parametrize(("down", "seconds"), [([], 5), ([("eks", "aks")], 600)], ids=["healed", "old"])
def test_outdated_trace_and_measurement_are_folded(chromium, down, seconds):
    clock = Clock()
    world = create_world(2, down=[("eks", "aks")], clock=clock)
    with serving(world) as server:
        show(chromium, server.create_address())
        open_view(chromium, "/path/eks/aks")
        chromium.click("[data-post='/api/traces']")
        chromium.click("[data-post='/api/probes']")
        until(lambda: "broken at" in get_text(chromium, "#trace") and "network" in get_text(chromium, "#measurement"))

        refresh(world, clock, down, seconds)
        until(lambda: "broken at" not in get_text(chromium, "#trace"), 10)
        assert "Outdated" in get_text(chromium, "#trace")
        assert "network" not in get_text(chromium, "#measurement")
        chromium.click("#trace summary")
        assert "broken at" in get_text(chromium, "#trace")

        chromium.click("[data-post='/api/traces']")  # a new trace counts, even if the probes disagree
        until(lambda: "broken at" in (text := get_text(chromium, "#trace")) and "Outdated" not in text)
