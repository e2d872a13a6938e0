"""Test which requests the server of the live page allows, and what it responds."""

from __future__ import annotations

import http.client
import json
import threading
from collections.abc import Iterator
from email.message import Message
from typing import Any

import pytest

from meshkit.ui.live_pages import LivePages
from meshkit.ui.live_server import ASSETS, MAX_BODY_BYTES, Guard, PageServer, RefusedError, check_host, check_post
from meshkit.ui.world import World
from report.html.structure import Structure
from ui.worlds import FakeActions, FakeWatcher, create_world

POST = {
    "Host": "127.0.0.1:8080",
    "Origin": "http://127.0.0.1:8080",
    "Content-Type": "application/json",
    "Content-Length": "2",
}


def headers(**values: str) -> Message:
    found = Message()
    for name, value in values.items():
        found[name.replace("_", "-")] = value
    return found


def test_code_works_once() -> None:
    guard = Guard()
    code = guard.create_code()
    key = guard.exchange(code)
    guard.check_key(headers(Authorization=f"Bearer {key}"))
    with pytest.raises(RefusedError):
        guard.exchange(code)
    with pytest.raises(RefusedError):
        guard.check_key(headers(Authorization=f"Bearer {code}"))


def test_script_can_use_code_as_key() -> None:
    guard = Guard()
    code = guard.create_code()
    for _ in range(2):
        guard.check_key(headers(Authorization=f"Bearer {code}"))
    with pytest.raises(RefusedError):
        guard.exchange(code)


@pytest.mark.parametrize("value", ["", "Bearer", "Bearer ", "Bearer x", "Basic x", "bearer é"])
def test_unknown_key_is_refused(value: str) -> None:
    guard = Guard()
    guard.create_code()
    with pytest.raises(RefusedError):
        guard.check_key(headers(Authorization=value))


@pytest.mark.parametrize("host", ["127.0.0.1:1", "localhost", "localhost:8080", "[::1]:80"])
def test_loopback_names_are_allowed(host: str) -> None:
    check_host(headers(Host=host))


@pytest.mark.parametrize(
    "host", ["", "example.com", "127.0.0.1.example.com", "localhost.example.com:80", "[", "10.0.0.1"]
)
def test_other_names_are_refused(host: str) -> None:
    with pytest.raises(RefusedError):
        check_host(headers(Host=host))


def test_post_from_own_page_is_allowed() -> None:
    assert check_post(headers(**POST)) == 2


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"Origin": "https://example.com"}, id="another website"),
        pytest.param({"Origin": "null"}, id="a sandboxed page"),
        pytest.param({"Origin": "http://127.0.0.1:9090"}, id="another port"),
        pytest.param({"Content-Type": "text/plain"}, id="a type that forms can send"),
        pytest.param({"Content-Length": str(MAX_BODY_BYTES + 1)}, id="too large"),
        pytest.param({"Content-Length": "-1"}, id="a negative length"),
        pytest.param({"Content-Length": ""}, id="no length"),
    ],
)
def test_other_posts_are_refused(change: dict[str, str]) -> None:
    with pytest.raises(RefusedError):
        check_post(headers(**{**POST, **change}))


HOSTILE = "<script>document.title='owned'</script>"


@pytest.fixture
def world() -> World:
    return create_world(3, down=[("eks", "aks")], changes={"aks": {"consul_version": HOSTILE}})


