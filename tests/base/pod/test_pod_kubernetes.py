"""Test the Kubernetes client of pods against a scripted HTTPS server."""

import json
import math

import pytest

from meshkit.base.pod import pod_kubernetes
from meshkit.base.pod.log import ProgramError, StatusError
from probes.pod import tls
from probes.pod.servers import Fake, serving


@pytest.fixture
def replies():
    return []


@pytest.fixture
def server(tmp_path, replies):
    fake = Fake(fault=lambda *_: replies.pop(0))
    with serving(fake, tmp_path):
        yield fake


@pytest.fixture
def api(tmp_path, server):
    (tmp_path / "token").write_text("token")
    (tmp_path / "ca.crt").write_text(tls.ca())
    return pod_kubernetes.ApiClient(server.url, str(tmp_path))


def create_object(value, version=1):
    """Return an object whose UID is the first letter of its value."""
    return {"metadata": {"uid": value[0], "resourceVersion": str(version)}, "value": value}


def create_page(value, token=""):
    page = {"metadata": {"resourceVersion": "1", "continue": token}, "items": [create_object(value)]}
    return 200, json.dumps(page).encode()


def create_events(*events):
    lines = (json.dumps({"type": kind, "object": create_object(*rest)}) for kind, *rest in events)
    return 200, "\n".join(lines).encode()


def test_follow_yields_each_change_across_pages_and_watches(api, server, replies):
    replies += [
        create_page("a", "next"),
        create_page("b"),
        create_events(("MODIFIED", "a", 2), ("MODIFIED", "a2", 3), ("BOOKMARK", "x", 4)),
        create_events(("DELETED", "b", 5), ("ADDED", "c", 6), ("ERROR", "x", 7)),
    ]
    found = list(api.follow("/things", lambda each: each["value"], labelSelector="app"))
    assert found == [["a", "b"], ["a2", "b"], ["a2"], ["a2", "c"]]
    paths = [path for _, path in server.asked]
    assert all(path.startswith("/things?labelSelector=app&") for path in paths)
    positions = [path.rpartition("&")[2] for path in paths]
    assert positions == ["continue=", "continue=next", "resourceVersion=1", "resourceVersion=4"]


@pytest.mark.parametrize(
    ("reply", "text"), [((403, b""), "HTTP 403"), ((200, b'{"type'), "incomplete event"), ((200, b""), "at once")]
)
def test_broken_watch_is_an_error(api, replies, monkeypatch, reply, text):
    monkeypatch.setattr(pod_kubernetes, "MIN_WATCH_S", math.inf)
    replies += [create_page("a"), reply]
    with pytest.raises(ProgramError, match=text):
        list(api.follow("/things"))


def test_find_ignores_only_absence(api, replies):
    replies += [(200, b'{"kind": "Thing"}'), (404, b""), (403, b"")]
    assert [api.find("/things/a"), api.find("/things/a")] == [{"kind": "Thing"}, None]
    with pytest.raises(StatusError, match="HTTP 403"):
        api.find("/things/a")
