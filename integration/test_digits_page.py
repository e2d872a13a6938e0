"""Test the demo application's page in Chromium.

The frontend and the backend run on this machine, without a mesh.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import handwriting
import pytest
from browser import DEADLINE_S, Browser, browser
from contrast import CONTRAST, MIN_CONTRAST
from handwriting import CLEAR, ERROR, read_answer, read_error

from meshkit.lab.lab_processes import wait_until

FILES = Path(__file__).parent.parent / "charts" / "digits" / "files"
ENTER = "\ue007"
SHOWN = "return ['empty', 'result', 'error'].filter((id) => document.getElementById(id).checkVisibility())"
OUTSIDE = """
return [...document.body.querySelectorAll("*")].filter((each) =>
  each.checkVisibility() && each.getBoundingClientRect().right > innerWidth + 0.5).map((each) => each.outerHTML);
"""


@contextmanager
def run(program: str, **settings: str | float) -> Iterator[int]:
    """Run a program of the chart and return its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    environment = os.environ | {name: str(value) for name, value in settings.items()} | {"PORT": str(port)}
    with subprocess.Popen([sys.executable, "-B", FILES / program], env=environment) as process:
        try:
            wait_until(lambda: _accepts(port), DEADLINE_S, f"{program} to listen")
            yield port
        finally:
            process.terminate()


def _accepts(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), 1).close()
    except OSError:
        return False
    return True


@contextmanager
def run_frontend(backend_port: int, *, attempt_s: float = DEADLINE_S, total_s: float = DEADLINE_S) -> Iterator[str]:
    """Run a frontend and return the address of its page.

    The default limits are long, because the backend can need many seconds on a busy machine.
    """
    with run(
        "frontend.py",
        DATACENTER="aks",
        BACKEND="127.0.0.1",
        BACKEND_PORT=backend_port,
        BACKEND_HINT="find the cause: meshkit check",
        BACKEND_ATTEMPT_S=attempt_s,
        BACKEND_TOTAL_S=total_s,
    ) as port:
        yield f"http://127.0.0.1:{port}/upload-image"


@pytest.fixture(scope="module")
def page() -> Iterator[str]:
    """Run the application and return the address of its page."""
    with ExitStack() as stack:
        backend = stack.enter_context(run("backend.py", DATACENTER="eks", POD="digits-backend-1"))
        yield stack.enter_context(run_frontend(backend))


