"""Test comparing the results of several agents."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from meshkit.probes.pod import peer_results
from meshkit.probes.pod.peer_results import PeerResults, read_rows
from meshkit.probes.probe_report import TargetStatus
from probes import responders
from probes.pod.agents import Agent, probe, until
from probes.pod.servers import FakeKubernetes, serving

TARGET = ("zks", "web", "mesh")


def row(*, reached: bool, reason: str = "timeout_connect") -> list[Any]:
    """Return an agent's results for the target, as in ``recent.COLUMNS``."""
    return [*TARGET, 1.0, 9, *((0, 0, 0.0, "") if reached else (9, 9, 1.0, reason)), None]


Peer = Callable[[Any], str]


@pytest.fixture
def peer() -> Iterator[Peer]:
    """Return a function that starts a peer agent with a fixed response and returns the agent's URL."""
    with ExitStack() as stack:

        def start(answer: Any) -> str:
            body = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
            reply = b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)

            def serve(connection: Any) -> None:
                connection.recv(4096)
                connection.sendall(reply)

            return f"http://127.0.0.1:{stack.enter_context(responders.tcp(serve))}/recent"

        yield start


def recent(source: str, *rows: list[Any], **changes: Any) -> dict[str, Any]:
    """Return the page /recent of a peer."""
    return {"source": source, "now": time.time(), "unhealthy": "", "rows": rows} | changes


def _state(looking: PeerResults, *, reached: bool, unhealthy: str = "") -> str:
    (status,) = looking.evaluate(read_rows([row(reached=reached)]), unhealthy, {TARGET})
    return status.state


def test_status_distinguishes_path_and_target(peer: Peer) -> None:
    looking = PeerResults("aks", {"eks": peer(recent("eks", row(reached=True))), "gke": peer(recent("gke"))})
    assert _state(looking, reached=False) == "unknown"
    assert looking.fetch() == {}
    assert _state(looking, reached=False) == "path down"
    assert _state(looking, reached=True) == "up"
    down = PeerResults("aks", {"eks": peer(recent("eks", row(reached=False)))})
    down.fetch()
    assert _state(down, reached=False) == "target down"
    assert _state(down, reached=True) == "up"  # only the agent in eks can tell about this path


def test_status_is_unknown_for_unhealthy_agent(peer: Peer) -> None:
    looking = PeerResults("aks", {"eks": peer(recent("eks", row(reached=True)))})
    looking.fetch()
    assert _state(looking, reached=False, unhealthy="9 of 9 probes started late") == "unknown"


def test_unhealthy_peer_is_ignored(peer: Peer) -> None:
    looking = PeerResults("aks", {"eks": peer(recent("eks", row(reached=True), unhealthy="9 of 9 probes late"))})
    assert looking.fetch() == {}
    assert _state(looking, reached=False) == "unknown"


def test_own_faults_say_nothing_about_target() -> None:
    assert read_rows([row(reached=False, reason="no_identity")]) == {}


def test_metrics_contain_one_state_per_target() -> None:
    families = peer_results.families("aks", [TargetStatus(*TARGET, "path down", ("aks",))], "late")
    states, unhealthy = (family.points for family in families)
    assert [dict(labels)["state"] for labels, value in states if value] == ["path down"]
    assert unhealthy[0][1] == 1


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        pytest.param(b"", "invalid results", id="nothing"),
        pytest.param(b"<html>it works</html>", "invalid results", id="a web page"),
        pytest.param(b"[" * 100_000, "invalid results", id="nested too deeply"),
        pytest.param([], "invalid results", id="a list"),
        pytest.param({"source": "eks"}, "invalid results", id="half a page"),
        pytest.param(recent("gke"), "another agent", id="another agent"),
        pytest.param(recent("eks", now=0), "old", id="of 1970"),
        pytest.param(recent("eks", now="today"), "invalid results", id="without a time"),
        pytest.param(lambda: recent("eks", [3]), "invalid results", id="invalid rows"),
    ],
)
def test_invalid_and_old_results_are_ignored(peer: Peer, answer: Any, said: str) -> None:
    looking = PeerResults("aks", {"eks": peer(answer() if callable(answer) else answer)})  # created now, as results age
    assert said in looking.fetch()["eks"]
    assert _state(looking, reached=False) == "unknown"


def test_results_of_unavailable_peer_expire(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    looking = PeerResults("aks", {"eks": peer(recent("eks", row(reached=True)))})
    looking.fetch()
    assert _state(looking, reached=False) == "path down"
    begin = time.monotonic()
    monkeypatch.setattr(peer_results, "monotonic", lambda: begin + peer_results.OLD_S + 1)
    assert _state(looking, reached=False) == "unknown"


def test_slow_peer_is_ignored_after_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_results, "TIMEOUT_S", 0.3)

    def silent(connection: Any) -> None:
        while connection.recv(4096):
            pass

    def dripping(connection: Any) -> None:
        connection.recv(4096)
        connection.sendall(b"HTTP/1.0 200 OK\r\n")
        connection.settimeout(0.05)
        while True:
            connection.sendall(b"x: y\r\n")
            try:
                if not connection.recv(1):
                    return
            except TimeoutError:
                pass

    with responders.tcp(silent) as one, responders.tcp(dripping) as other:
        looking = PeerResults("aks", {"eks": f"http://127.0.0.1:{one}/", "gke": f"http://127.0.0.1:{other}/"})
        failed = looking.fetch()
    assert set(failed) == {"eks", "gke"}
    assert all("timed out" in why for why in failed.values())


def test_two_agents_distinguish_path_and_target(tmp_path: Path, target: int) -> None:
    kubernetes = {"aks": FakeKubernetes(), "eks": FakeKubernetes()}
    down = responders.closed_port()
    with ExitStack() as stack:
        agents = {}
        for name, fake in kubernetes.items():
            folder = tmp_path / name
            folder.mkdir()
            stack.enter_context(serving(fake, folder))
            agents[name] = Agent(folder, fake)
            agents[name].settings |= {"source": name, "peers_s": 0.2}
            fake.schedule([_as(name, "both", down), _as(name, "path", down if name == "aks" else target)])
        stack.enter_context(agents["eks"].running())
        agents["aks"].settings["peers"] = {"eks": f"http://127.0.0.1:{agents['eks'].port}/recent"}
        stack.enter_context(agents["aks"].running())
        metric = agents["aks"].metric
        until(lambda: metric("meshkit_target_status", 'service="both"', 'state="target down"') == 1, "target down")
        until(lambda: metric("meshkit_target_status", 'service="path"', 'state="path down"') == 1, "path down")


def test_agent_asks_peers_only_with_a_schedule(tmp_path: Path) -> None:
    fake = FakeKubernetes()
    with serving(fake, tmp_path):
        agent = Agent(tmp_path, fake)
        down = responders.closed_port()
        agent.settings |= {"peers": {"eks": f"http://127.0.0.1:{down}/recent"}, "peers_s": 0.05}
        with agent.running():
            until(lambda: agent.metric("meshkit_results_flushed_timestamp_seconds"), "the first tasks")
            fake.schedule([probe("gateway", down)])
            until(lambda: "peers_unavailable" in str(agent.events), "a failed request")
    names = [each["event"] for each in agent.events if each.get("probes") or each.get("peers")]
    assert names == ["schedule", "peers_unavailable"]


def _as(source: str, service: str, port: int) -> dict[str, Any]:
    wire = probe(service, port, service=service)
    wire["series"] |= {"source": source, "destination": "zks"}
    return wire
