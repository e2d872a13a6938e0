"""Test when a proxy withdraws, and when it counts a peer's handshakes as unreliable."""

from contextlib import suppress

import pytest

from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod import envoy_control, relay_control, withdrawal
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.detours import MAX_GAP_S, HandshakeTracker
from meshkit.services.expose.pod.peer_routing import PeerReport
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.relay.relay_contract import RETIRE, SERVE, Status
from meshkit.services.expose.pod.withdrawal import Reach, find_reason

PROMPT = PeerReport(problem="", rtt_s=0.07, usual_rtt_s=0.08)
VIEW = View(config={"peers": {"peer": {}}})


@pytest.mark.parametrize(
    ("sibling", "reason"),
    [
        (Reach(works={"web.80": 1}, fails={}, is_withdrawn=False), "timed out"),
        (Reach(works={"web.80": 9}, fails={}, is_withdrawn=False), ""),
        (Reach(works={}, fails={"web.80": "timed out"}, is_withdrawn=False), ""),
        (Reach(works={"web.80": 1}, fails={"api.80": "timed out"}, is_withdrawn=False), ""),
        (Reach(works={"web.80": 1}, fails={}, is_withdrawn=True), ""),
    ],
    ids=["better", "outdated", "same fault", "other fault", "withdrawn"],
)
def test_proxy_withdraws_only_for_a_better_sibling(sibling, reason):
    own = Reach(works={"api.80": 0}, fails={"web.80": "timed out"}, is_withdrawn=False)
    assert find_reason(own, {"web.80": 5}, sibling) == reason


@pytest.mark.parametrize("is_silent", [True, False], ids=["silent", "full"])
def test_proxy_with_a_faulty_relay_withdraws_and_returns(monkeypatch, is_silent):
    state = SharedState()
    state.record(has_started=True)
    requests = []

    def read_status(request):
        requests.append(request)
        is_faulty = len(requests) <= withdrawal.ROUNDS
        if is_faulty and is_silent:
            raise RequestError("the relay doesn't respond")
        return Status(version="", streams=0, is_full=is_faulty)

    sibling = Reach(works={withdrawal.ENVOY: 0}, fails={}, is_withdrawn=False)
    monkeypatch.setattr(relay_control, "read_status", read_status)
    monkeypatch.setattr(envoy_control, "request_admin", lambda *_: "")
    monkeypatch.setattr(withdrawal, "_test_envoy", lambda: "")
    monkeypatch.setattr(withdrawal, "_read_siblings", lambda _: [sibling])
    withdrawer = withdrawal.Withdrawer(state)

    def run_tasks():
        with suppress(RequestError):
            withdrawal.check_relay(state)
        withdrawer()

    for _ in range(withdrawal.ROUNDS):
        run_tasks()
    assert state.get().withdrawn.startswith("the relay ")

    run_tasks()
    run_tasks()
    assert (state.get().withdrawn, requests[-3:]) == ("", [SERVE, RETIRE, SERVE])


@pytest.mark.parametrize(
    ("cluster", "report", "is_unreliable"),
    [
        ("peer.peer", PROMPT, True),
        ("app.web.80", PROMPT, False),
        ("peer.peer", PeerReport(problem="", rtt_s=0.07, usual_rtt_s=0.5), False),
        ("peer.peer", PeerReport(rtt_s=0.07, usual_rtt_s=0.08), False),
    ],
    ids=["bad replica", "refusing application", "overload", "outage"],
)
def test_only_lasting_failures_with_a_prompt_peer_count(cluster, report, is_unreliable):
    tracker = HandshakeTracker()

    def add(now, failures):
        counters = {f"cluster.{cluster}.upstream_cx_connect_fail": failures}
        return bool(tracker.add(VIEW, {"peer": report}, counters, now))

    assert not any(add(now, failures=now + 1) for now in range(0, 12, 2))
    assert add(12, failures=20) == is_unreliable
    assert not add(12 + MAX_GAP_S, failures=20)
