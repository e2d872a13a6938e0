"""Test how the proxy's agent handles the errors of its tasks, and when it is ready."""

from types import SimpleNamespace

import pytest

from meshkit.base.model.exposure import expose_controllers
from meshkit.base.pod.log import ProgramError
from meshkit.services.expose.pod import envoy_control, relay_control, view_readers
from meshkit.services.expose.pod.agent_state import Applied
from meshkit.services.expose.pod.peer_routing import USED_POLL_S, PeerReport, PeerWatcher
from meshkit.services.expose.pod.proxy_agent import FIRST_POLLS, POLL_S, RETRY_S, Agent, ProxyTask
from meshkit.services.expose.pod.proxy_names import CONTROLLER_EXPOSURES
from meshkit.services.expose.pod.proxy_view import View

VIEW = View(config={"peers": {"peer": {}}}, rules={"version": 1}, leaf={"CertPEM": ""}, slices=[], intentions=[])


@pytest.fixture
def agent():
    made = Agent()
    made.state.set_applied(Applied(VIEW))
    return made


def fail():
    raise ProgramError("HTTP 403")


def test_state_has_error_until_task_works(agent):
    ProxyTask(agent.state, "dns", fail).run_once()
    assert agent.state.get().errors == {"dns": "HTTP 403"}
    assert agent.state.get().error_causes == {"dns": "proxies_task_failed"}  # the text decides nothing
    ProxyTask(agent.state, "dns", lambda: None).run_once()
    assert agent.state.get().errors == agent.state.get().error_causes == {}


@pytest.mark.parametrize(("is_complete", "longest_s"), [(False, RETRY_S), (True, POLL_S + RETRY_S)])
def test_backoff_delays_neither_start_nor_recovery(agent, monkeypatch, is_complete, longest_s):
    monkeypatch.setattr(View, "is_complete", is_complete)
    task = ProxyTask(agent.state, "consul", fail)
    assert max(task.run_once() for _ in range(20)) == longest_s


def test_peer_is_polled_after_a_bug_and_until_it_is_removed(agent, logged_bugs, monkeypatch):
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
    monkeypatch.setattr(view_readers, "SPARE_POLL_S", 0)

    view_readers.PeerTask(state, "peer", state.get().peers["peer"]).repeat()

    assert (seen, state.get().peers) == ([0, 0, 2], {})
    assert isinstance(logged_bugs.pop(), KeyError)


def test_proxy_waits_for_first_polls_and_then_stays_ready(agent, monkeypatch):
    monkeypatch.setattr(envoy_control, "find_unapplied", lambda _: [])
    monkeypatch.setattr(relay_control, "find_unapplied", lambda _: [])
    found = []
    for polls in (FIRST_POLLS, FIRST_POLLS + 1, 0):
        agent.state.update_peer("peer", before=agent.state.get().peers["peer"], after=PeerReport(polls=polls))
        found.append(agent.is_ready())
    assert found == [False, True, True]


def test_proxy_without_a_relay_does_not_become_ready(agent, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(envoy_control, "find_unapplied", lambda _: [])
    agent.state.update_peer("peer", before=agent.state.get().peers["peer"], after=PeerReport(polls=FIRST_POLLS + 1))
    assert not agent.is_ready()


def test_proxy_polls_itself_rarely_unless_its_files_change(agent, monkeypatch):
    state = agent.state
    now = [1000.0]
    polled = []
    monkeypatch.setattr(view_readers, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(View, "is_own", lambda *_: True)
    monkeypatch.setattr(PeerWatcher, "poll", lambda _: polled.append(now[0]) or PeerReport(problem=""))
    task = view_readers.PeerTask(state, "peer", state.get().peers["peer"])

    def count_polls(seconds):
        polled.clear()
        for _ in range(int(seconds / USED_POLL_S)):
            now[0] += USED_POLL_S
            task.run_once()
        return len(polled)

    assert count_polls(4) == 2
    state.record(versions={"destination": "new"})
    assert count_polls(4) == 16


def test_only_exposures_of_controllers_have_their_prefix():
    (exposure,) = expose_controllers(["aks"], "clusterset.local")
    assert exposure.full_name.rpartition("/")[0] + "/" == CONTROLLER_EXPOSURES