@pytest.fixture(scope="module")
def chromium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Start a browser for all tests of this module."""
    with browser(tmp_path_factory.mktemp("profile")) as session:
        yield session


def test_uploaded_digits_are_recognized(chromium: Browser, page: str, tmp_path: Path) -> None:
    chromium.show(page)
    assert [handwriting.upload(chromium, digit, tmp_path) for digit in range(10)] == [
        (str(digit), "eks") for digit in range(10)
    ]
    assert chromium.console() == []


@pytest.mark.parametrize("place", [(1, 0.5, 0.5), (0.45, 0.25, 0.7)], ids=["large", "small in a corner"])
def test_drawn_digits_are_recognized(chromium: Browser, page: str, place: tuple[float, float, float]) -> None:
    chromium.show(page)
    found = []
    for lines in handwriting.LINES.values():
        chromium.draw("#pad", handwriting.move(lines, *place))
        chromium.click("#send")
        found.append(read_answer(chromium))
        chromium.run(CLEAR)
    assert found == [str(digit) for digit in handwriting.LINES]


def test_result_shows_cloud_and_hops(chromium: Browser, page: str) -> None:
    chromium.show(page)
    chromium.draw("#pad", handwriting.LINES[7])
    chromium.click("#send")
    read_answer(chromium)
    shown = chromium.run("return document.querySelector('#result').innerText")
    assert all(text in shown for text in ("eks", "digits-backend-1", "mesh from aks to eks and back", "backend in eks"))


def test_user_errors_are_explained(chromium: Browser, page: str, tmp_path: Path) -> None:
    chromium.show(page)
    chromium.click("#send")
    assert read_error(chromium).startswith("The drawing is empty")
    file = tmp_path / "notes.txt"
    file.write_text("not an image")
    chromium.upload("#file", file)
    wait_until(lambda: "notes.txt is not an image" in chromium.run(ERROR), DEADLINE_S, "the error")


def test_local_backend_is_shown_as_such(chromium: Browser) -> None:
    with run("backend.py", DATACENTER="aks") as backend, run_frontend(backend) as page:
        chromium.show(f"{page}?from=link")
        chromium.draw("#pad", handwriting.LINES[7])
        chromium.click("#send")
        read_answer(chromium)
    assert "mesh within aks" in chromium.run("return document.querySelector('#hops').innerText")


def test_deeply_nested_request_is_refused(page: str) -> None:
    with closing(HTTPConnection(page.split("/")[2])) as connection:
        connection.request("POST", "/api/recognize", "[" * 50_000)
        assert connection.getresponse().status == 400


def test_upload_during_a_request_is_recognized(chromium: Browser, page: str, tmp_path: Path) -> None:
    # The first request is still waiting when the user uploads an image, as during a failover.
    chromium.show(page)
    chromium.run(
        "window.send = fetch; window.fetch = (...args) => new Promise((go) => { window.go = go; window.held = args; })"
    )
    chromium.draw("#pad", handwriting.LINES[1])
    chromium.click("#send")
    chromium.upload("#file", handwriting.write_png(tmp_path / "3.png", handwriting.read_pixels(3)))
    wait_until(lambda: chromium.run("return again"), DEADLINE_S, "the upload")
    chromium.run("window.fetch = send; go(send(...held))")
    wait_until(lambda: read_answer(chromium) == "3", DEADLINE_S, "the uploaded digit")


def test_clear_removes_the_answer_and_buttons_keep_the_focus(chromium: Browser, page: str) -> None:
    chromium.show(page)
    chromium.draw("#pad", handwriting.LINES[7])
    chromium.run("document.querySelector('#send').focus()")
    chromium.press(ENTER)
    read_answer(chromium)
    assert chromium.run("return document.activeElement.id") == "send"
    chromium.click("#clear")
    assert chromium.run(SHOWN) == ["empty"]
    assert chromium.run("return document.activeElement.id") == "clear"


def test_clear_discards_the_answer_in_flight(chromium: Browser, page: str) -> None:
    chromium.show(page)
    chromium.draw("#pad", handwriting.LINES[7])
    chromium.run(f"const answered = recognize(); {CLEAR}; return answered")
    assert chromium.run(SHOWN) == ["empty"]


def test_stalled_port_forward_is_explained(chromium: Browser, page: str) -> None:
    chromium.show(page)
    chromium.run("AbortSignal.timeout = () => AbortSignal.abort()")  # the time is over at once
    chromium.draw("#pad", handwriting.LINES[7])
    chromium.click("#send")
    assert read_error(chromium).startswith("The frontend does not answer")


class Denied(BaseHTTPRequestHandler):
    """Request handler that answers like a proxy whose intentions deny the request."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(403)
        self.end_headers()
        self.wfile.write(b"RBAC: access denied")


def test_denied_backend_is_explained(chromium: Browser) -> None:
    with HTTPServer(("127.0.0.1", 0), Denied) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        with run_frontend(server.server_port) as page:
            chromium.show(page)
            chromium.draw("#pad", handwriting.LINES[1])
            chromium.click("#send")
            shown = read_error(chromium)
        server.shutdown()
    assert "requests for 127.0.0.1 are denied" in shown
    assert "meshkit check" in shown


def test_silent_backend_is_explained(chromium: Browser) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        run_frontend(silent.getsockname()[1], attempt_s=0.1, total_s=0.3) as page,
    ):
        chromium.show(page)
        chromium.draw("#pad", handwriting.LINES[1])
        chromium.click("#send")
        shown = read_error(chromium)
    assert "no datacenter answers requests for 127.0.0.1" in shown
    assert "meshkit check" in shown


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("size", [(375, 740), (1280, 800)], ids=["phone", "laptop"])
def test_page_fits_and_is_readable(chromium: Browser, page: str, size: tuple[int, int], scheme: str) -> None:
    chromium.show(page, width=size[0], height=size[1], scheme=scheme)
    chromium.draw("#pad", handwriting.LINES[8])
    chromium.click("#send")
    read_answer(chromium)
    assert chromium.run(OUTSIDE) == []
    assert [found for found in chromium.run(CONTRAST) if found[0] < MIN_CONTRAST] == []
