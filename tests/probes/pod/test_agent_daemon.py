"""Test a complete agent with real servers on loopback.

Collect statuses from servers on loopback.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import threading
import time
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from fakes.faults import signal_other_thread
from linux_only import needs_linux
from meshkit.base.pod.log import QueryError
from meshkit.base.pod.pod_server import Server, create_json_page, create_text_page
from meshkit.probes.control.agent_program import AGENT
from meshkit.probes.pod import agent_daemon
from meshkit.probes.pod.result_store import read_results
from probes import responders
from probes.pod.agents import DEADLINE_S, Agent, probe, until
from probes.pod.servers import FakeKubernetes, serving


def _stored(kubernetes: FakeKubernetes) -> int:
    """Return the number of samples in the cluster's ConfigMaps."""
    total = 0
    for name, item in list(kubernetes.maps.items()):
        if name.startswith("mesh-probe-results-"):
            summaries = read_results(item).summaries
            total += sum(sum(summary["reasons"].values()) for summary in summaries)
    return total


def test_program_runs_from_its_archive(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    # The process that runs the probes must also find the archive.
    archive = agent.folder / "agent.zip"
    archive.write_bytes(AGENT.archive)
    agent.program = ["-I", "-S", str(archive)]
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(agent.sent, "probes run")
        until(lambda: agent.ask("/health")["prober"]["works"], "the agent is healthy")


def test_agent_runs_schedule_and_serves_results(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target), probe("down", responders.closed_port(), service="other")])
    began = time.monotonic()
    with agent.running():
        until(lambda: _stored(kubernetes) > 10, "results are stored in the cluster")
        windows = agent.ask("/results")["windows"]
        assert {(w["series"]["service"], reason) for w in windows for reason in w["reasons"]} == {
            ("gateway", "ok"),
            ("other", "refused"),
        }
        assert all(0 < w["width_s"] < time.monotonic() - began for w in windows)
        assert (agent.metric("meshkit_probes_total", 'service="gateway"', 'reason="ok"') or 0) >= 5
        assert (agent.metric("meshkit_probes_total", 'service="other"', 'reason="refused"') or 0) >= 5
        assert agent.metric("probe_success", 'service="gateway"') == 1
        assert agent.metric("probe_success", 'service="other"') == 0
        assert agent.metric("meshkit_probe_rtt_seconds_count", 'service="other"') is None
        assert agent.metric("meshkit_target_status", 'service="gateway"', 'state="up"') == 1
        assert agent.metric("meshkit_target_status", 'service="other"', 'state="unknown"') == 1
        assert agent.metric("meshkit_agent_unhealthy") == 0
        assert {window["series"]["service"] for window in agent.ask("/results?probe=network&to=eks")["windows"]} == {
            "gateway",
            "other",
        }
        assert agent.ask("/results?to=gke")["windows"] == []
        recent = agent.ask("/recent")
        rows = {row[recent["columns"].index("service")]: row for row in recent["rows"]}
        assert rows["gateway"][recent["columns"].index("failing")] == 0
        assert rows["other"][recent["columns"].index("failing")] >= 5
        assert agent.get("/health")[0] == 200
        assert agent.end() == 0


def test_pages_contain_no_addresses(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "samples")
        assert b"127.0.0.1" not in agent.get("/metrics")[1]
        until(lambda: agent.ask("/results?since=99999999999")["windows"], "the open window, which has no end yet")
        assert agent.get("/results?since=yesterday")[0] == 400
        assert agent.get("/nothing")[0] == 404


