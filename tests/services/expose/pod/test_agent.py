"""Test how the proxy's agent handles the errors of its tasks, and when it is ready."""

from http.client import BadStatusLine

import pytest

from meshkit.base.pod import log
from meshkit.base.pod.errors import ProgramError
from meshkit.services.expose.pod import envoy, readers
from meshkit.services.expose.pod.agent import FIRST_POLLS, Agent
from meshkit.services.expose.pod.peers import PeerReport, PeerWatcher
from meshkit.services.expose.pod.state import Applied
from meshkit.services.expose.pod.view import View

VIEW = View(config={"peers": {"peer": {}}}, rules={"version": 1}, leaf={"CertPEM": ""}, slices=[], intentions=[])


@pytest.fixture
def agent(monkeypatch):
    monkeypatch.setattr(log, "_BUGS", log.BugLog())
    made = Agent()
    made.state.set_applied(Applied(VIEW))
    return made


@pytest.mark.parametrize(
    ("error", "text", "stacks"),
    [
        (ProgramError("HTTP 403"), "HTTP 403", 0),
        (TimeoutError("timed out"), "timed out", 0),
        (BadStatusLine("private"), "BadStatusLine", 0),
        (KeyError("private"), "KeyError", 1),
    ],
)
def test_task_has_its_error_until_it_works_and_only_bugs_log_a_stack(agent, capsys, error, text, stacks):
    def fail():
        raise error.with_traceback(None)

    assert not any(agent.run_task("dns", fail) for _ in range(5))
    assert agent.state.get().errors == {"dns": text}
    assert agent.run_task("dns", lambda: None)
    assert agent.state.get().errors == {}
    logged = capsys.readouterr().err
    assert (logged.count(" in fail"), logged.count(f"dns: {text}\n"), "private" in logged) == (stacks, 1, False)


def test_peer_is_polled_after_a_bug_and_until_it_is_removed(agent, capsys, monkeypatch):
    state = agent.state
    seen = []

    def poll(_):
        seen.append(state.get().peers["peer"].polls)
        if len(seen) == 1:
            raise KeyError("private")
        if len(seen) == 3:
            state.set_applied(Applied())
        return PeerReport(polls=len(seen))

    monkeypatch.setattr(PeerWatcher, "poll", poll)
    monkeypatch.setattr(readers, "SPARE_POLL_S", 0)

    readers.watch_peer(state, "peer", state.get().peers["peer"])

    assert (seen, state.get().peers) == ([0, 0, 2], {})
    assert " in poll" in capsys.readouterr().err


def test_proxy_waits_for_first_polls_and_then_stays_ready(agent, monkeypatch):
    monkeypatch.setattr(envoy, "find_unapplied", lambda _: [])
    found = []
    for polls in (FIRST_POLLS, FIRST_POLLS + 1, 0):
        agent.state.update_peer("peer", before=agent.state.get().peers["peer"], after=PeerReport(polls=polls))
        found.append(agent.is_ready())
    assert found == [False, True, True]