@pytest.fixture
def server(world: World) -> Iterator[PageServer]:
    with PageServer(0, LivePages(world, FakeWatcher(world), FakeActions()), Guard()) as made:
        thread = threading.Thread(target=made.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield made
        made.shutdown()
        thread.join()


def ask(server: PageServer, path: str, body: Any = None, **headers: str) -> tuple[int, str, dict[str, str]]:
    """Send a request with a valid code. Return the status, the body and the headers of the response."""
    port = server.server_address[1]
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    known = {"Authorization": f"Bearer {server.guard.create_code()}", "Host": f"127.0.0.1:{port}"}
    if body is not None:
        known |= {"Content-Type": "application/json", "Origin": f"http://127.0.0.1:{port}"}
    known |= {name.replace("_", "-"): value for name, value in headers.items()}
    content = None if body is None else json.dumps(body)
    connection.request("GET" if body is None else "POST", path, content, known)
    answer = connection.getresponse()
    text = answer.read().decode()
    connection.close()
    return answer.status, text, dict(answer.headers)


def wait_for_text(server: PageServer, world: World, path: str, wanted: str) -> None:
    """Wait until a view contains a text."""
    version = 0
    for _ in range(100):
        if wanted in (text := ask(server, path)[1]):
            return
        version = world.wait(version, 0.2)
    raise AssertionError(text)


def test_address_has_code_for_one_browser(server: PageServer) -> None:
    address, _, code = server.create_address().partition("#")
    assert address == f"http://127.0.0.1:{server.server_address[1]}/"
    status, text, _ = ask(server, "/api/session", {"code": code}, Authorization="")
    assert status == 200
    assert ask(server, "/api/overview", Authorization=f"Bearer {json.loads(text)['key']}")[0] == 200
    assert ask(server, "/api/session", {"code": code}, Authorization="")[0] == 401


@pytest.mark.parametrize("path", ["/view/", "/view/path/eks/aks", "/file/", "/api/overview"])
def test_data_needs_key(server: PageServer, path: str) -> None:
    status, text, _ = ask(server, path, Authorization="Bearer wrong")
    assert status == 401
    assert "eks" not in text


@pytest.mark.parametrize("path", ["/", "/path/eks/aks", *ASSETS])
def test_frame_and_assets_have_no_data(server: PageServer, path: str) -> None:
    status, text, headers = ask(server, path, Authorization="")
    assert status == 200
    assert "production" not in text
    assert headers["Content-Security-Policy"].startswith("default-src 'none'; script-src 'self';")
    assert headers["Cache-Control"] == "no-store"


def test_foreign_names_and_websites_are_refused(server: PageServer) -> None:
    assert ask(server, "/", Host="example.com")[0] == 421
    assert ask(server, "/api/traces", {"source": "eks", "to": "aks"}, Origin="https://example.com")[0] == 403


@pytest.mark.parametrize(
    "path",
    [
        "/view/",
        "/view/clusters",
        "/view/cluster/aks",
        "/view/services",
        "/view/events",
        "/view/path/eks/aks?since=7d",
        "/file/",
    ],
)
def test_views_escape_hostile_text(server: PageServer, path: str) -> None:
    status, text, _ = ask(server, path)
    assert status == 200
    assert Structure(text).tags
    assert HOSTILE not in text


@pytest.mark.parametrize(
    "path",
    [
        "/view/nothing",
        "/view/path/eks",
        "/view/path/eks/none",
        "/view/path/eks/aks?since=1y",
        "/view/?x=1",
        "/api/x",
        "/view/a/b/c/d",
        "/view/cluster/none",
        "/view/service/none",
        "/view/intention/allow/frontend/none",
        "/view/intention/open/frontend/backend",
    ],
)
def test_unknown_pages_are_not_found(server: PageServer, path: str) -> None:
    assert ask(server, path)[0] == 404


@pytest.mark.parametrize("body", [[], "x", {"source": 1}, {"source": "eks"}, {"source": "eks", "to": "none"}])
def test_invalid_actions_are_refused(server: PageServer, body: Any) -> None:
    assert ask(server, "/api/traces", body)[0] in (400, 404)


def test_intentions_can_be_changed_only_if_allowed(server: PageServer, world: World) -> None:
    rule = {"source": "frontend", "destination": "backend"}
    assert ask(server, "/api/allow", rule)[0] == 404
    assert "--allow-changes" in ask(server, "/view/intention/allow/frontend/backend")[1]
    actions = FakeActions()
    server.content = LivePages(world, FakeWatcher(world), actions, allow_changes=True)
    assert ask(server, "/api/allow", rule, Origin="https://example.com")[0] == 403
    assert ask(server, "/api/allow", {"source": "frontend", "destination": "none"})[0] == 404
    assert actions.calls == []
    assert ask(server, "/api/allow", rule)[0] == 202
    wait_for_text(server, world, "/view/intention/allow/frontend/backend", "applied in all datacenters")
    assert "Apply</button>" in ask(server, "/view/intention/allow/frontend/backend")[1]
    assert actions.calls == [("allow", "frontend", "backend")]


def test_view_waits_for_change(server: PageServer, world: World) -> None:
    _, _, headers = ask(server, "/view/")
    answers: list[tuple[int, str, dict[str, str]]] = []

    def wait() -> None:
        answers.append(ask(server, "/view/", If_None_Match=headers["ETag"], Prefer="wait=20"))

    waiting = threading.Thread(target=wait)
    waiting.start()
    world.now.now += 1  # type: ignore[attr-defined]
    world.update("aks", region="elsewhere")
    waiting.join(20)
    ((status, text, _),) = answers
    assert status == 200
    assert "elsewhere" in text


def test_trace_is_shown_on_its_path(server: PageServer, world: World) -> None:
    assert ask(server, "/api/traces", {"source": "eks", "to": "aks"})[0] == 202
    wait_for_text(server, world, "/view/path/eks/aks", "traced at")
    assert "traced at" not in ask(server, "/view/path/aks/eks")[1]


def test_values_of_an_earlier_visit_are_not_shown(
    server: PageServer, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    wait_for_text(server, world, "/view/services", "shop/cart")
    done = threading.Event()
    monkeypatch.setattr(FakeWatcher, "read_access", lambda _: done.wait())
    world.now.now += 60  # type: ignore[attr-defined]
    assert "shop/cart" in ask(server, "/view/services")[1]
    world.now.now += 60  # type: ignore[attr-defined]
    assert "shop/cart" not in ask(server, "/view/services")[1]
    done.set()


def test_drift_can_be_checked_again(server: PageServer, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshkit.ui.live_pages.MIN_AGE_S", 0)  # with a fake clock, an overview would never expire
    assert ask(server, "/api/drift", {"cluster": "aks"})[0] == 202
    wait_for_text(server, world, "/view/cluster/aks", "1 difference")
    assert "check</button>" in ask(server, "/view/cluster/aks")[1]
    assert "at the check of 21 Sep, 14:13:20 UTC" in ask(server, "/view/")[1]