def test_new_schedule_does_not_interrupt_unchanged_probes(
    agent: Agent, kubernetes: FakeKubernetes, target: int
) -> None:
    kept = probe("kept", target, interval_s=0.02)
    kubernetes.schedule([kept, probe("old", target, service="old")])
    with agent.running():
        until(lambda: agent.sent("old") and agent.sent() > 20, "both are probed")
        sent = agent.sent()
        kubernetes.schedule([kept, probe("new", target, service="new")])
        until(lambda: agent.metric("meshkit_probes_total", 'service="new"'), "the new one is probed")
        assert agent.metric("meshkit_probes_total", 'service="old"') is None
        before = agent.metric("meshkit_probes_total", 'service="gateway"') or 0
        assert before >= sent, "it does not begin anew"
        until(lambda: (agent.metric("meshkit_probes_total", 'service="gateway"') or 0) > before + 10, "it goes on")
        kubernetes.maps.clear()
        until(lambda: agent.ask("/health")["schedule"]["probes"] == 0, "without a schedule nothing is probed")
        assert agent.get("/health")[0] == 200


def test_killed_prober_is_restarted(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "samples")
        os.kill(agent.ask("/health")["prober"]["pid"], signal.SIGKILL)
        until(lambda: agent.metric("meshkit_prober_restarts_total") == 1, "it is started again")
        before = agent.sent()
        until(lambda: agent.sent() > before, "it probes again, by the same schedule")
        assert any(event["event"] == "prober_ended" and event["status"] == -9 for event in agent.events)


@needs_linux("signals to threads")
def test_agent_ends_if_another_thread_receives_sigterm(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        assert agent.process
        until(lambda: agent.sent() > 5, "samples")
        signal_other_thread(agent.process.pid, signal.SIGTERM)
        assert agent.process.wait(DEADLINE_S) == 0


@needs_linux("/proc")
def test_prober_ends_with_daemon(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "samples")
        child = agent.ask("/health")["prober"]["pid"]
        agent.end(signal.SIGKILL)
        until(lambda: not Path(f"/proc/{child}").exists() or _is_zombie(child), "the prober has ended")


def _is_zombie(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def test_results_survive_kill(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)], window_s=0.5)
    with agent.running():
        until(lambda: _stored(kubernetes) > 5, "a window is stored")
        before = _stored(kubernetes)
        agent.end(signal.SIGKILL)
    with agent.running():
        until(lambda: _closed(agent) >= before, "the new agent has the results")


def _closed(agent: Agent) -> int:
    """Return the number of samples in complete windows."""
    answer = agent.ask("/results")
    ended = [w for w in answer["windows"] if w["begin"] + w["width_s"] < answer["now"] - 0.01]
    return sum(sum(w["reasons"].values()) for w in ended)


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param((500, b"{}"), id="internal errors"),
        pytest.param((503, b"<html>"), id="unavailable"),
        pytest.param((200, b"<html>it works</html>"), id="garbage"),
        pytest.param((200, b"[]"), id="JSON that is not a object"),
        pytest.param((200, b'{"items": 3}'), id="an object that is not a list"),
        pytest.param((401, b"{}"), id="a token that has expired"),
    ],
)
def test_results_are_stored_after_api_server_failure(
    agent: Agent, kubernetes: FakeKubernetes, target: int, fault: tuple[int, bytes]
) -> None:
    kubernetes.schedule([probe("up", target)], window_s=0.5)
    healthy = kubernetes.fault
    with agent.running():
        until(lambda: _stored(kubernetes) > 5, "results are stored")
        kubernetes.fault = lambda _method, _path: fault
        until(lambda: "flush" in agent.ask("/health")["failures"], "the failure is told")
        before = agent.sent()
        until(lambda: agent.sent() > before + 10, "probing goes on")
        missed = _closed(agent)
        kubernetes.fault = healthy
        until(lambda: _stored(kubernetes) >= missed, "what was missed is stored")
        until(lambda: not agent.ask("/health")["failures"], "all is well")
        assert agent.ask("/health")["schedule"]["probes"] == 1


def test_agent_without_api_server_uses_copy_of_schedule(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "samples")
        agent.end()
    kubernetes.fault = lambda _method, _path: (503, b"")
    with agent.running():
        before = agent.sent()
        until(lambda: agent.sent() > before + 5, "it probes")


