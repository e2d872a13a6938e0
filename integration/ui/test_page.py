"""Test the live page of ``meshkit ui`` in Chromium, with simulated clusters."""

from __future__ import annotations

import base64
import threading
import webbrowser
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from math import dist
from pathlib import Path

import pytest
from browser import Browser
from contrast import CONTRAST, MIN_CONTRAST
from ui.page import SHIFTS, is_down, open_view, press_until, show, until, wait_for_paint

from meshkit.base.errors import MeshkitError
from meshkit.cli.ui import _open_browser
from meshkit.ui.live_pages import ClusterPages, LivePages
from meshkit.ui.live_server import Guard, PageServer
from meshkit.ui.world import World
from ui.release_worlds import set_rollout
from ui.worlds import GRANTS, Clock, FakeActions, FakeWatcher, create_results, create_world, name_datacenters

ESC = "\ue00c"
TAB, ENTER, LEFT, UP, DOWN = "\ue004", "\ue007", "\ue012", "\ue013", "\ue015"
PLACES = """
return [...document.querySelectorAll(".verdict, table.heat td")].map((each) => {
  const { x, y, width, height } = each.getBoundingClientRect();
  return [x, y, width, height];
});
"""
OUTSIDE = """
return [...document.body.querySelectorAll("*")].filter((each) =>
  !each.closest(".scroll, .hidden, .skip, svg, dialog, .verdict p") && each.checkVisibility() &&
  each.getBoundingClientRect().right > innerWidth + 0.5).map((each) => each.outerHTML.slice(0, 200));
"""
VIEWS = (
    "/",
    "/path/eks/aks",
    "/map/eks",
    "/services",
    "/service/backend",
    "/intention/deny/frontend/backend",
    "/intention/deny?source=aks/shop&destination=shop/cart",
    "/releases",
    "/clusters",
    "/cluster/aks",
    "/events",
)
DEFICIENCIES = ("protanopia", "deuteranopia", "tritanopia")
COLORS = """
const picture = new Image();
picture.src = "data:image/png;base64,%s";
return picture.decode().then(() => {
  const canvas = new OffscreenCanvas(picture.width, picture.height).getContext("2d");
  canvas.drawImage(picture, 0, 0);
  return %s.map(([x, y, width, height]) => {
    const data = [...canvas.getImageData(x, y, width, height).data];
    return [0, 1, 2].map((i) => data.filter((_, at) => at %% 4 === i).reduce((a, b) => a + b) / data.length * 4);
  });
});
"""
MIN_DIFFERENCE = 15.0
"""Minimum distance between the RGB colors of a broken path and any other path.

Broken paths also have a sign, a border and stripes.
"""


