"""Serve the page, its views as HTML fragments, and the overview as JSON.

Without a key, only the empty frame, the style and the scripts are served. Requests for views can wait for a change
(``Prefer: wait=25``), so that the page shows each change immediately.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from hashlib import sha256
from http import HTTPStatus
from importlib.resources import files
from time import monotonic
from urllib.parse import parse_qs, unquote, urlsplit

from meshkit.base.errors import MeshkitError
from meshkit.base.pod.server import RequestHandler, Server
from meshkit.ui.frame import render_frame
from meshkit.ui.guard import HEADERS, Guard, RefusedError, check_host, check_post
from meshkit.ui.pages import HTML, JSON, Answer, ClusterPages

MAX_WAIT_S = 25.0

ASSETS = {
    "/assets/style.css": ("meshkit.report.html", "style.css", "text/css; charset=utf-8"),
    "/assets/page.js": ("meshkit.report.html", "script.js", "text/javascript; charset=utf-8"),
    "/assets/live.css": ("meshkit.ui", "live.css", "text/css; charset=utf-8"),
    "/assets/map.css": ("meshkit.ui", "map.css", "text/css; charset=utf-8"),
    "/assets/live.js": ("meshkit.ui", "live.js", "text/javascript; charset=utf-8"),
    "/assets/patch.js": ("meshkit.ui", "patch.js", "text/javascript; charset=utf-8"),
    "/assets/icon.svg": ("meshkit.ui", "icon.svg", "image/svg+xml"),
}


class PageServer(Server):
    """An HTTP server on loopback. Port 0 selects any free port."""

    def __init__(self, port: int, pages: ClusterPages, guard: Guard) -> None:
        self.content = pages
        self.guard = guard
        super().__init__(("127.0.0.1", port), {}, Handler)

    def create_address(self) -> str:
        """Return the address of the page with a new code after ``#``, which browsers don't send in requests."""
        return f"http://127.0.0.1:{self.server_address[1]}/#{self.guard.create_code()}"


class Handler(RequestHandler):
    """Handles one request."""

    server: PageServer
    server_version = "meshkit"

    def do_GET(self) -> None:  # noqa: N802, http.server looks for it
        """Send a page, an asset or data."""
        self._respond(self._get)

    def do_POST(self) -> None:  # noqa: N802
        """Exchange a code for a key, or start an action."""
        self._respond(self._post)

    def _respond(self, work: Callable[[], Answer]) -> None:
        try:
            check_host(self.headers)
            answer = work()
        except RefusedError as error:
            answer = _create_error(error.status, str(error))
        except MeshkitError as error:
            answer = _create_error(HTTPStatus.BAD_GATEWAY, error.message, error.hint)
        except KeyError:
            answer = _create_error(HTTPStatus.NOT_FOUND, "this page does not exist")
        body = answer.body.encode()
        self.send_response(answer.status)
        headers = HEADERS | {"Content-Type": answer.kind, "Content-Length": str(len(body)), "ETag": _get_tag(answer)}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if answer.status != HTTPStatus.NOT_MODIFIED:
            self.wfile.write(body)

    def _get(self) -> Answer:
        url = urlsplit(self.path)
        if url.path in ASSETS:
            package, name, kind = ASSETS[url.path]
            return Answer(kind, files(package).joinpath(name).read_text(encoding="utf-8"))
        if not url.path.startswith(("/api/", "/view/", "/file/")):
            return Answer(HTML, render_frame(self.server.content.sections))
        self.server.guard.check_key(self.headers)
        query = {name: values[-1] for name, values in parse_qs(url.query).items()}
        return self._wait_for_change(lambda: self.server.content.get(unquote(url.path), query))

    def _post(self) -> Answer:
        length = check_post(self.headers)
        try:
            body = json.loads(self.rfile.read(length))
        except (ValueError, RecursionError):
            body = None
        if not isinstance(body, dict) or not all(isinstance(value, str) for value in body.values()):
            raise RefusedError(HTTPStatus.BAD_REQUEST, "the body must be a JSON object with strings")
        if self.path == "/api/session":
            return Answer(JSON, json.dumps({"key": self.server.guard.exchange(body.get("code", ""))}))
        self.server.guard.check_key(self.headers)
        return self.server.content.post(self.path, body)

    def _wait_for_change(self, create: Callable[[], Answer]) -> Answer:
        """Return a response that differs from the client's copy, or status 304 after the requested waiting time."""
        known = self.headers.get("If-None-Match")
        preference = self.headers.get("Prefer", "")
        wait_s = float(preference.removeprefix("wait=")) if preference.removeprefix("wait=").isdecimal() else 0.0
        end = monotonic() + min(wait_s, MAX_WAIT_S)
        version = self.server.content.wait(-1, 0)
        while True:
            answer = create()
            if _get_tag(answer) != known:
                return answer
            left_s = end - monotonic()
            if left_s <= 0:
                return answer._replace(status=HTTPStatus.NOT_MODIFIED)
            version = self.server.content.wait(version, min(left_s, 5.0))  # texts also depend on the time


def _create_error(status: HTTPStatus, text: str, hint: str = "") -> Answer:
    return Answer(JSON, json.dumps({"error": text, "hint": hint}), status)


def _get_tag(answer: Answer) -> str:
    return f'"{sha256(answer.body.encode()).hexdigest()[:20]}"'