def test_agent_resolves_conflicts(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    kubernetes.schedule([probe("up", target)], window_s=0.5)
    with agent.running():
        until(lambda: _stored(kubernetes) > 5, "results are stored")
        with kubernetes.lock:
            for name in [name for name in kubernetes.maps if name.startswith("mesh-probe-results-")]:
                kubernetes.set(name, kubernetes.maps[name])  # another version
        before = _stored(kubernetes)
        until(lambda: _stored(kubernetes) > before + 5, "results are stored again")


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("{", id="malformed JSON"),
        pytest.param("[]", id="no object"),
        pytest.param('{"probes": 3}', id="no list"),
        pytest.param('{"probes": [], "window_s": 0}', id="windows of no width"),
    ],
)
def test_invalid_schedule_is_ignored(agent: Agent, kubernetes: FakeKubernetes, target: int, text: str) -> None:
    kubernetes.schedule([probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "samples")
        kubernetes.set("mesh-probe-schedule", {"data": {"probes.json": text}})
        until(lambda: "schedule" in agent.ask("/health")["failures"], "it is told")
        before = agent.sent()
        until(lambda: agent.sent() > before + 5, "the last good one goes on")


def test_invalid_probe_does_not_affect_others(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    bad: dict[str, Any] = probe("bad", target) | {"mechanism": "quic"}
    kubernetes.schedule([bad, probe("up", target)])
    with agent.running():
        until(lambda: agent.sent() > 5, "the good one is probed")
        assert "unknown mechanism quic" in agent.ask("/health")["schedule"]["rejected"]["bad"]
        assert agent.metric("meshkit_schedule_rejected_probes") == 1


def test_agent_uses_renewed_service_account_token(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    with agent.running():
        kubernetes.tokens = {"renewed"}
        until(lambda: "schedule" in agent.ask("/health")["failures"], "the old token is refused")
        agent.token.write_text("renewed")
        kubernetes.schedule([probe("up", target)])
        until(lambda: agent.sent() > 5, "the schedule is read with the new one")


def test_results_are_stored_when_api_server_is_available_again(tmp_path: Path, target: int) -> None:
    folder = tmp_path / "away"
    folder.mkdir()
    kubernetes = FakeKubernetes()
    kubernetes.schedule([probe("up", target)], window_s=0.5)
    with serving(kubernetes, folder):
        agent = Agent(tmp_path, kubernetes)
    with agent.running():
        until(lambda: "schedule" in agent.ask("/health")["failures"], "nobody listens")
        with serving(kubernetes, folder):
            until(lambda: _stored(kubernetes) > 5, "results are stored")


def test_requests_under_load_lose_no_samples(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    # HTTP requests to the agent must not prevent probes. scripts/bench-probes measures whether probes are late.
    kubernetes.schedule([probe(f"p{n}", target, interval_s=1.0, service=f"s{n}") for n in range(400)], window_s=5)
    with agent.running():
        until(lambda: (agent.metric("meshkit_probes_total") or 0) > 400, "every target was probed")
        sent = agent.metric("meshkit_probes_total") or 0
        while (agent.metric("meshkit_probes_total") or 0) < sent + 800:
            assert agent.get("/results")[0] == 200
        assert agent.metric("meshkit_probes_skipped_total") == 0


def test_expected_refusal_does_not_affect_target_status(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    refused = {"expect": ["refused"]}
    kubernetes.schedule(
        [
            probe("closed", responders.closed_port(), service="closed") | refused,
            probe("open", target, service="open") | refused,
            probe("plain", target, service="plain"),
        ]
    )
    with agent.running():
        until(lambda: agent.metric("probe_success", 'service="closed"') == 1, "the refusal is what is expected")
        until(lambda: agent.metric("probe_success", 'service="open"') == 0, "what passes is the failure")
        until(lambda: agent.metric("meshkit_target_status", 'service="plain"', 'state="up"') == 1, "it is judged")
        assert agent.metric("meshkit_target_status", 'service="closed"', 'state="unknown"') is None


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