@pytest.fixture(autouse=True)
def disable_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the server create an overview for each request. With a fake clock, a cached one would never expire."""
    monkeypatch.setattr("meshkit.ui.live_pages.MIN_AGE_S", 0)
    monkeypatch.setattr("meshkit.ui.live_pages.SHARE", 0)


@contextmanager
def serving(world: World, actions: FakeActions | None = None) -> Iterator[PageServer]:
    """Run a server for the page of a simulated federation."""
    pages = LivePages(world, FakeWatcher(world), actions or FakeActions(), allow_changes=True)
    with PageServer(0, ClusterPages(world, FakeWatcher(world)) if world.selection else pages, Guard()) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


def create_broken_world(count: int) -> World:
    """Return a simulated federation with a broken path, a lossy path, a rollout and an unreachable cluster."""
    names = name_datacenters(count)
    world = create_world(count, down=[(names[1], names[0])], lossy=[(names[0], names[1])], silent=names[2:3])
    set_rollout(world, 1)
    return world


def refresh(world: World, clock: Clock, down: list[tuple[str, str]], seconds: float = 5) -> None:
    """Replace all results. Advance the clock last, so that the page never shows the old results as outdated."""
    now = clock.now + seconds
    for name, cluster in world.clusters.items():
        results = create_results(name, list(world.clusters), now, down, ())
        state = replace(cluster.state, at=now)
        world.update(name, state=state, results=replace(cluster.results, value=results, at=now))
    clock.now = now
    world.touch()


@pytest.mark.parametrize("selection", ["", "--tag env=prod"], ids=["federation", "plain clusters"])
def test_releases_follow_a_rollout(chromium: Browser, selection: str) -> None:
    rows = "return [...document.querySelectorAll('.release tbody tr')].map((r) => [...r.cells].map((c) => c.innerText))"
    world = create_world(3)
    world.selection = selection
    set_rollout(world, 1)
    with serving(world) as server:
        show(chromium, server.create_address())
        assert "1 of 3 clusters done" in chromium.run("return document.querySelector('#rollouts').innerText")
        chromium.click("nav a[href='/releases']")
        until(lambda: chromium.run("return document.title").startswith("Releases"))
        assert chromium.run(rows) == [
            ["aks", "2.0.0", "✔up to date", ""],
            ["eks", "2.0.0", "▶in progress", "deploy 2.0.0 by ci@runner: traffic 10%"],
            ["gke", "1.0.0", "▶in progress", "deploy 2.0.0 by ci@runner: waiting"],
        ]
        set_rollout(world, 3)
        until(lambda: [row[1:3] for row in chromium.run(rows)] == [["2.0.0", "✔up to date"]] * 3)


def test_from_broken_cell_to_copied_fix_by_keyboard(chromium: Browser) -> None:
    with serving(create_broken_world(3)) as server:
        show(chromium, server.create_address())
        chromium.run("navigator.clipboard.writeText = async (text) => { window.copied = text; }")
        press_until(chromium, TAB, "table.heat td a")
        for key in (DOWN, LEFT, UP):  # around the empty cell
            chromium.press(key)
        assert chromium.run("return document.activeElement.getAttribute('href')") == "/path/eks/aks"
        chromium.press(ENTER)
        until(lambda: chromium.run("return !!document.querySelector('[data-key=trace]')"))
        chromium.press("t")
        until(lambda: chromium.run("return !!document.querySelector('.hops')"))
        press_until(chromium, TAB, ".problems [data-action=copy]")
        chromium.press(ENTER)
        copied = until(lambda: chromium.run("return window.copied"))
        assert copied == chromium.run("return document.querySelector('.problems code').textContent")


def test_path_breaks_and_heals_without_moving_the_matrix(chromium: Browser) -> None:
    clock = Clock()
    world = create_world(3, clock=clock)
    with serving(world) as server:
        show(chromium, server.create_address())
        chromium.run("document.querySelector('td a[href=\"/path/aks/gke\"]').focus()")
        before = chromium.run(PLACES)
        for _ in range(3):
            refresh(world, clock, [("eks", "gke")])
            until(lambda: is_down(chromium, "eks", "gke"))
            assert chromium.run(PLACES) == before
            refresh(world, clock, [])
            until(lambda: not is_down(chromium, "eks", "gke"))
            assert chromium.run(PLACES) == before
        assert chromium.run("return document.activeElement.getAttribute('href')") == "/path/aks/gke"


def test_refreshes_shift_nothing(chromium: Browser) -> None:
    clock = Clock()
    world = create_world(6, down=[("eks", "aks")], clock=clock)
    down = "return document.querySelector('td.down')?.textContent"  # the cell can be missing for a moment
    with serving(world) as server:
        show(chromium, server.create_address(), height=1800)  # only visible shifts count
        wait_for_paint(chromium)
        chromium.run(SHIFTS)
        for _ in range(10):
            before = chromium.run(down)
            refresh(world, clock, [("eks", "aks")], 60)
            until(lambda: chromium.run(down) not in (before, None))  # noqa: B023
        assert chromium.run("return window.shifts") == []


def test_cluster_dies_and_comes_back(chromium: Browser) -> None:
    clock = Clock()
    world = create_world(3, clock=clock)
    stale = "return document.querySelectorAll('td.stale').length"
    with serving(world) as server:
        show(chromium, server.create_address())
        assert chromium.run(stale) == 0
        healthy = world.clusters["gke"]
        refresh(world, clock, [], 60)
        error = "the API server does not answer"
        results = replace(healthy.results, error=error, failed_since=clock.now)
        world.update("gke", state=replace(healthy.state, error=error, failed_since=clock.now), results=results)
        until(lambda: chromium.run(stale) == 2)
        assert "as of" in chromium.run("return document.querySelector('td.stale').textContent")
        world.update("gke", state=healthy.state, results=healthy.results)
        refresh(world, clock, [])
        until(lambda: chromium.run(stale) == 0)


def test_page_opens_through_file(chromium: Browser, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    opened: list[str] = []
    monkeypatch.setattr(webbrowser, "open", opened.append)
    with serving(create_world(2)) as server, ExitStack() as stack:
        _open_browser(server.create_address(), stack)
        show(chromium, opened[0])


def test_new_address_in_same_tab_gives_access(chromium: Browser) -> None:
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        chromium.run("localStorage.clear(); dispatchEvent(new PopStateEvent('popstate'))")
        until(lambda: "no access" in chromium.run("return document.getElementById('live').textContent"))
        chromium.run(f"location.hash = '{server.create_address().partition('#')[2]}'")
        until(lambda: chromium.run("return !!document.querySelector('.view .verdict')"))
        assert chromium.run("return location.hash") == ""


def test_page_returns_after_error(chromium: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise MeshkitError("can't read the view")

    world = create_world(2)
    with serving(world) as server:
        show(chromium, server.create_address())
        with monkeypatch.context() as patch:
            patch.setattr(server.content, "get", fail)
            world.touch()
            until(lambda: "can't read" in chromium.run("return document.getElementById('main').textContent"))
        until(lambda: chromium.run("return !!document.querySelector('.view .verdict')"))


def test_focus_stays_on_row_that_moves(chromium: Browser) -> None:
    clock = Clock()
    world = create_world(3, clock=clock)
    get_rows = "return [...document.querySelectorAll('.clusters tbody tr')].map((row) => row.dataset.key)"
    with serving(world) as server:
        show(chromium, server.create_address())
        open_view(chromium, "/clusters")
        first, *_, last = until(lambda: chromium.run(get_rows))
        for focused in (first, last):
            chromium.run(f"document.querySelector('th a[href=\"/cluster/{focused}\"]').focus()")
            state = world.clusters[last].state
            clock.now += 1
            world.update(last, state=replace(state, error="" if state.error else "no answer"))
            until(lambda: chromium.run(get_rows)[0] == (first if state.error else last))  # noqa: B023
            assert chromium.run("return document.activeElement.textContent") == focused


def test_escape_closes_shortcuts_before_it_goes_back(chromium: Browser) -> None:
    is_open = "return document.getElementById('dialog').open"
    with serving(create_world(2)) as server:
        show(chromium, server.create_address())
        open_view(chromium, "/services")
        chromium.press("?")
        assert chromium.run(is_open)
        chromium.press(ESC)
        until(lambda: not chromium.run(is_open))
        assert chromium.run("return location.pathname") == "/services"
        chromium.press(ESC)
        until(lambda: chromium.run("return location.pathname") == "/")


def test_intention_needs_confirmation(chromium: Browser) -> None:
    actions = FakeActions()
    with serving(create_broken_world(3), actions) as server:
        show(chromium, server.create_address())
        open_view(chromium, "/service/backend")
        link = "a[href='/intention/deny/frontend/backend']"
        until(lambda: chromium.run(f'return !!document.querySelector("{link}")'))
        chromium.run(f'document.querySelector("{link}").click()')
        command = until(lambda: chromium.run("return document.querySelector('main code')?.textContent"))
        assert command == "meshkit deny frontend backend"
        assert actions.calls == []
        chromium.click("button.primary")
        until(lambda: "applied" in chromium.run("return document.querySelector('main').textContent"))
        assert actions.calls == [("deny", "frontend", "backend")]


def test_filtered_row_denies_its_caller(chromium: Browser) -> None:
    actions = FakeActions()
    count_rows = "return document.querySelectorAll('#access tbody tr').length"
    with serving(create_world(2), actions) as server:
        show(chromium, server.create_address())
        open_view(chromium, "/services")
        until(lambda: chromium.run(count_rows) == len(GRANTS))
        chromium.click(".filter input")
        for key in "aks allow":
            chromium.press(key)
        until(lambda: chromium.run(count_rows) == 2)
        assert chromium.run("return document.activeElement.value") == "aks allow"
        chromium.click("#access a.button")
        until(lambda: chromium.run("return !!document.querySelector('button.primary')"))
        assert (
            chromium.run("return document.querySelector('main code').textContent") == "meshkit deny aks/shop shop/cart"
        )
        chromium.click("button.primary")
        until(lambda: "applied" in chromium.run("return document.querySelector('main').textContent"))
        assert actions.calls == [("deny", "aks/shop", "shop/cart")]
        chromium.press(ESC)
        until(lambda: chromium.run("return document.querySelector('.filter input')?.value") == "aks allow")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_text_has_contrast(chromium: Browser, scheme: str) -> None:
    with serving(create_broken_world(6)) as server:
        show(chromium, server.create_address(), scheme=scheme)
        for path in VIEWS:
            open_view(chromium, path)
            measured = chromium.run(CONTRAST)
            assert [entry for entry in measured if entry[0] < MIN_CONTRAST] == [], path


@pytest.mark.parametrize("deficiency", DEFICIENCIES)
def test_broken_path_is_visible_with_color_blindness(chromium: Browser, deficiency: str) -> None:
    """The broken cell differs in color from all other cells, even if the user can't distinguish some colors."""
    with serving(create_broken_world(6)) as server:
        show(chromium, server.create_address())
        chromium.run("document.getElementById('paths').scrollIntoView({block: 'center', behavior: 'instant'})")
        chromium.emulate_color_blindness(deficiency)
        cells = chromium.run("""
        return [...document.querySelectorAll("table.heat td:has(a)")].map((each) => {
          const { x, y, width, height } = each.getBoundingClientRect();
          return [each.classList.contains("down"), x + 4, y + height - 12, width - 8, 6];
        });
        """)
        picture = base64.b64encode(chromium.take_screenshot()).decode()
        chromium.emulate_color_blindness("none")
    chromium.show("about:blank")
    colors = chromium.run(COLORS % (picture, [cell[1:] for cell in cells]))
    (broken,) = (color for color, (is_broken, *_) in zip(colors, cells, strict=True) if is_broken)
    others = [color for color, (is_broken, *_) in zip(colors, cells, strict=True) if not is_broken]
    assert len(others) == 29
    assert min(dist(broken, color) for color in others) > MIN_DIFFERENCE


