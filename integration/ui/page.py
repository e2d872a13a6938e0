"""Read and control the live page of ``meshkit ui`` in a browser."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from browser import Browser

DEADLINE_S = 60
CELL = "return document.querySelector('td a[href=\"/path/{}/{}\"]')?.closest('td').className"
SHIFTS = """
window.shifts = [];
const name = ({ node }) => (node?.outerHTML ?? node?.parentElement?.outerHTML ?? "").slice(0, 300);
new PerformanceObserver((list) => window.shifts.push(...list.getEntries().flatMap((entry) => entry.sources.map(name))))
  .observe({ type: "layout-shift" });
"""


def until(condition: Callable[[], Any], timeout_s: float = DEADLINE_S) -> Any:
    """Wait until a condition returns a true value, and return this value."""
    end = time.monotonic() + timeout_s
    while not (value := condition()):
        assert time.monotonic() < end
        time.sleep(0.1)
    return value


def is_down(chromium: Browser, source: str, destination: str) -> bool:
    """Return whether the matrix shows a path as broken."""
    return "down" in (chromium.run(CELL.format(source, destination)) or "").split()


def show(chromium: Browser, address: str, **options: Any) -> None:
    """Open the page and wait for its first view."""
    chromium.show(address, **options)
    until(lambda: chromium.run("return !!document.querySelector('.view .verdict')"))


def wait_for_paint(chromium: Browser) -> None:
    """Wait until the current view is on the screen. Chromium reports its layout shifts only then."""
    chromium.run("window.painted = false; requestAnimationFrame(() => setTimeout(() => { window.painted = true; }))")
    until(lambda: chromium.run("return window.painted"))


def open_view(chromium: Browser, path: str) -> None:
    """Open another view of the page as a link does."""
    chromium.run(
        f"document.title = ''; history.pushState(null, '', '{path}'); dispatchEvent(new PopStateEvent('popstate'))"
    )
    until(lambda: chromium.run("return document.title"))


def get_text(chromium: Browser, selector: str) -> str:
    """Return the visible text of an element, or an empty string."""
    found = f"const found = document.querySelector({selector!r})"
    return str(chromium.run(f"{found}; return found?.checkVisibility() ? found.innerText : ''"))


def press_until(chromium: Browser, key: str, selector: str) -> None:
    """Press a key until the focused element matches a selector."""
    for _ in range(60):
        if chromium.run(f"return document.activeElement.matches({selector!r})"):
            return
        chromium.press(key)
    raise AssertionError(selector)
