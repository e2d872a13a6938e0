"""Serve the page, its views as HTML fragments, and the overview as JSON.

The server listens on loopback, which other users of this machine and websites can also reach. So the printed address
contains a code, which the browser exchanges for a key once. Without a key, only the empty frame, the style and the
scripts are served. Checks of the headers Host, Origin and Content-Type keep websites out.

The browser loads the views into the frame. Requests for views can wait for a change (``Prefer: wait=5``), so that
the page shows each change immediately.
"""

from __future__ import annotations

import json
import secrets
import threading
from collections.abc import Callable, Sequence
from email.message import Message
from hashlib import sha256
from http import HTTPStatus
from importlib.resources import files
from time import monotonic
from urllib.parse import parse_qs, unquote, urlsplit

from meshkit.base.errors import MeshkitError
from meshkit.base.pod.pod_server import RequestHandler, Server
from meshkit.report.html.markup import Markup, create_theme_switch, tag
from meshkit.ui.live_pages import HTML, JSON, Answer, ClusterPages

LOCAL_HOSTS = frozenset({"127.0.0.1", "localhost", "::1"})
"""Host names that requests may contain. This prevents DNS rebinding, with which websites could read responses."""

MAX_BODY_BYTES = 10_000

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}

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

SHORTCUTS = {
    "arrow keys": "move through the matrix",
    "Enter": "open the focused cell",
    "t": "trace the path, on the page of a path",
    "Esc": "go back",
    "?": "show this list",
}


class RefusedError(Exception):
    """A request that is not allowed, with its HTTP status."""

    def __init__(self, status: HTTPStatus, text: str) -> None:
        super().__init__(text)
        self.status = status


class Guard:
    """Stores the unused codes and the valid keys. Each code can be exchanged for a key once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._codes: set[str] = set()
        self._keys: set[str] = set()

    def create_code(self) -> str:
        """Create a code that can be exchanged for a key once."""
        code = secrets.token_urlsafe(24)
        with self._lock:
            self._codes.add(code)
        return code

    def exchange(self, code: str) -> str:
        """Return a key for an unused code, or raise RefusedError."""
        with self._lock:
            if not _discard(self._codes, code):
                raise RefusedError(HTTPStatus.UNAUTHORIZED, "the code in this address is invalid or was already used")
            key = secrets.token_urlsafe(32)
            self._keys.add(key)
            return key

    def check_key(self, headers: Message) -> None:
        """Raise RefusedError unless the Authorization header has a valid key.

        Scripts can send an unused code instead, which then becomes a key.
        """
        scheme, _, key = headers.get("Authorization", "").partition(" ")
        with self._lock:
            if scheme == "Bearer" and _discard(self._codes, key):
                self._keys.add(key)
            if scheme != "Bearer" or not any(_is_equal(key, known) for known in self._keys):
                raise RefusedError(HTTPStatus.UNAUTHORIZED, "the key is missing or invalid")


def check_host(headers: Message) -> None:
    """Raise RefusedError if the Host header is not a name of this machine's loopback interface."""
    try:
        host = urlsplit(f"//{headers.get('Host', '')}").hostname
    except ValueError:
        host = None
    if host not in LOCAL_HOSTS:
        raise RefusedError(HTTPStatus.MISDIRECTED_REQUEST, "use the address that meshkit ui printed")


def check_post(headers: Message) -> int:
    """Return the length of a POST request's body. Raise RefusedError for requests that other websites can send."""
    if headers.get("Origin") != f"http://{headers.get('Host')}":
        raise RefusedError(HTTPStatus.FORBIDDEN, "the header Origin must contain the address of this page")
    if headers.get("Content-Type", "").partition(";")[0].strip() != "application/json":
        raise RefusedError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "the header Content-Type must be application/json")
    length = headers.get("Content-Length", "")
    if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
        text = f"the request needs a Content-Length of at most {MAX_BODY_BYTES}"
        raise RefusedError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, text)
    return int(length)


def _discard(values: set[str], value: str) -> bool:
    """Remove a value and return whether it existed. Take a constant time, to prevent timing attacks."""
    found = [known for known in values if _is_equal(known, value)]
    values.difference_update(found)
    return bool(found)


def _is_equal(one: str, other: str) -> bool:
    return secrets.compare_digest(one.encode(), other.encode())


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
            return Answer(HTML, _render_frame(self.server.content.sections))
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


def _render_frame(sections: Sequence[str]) -> str:
    """Return the page without data. All users of this machine may read it."""
    sources = [tag("link", rel="stylesheet", href=f"/assets/{name}.css") for name in ("style", "live", "map")]
    scripts = [
        tag("script", src="/assets/page.js", defer=True),
        tag("script", src="/assets/live.js", type="module"),
    ]
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("meta", name="color-scheme", content="light dark"),
        tag("title", "meshkit"),
        tag("link", rel="icon", href="/assets/icon.svg"),
        sources,
        scripts,
    )
    main = tag("main", tag("p", "Loading", class_="card notice"), id="main", tabindex="-1")
    failure = _create_dialog("failure", tag("h2"), tag("p"))  # live.js writes why a button failed
    locked = tag("template", _locked(), id="locked")
    body = tag("body", _bar(sections), main, _keys(), failure, locked, class_="live")
    return f"<!doctype html>\n{tag('html', head, body, lang='en')}\n"


def _bar(sections: Sequence[str]) -> Markup:
    links = [tag("a", name.title() or "Overview", href=f"/{name}") for name in ("", *sections)]
    return tag(
        "header",
        tag("a", tag("img", src="/assets/icon.svg", alt=""), tag("b", "meshkit"), href="/", class_="brand"),
        tag("nav", links),
        tag("output", "connecting", id="live", data_state="wait"),
        tag("button", "Save", type="button", data_action="save", title="Save this page as a file"),
        tag("button", "?", type="button", data_action="help", title="Keyboard shortcuts"),
        create_theme_switch(),
        tag("p", id="outdated", role="alert"),
        class_="top",
    )


def _keys() -> Markup:
    rows = [tag("div", tag("dt", tag("kbd", key)), tag("dd", text)) for key, text in SHORTCUTS.items()]
    return _create_dialog("dialog", tag("h2", "Keyboard"), tag("dl", rows))


def _create_dialog(name: str, *content: Markup) -> Markup:
    return tag("dialog", content, tag("form", tag("button", "Close"), method="dialog"), id=name)


def _locked() -> Markup:
    text = (
        "This browser has no access. To get a new address, press Enter in the terminal in which meshkit ui runs, or "
        "start meshkit ui again."
    )
    return tag("p", text, class_="card notice")