@pytest.mark.parametrize("width", [375, 1280, 2560])
@pytest.mark.parametrize("count", [2, 60])
def test_page_fits_window(chromium: Browser, count: int, width: int) -> None:
    with serving(create_broken_world(count)) as server:
        show(chromium, server.create_address(), width=width)
        assert chromium.run("return document.querySelectorAll('table.heat tbody tr').length") == min(count, 12)
        for path in VIEWS if count == 2 else ("/", "/clusters", "/events"):
            open_view(chromium, path)
            assert chromium.run(OUTSIDE) == [], path


def test_page_requests_nothing_from_other_hosts(chromium: Browser) -> None:
    with serving(create_broken_world(3)) as server:
        show(chromium, server.create_address())
        for path in VIEWS:
            open_view(chromium, path)
        origin = f"http://127.0.0.1:{server.server_address[1]}/"
        assert [url for url in chromium.requests() if not url.startswith((origin, "about:"))] == []
        assert [line for line in chromium.console() if "Security" in line] == []
        assert "#" not in chromium.run("return location.href")


def test_saved_file_needs_no_server(chromium: Browser, tmp_path: Path) -> None:
    file = tmp_path / "saved.html"
    file.write_text(
        LivePages(world := create_broken_world(3), FakeWatcher(world), FakeActions()).get("/file/", {}).body
    )
    chromium.show(file)
    assert chromium.run("return document.querySelectorAll('table.heat td a').length") == 6
    assert chromium.requests() == [file.as_uri()]
    assert chromium.console() == []
