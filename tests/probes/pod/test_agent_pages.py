"""Collect statuses from servers on loopback."""

import json
import socket
import threading
from uuid import uuid4

import pytest

from meshkit.base.pod.log import QueryError
from meshkit.base.pod.pod_server import Server, create_json_page, create_text_page
from meshkit.probes.pod import agent_daemon


def collect(monkeypatch, port, uids):
    monkeypatch.setattr(agent_daemon, "PROXY_URL", agent_daemon.PROXY_URL.replace("9100", str(port)))
    return json.loads(b"".join(agent_daemon.collect_proxy_statuses(dict.fromkeys(uids, "127.0.0.1")).parts))


def test_page_has_only_whole_statuses(monkeypatch):
    good, failing, foreign, large, replaced = uids = [str(uuid4()) for _ in range(5)]
    pages = {
        f"/status/{good}": lambda _: create_json_page({"rules": 1}),
        f"/status/{failing}": lambda _: create_json_page({"rules": 1}, 503),
        f"/status/{foreign}": lambda _: create_text_page("Node Exporter"),
        f"/status/{large}": lambda _: create_json_page({"config": "a" * agent_daemon.PROXY_MAX_BYTES}),
    }
    assert f"/status/{replaced}" not in pages
    monkeypatch.setattr(agent_daemon, "PROXY_TIMEOUT_S", 60)
    with Server(("127.0.0.1", 0), pages) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        found = collect(monkeypatch, server.server_address[1], uids)
        server.shutdown()
    assert found == {good: {"rules": 1}}


def test_silent_pods_are_omitted(monkeypatch):
    monkeypatch.setattr(agent_daemon, "PROXY_TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert collect(monkeypatch, silent.getsockname()[1], [str(uuid4()) for _ in range(40)]) == {}


@pytest.mark.parametrize(
    ("uid", "address"), [("../request", "127.0.0.1"), ("0" * 32, "localhost"), ("0" * 32, "127.0.0.1:19000/?")]
)
def test_query_cannot_choose_port_or_path(uid, address):
    with pytest.raises(QueryError):
        agent_daemon.collect_proxy_statuses({uid: address})
