"""Control Chromium through chromedriver with the W3C WebDriver protocol.

The browser has its own profile, resolves no host names and logs all requests of a page.
"""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from ports import reserve_port

from linux_only import require_programs

DEADLINE_S = 600
"""Seconds after which Chromium counts as hung. Beside the lab's clusters, a large page can take over two minutes."""
ARGUMENTS = (
    *("--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--hide-scrollbars"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
BOX = "const box = document.querySelector('%s').getBoundingClientRect(); return [box.x, box.y, box.width, box.height]"
STARTED = "started successfully"


class Browser:
    """A browser session."""

    def __init__(self, root: str) -> None:
        self._root = root

    def show(self, page: Path | str, *, width: int = 1440, height: int = 900, scheme: str = "light") -> None:
        """Clear the logs, then open a file or a URL in a window of this size and with this color scheme."""
        self._call("POST", "url", {"url": "about:blank"})  # the previous page may still send requests
        self.resize(width, height)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self._devtools("Emulation.setEmulatedMedia", {"media": "screen", "features": features})
        self._log("browser")
        self._log("performance")
        self._call("POST", "url", {"url": page if isinstance(page, str) else page.as_uri()})

    def resize(self, width: int, height: int = 900) -> None:
        """Change the size of the window."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self._devtools("Emulation.setDeviceMetricsOverride", size)

    def run(self, script: str) -> Any:
        """Run the body of a JavaScript function and return its value."""
        return self._call("POST", "execute/sync", {"script": script, "args": []})

    def click(self, selector: str) -> None:
        """Click on an element, which must be visible."""
        self._call("POST", f"element/{self._find(selector)}/click", {})

    def upload(self, selector: str, file: Path) -> None:
        """Choose a file in a file input of the page."""
        self._call("POST", f"element/{self._find(selector)}/value", {"text": str(file)})

    def draw(self, selector: str, lines: Sequence[Sequence[tuple[float, float]]]) -> None:
        """Draw lines on an element with the mouse. Positions are fractions of the element's width and height."""
        box = self.run(BOX % selector)
        steps: list[dict[str, Any]] = []
        for line in lines:
            moves = [
                {"type": "pointerMove", "duration": 0, "x": round(box[0] + x * box[2]), "y": round(box[1] + y * box[3])}
                for x, y in line
            ]
            steps += [moves[0], {"type": "pointerDown", "button": 0}, *moves[1:], {"type": "pointerUp", "button": 0}]
        self._call("POST", "actions", {"actions": [{"type": "pointer", "id": "mouse", "actions": steps}]})

    def save_screenshot(self, file: Path) -> None:
        """Write the visible part of the page to a PNG file."""
        file.write_bytes(self.take_screenshot())

    def take_screenshot(self) -> bytes:
        """Return the visible part of the page as PNG."""
        return base64.b64decode(self._call("GET", "screenshot"))

    def emulate_color_blindness(self, kind: str) -> None:
        """Simulate a color vision deficiency: ``protanopia``, ``deuteranopia``, ``tritanopia`` or ``none``."""
        self._devtools("Emulation.setEmulatedVisionDeficiency", {"type": kind})

    def press(self, key: str) -> None:
        """Press a key in the focused element."""
        strokes = [{"type": kind, "value": key} for kind in ("keyDown", "keyUp")]
        self._call("POST", "actions", {"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]})

    def print_media(self) -> None:
        """Switch the page to its print styles and to a dark color scheme."""
        features = [{"name": "prefers-color-scheme", "value": "dark"}]
        self._devtools("Emulation.setEmulatedMedia", {"media": "print", "features": features})

    def console(self) -> list[str]:
        """Return the console messages since the page was opened, including violations of its security policy."""
        return [entry["message"] for entry in self._log("browser")]

    def requests(self) -> list[str]:
        """Return the URLs of all requests since the page was opened."""
        events = [json.loads(entry["message"])["message"] for entry in self._log("performance")]
        return [e["params"]["request"]["url"] for e in events if e["method"] == "Network.requestWillBeSent"]

    def close(self) -> None:
        """End the session and its browser."""
        self._call("DELETE", "")

    def _find(self, selector: str) -> str:
        found = self._call("POST", "element", {"using": "css selector", "value": selector})
        return str(next(iter(found.values())))

    def _log(self, kind: str) -> list[dict[str, Any]]:
        entries: list[dict[str, Any]] = self._call("POST", "se/log", {"type": kind})
        return entries

    def _devtools(self, command: str, parameters: dict[str, Any]) -> None:
        self._call("POST", "goog/cdp/execute", {"cmd": command, "params": parameters})

    def _call(self, method: str, command: str, body: dict[str, Any] | None = None) -> Any:
        return call(method, f"{self._root}/{command}".rstrip("/"), body)


def call(method: str, url: str, body: dict[str, Any] | None = None) -> Any:
    """Send a WebDriver command and return its value."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(url, data, {"Content-Type": "application/json"}, method=method)  # noqa: S310, loopback
    with urlopen(request, timeout=DEADLINE_S) as response:  # noqa: S310, loopback
        return json.load(response)["value"]


@contextmanager
def browser(profile: Path) -> Iterator[Browser]:
    """Run a browser until the context exits."""
    require_programs("chromedriver", "chromium")
    driver, chromium = shutil.which("chromedriver"), shutil.which("chromium")
    port = reserve_port()  # with --port=0, chromedriver chooses one for IPv6, and exits if IPv4 already uses it
    process = subprocess.Popen([driver, f"--port={port}"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    try:
        assert process.stdout
        output = list(takewhile(lambda line: STARTED not in line, process.stdout))
        assert process.poll() is None, "".join(output)
        root = f"http://127.0.0.1:{port}/session"
        options = {"binary": chromium, "args": [*ARGUMENTS, f"--user-data-dir={profile}"]}
        wanted = {"goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"}}
        opened = call("POST", root, {"capabilities": {"alwaysMatch": wanted}})
        session = Browser(f"{root}/{opened['sessionId']}")
        try:
            yield session
        finally:
            session.close()
    finally:
        process.terminate()
        process.communicate(timeout=DEADLINE_S)
