"""Test when a proxy withdraws, and when it counts a peer's handshakes as unreliable."""

import pytest

from meshkit.services.expose.pod.detours import MAX_GAP_S, HandshakeTracker
from meshkit.services.expose.pod.peer_routing import PeerReport
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.withdrawal import Reach, find_reason

PROMPT = PeerReport(problem="", rtt_s=0.07, usual_rtt_s=0.08)
PORTS = [{"key": f"{name}.80", "name": name, "protocol": name, "peers": {"eks": "peer"}} for name in ("http", "tcp")]
VIEW = View(config={"peers": {"peer": {}}, "imports": PORTS})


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


@pytest.mark.parametrize(
    ("protocol", "report", "is_unreliable"),
    [
        ("http", PROMPT, True),
        ("tcp", PROMPT, False),
        ("http", PeerReport(problem="", rtt_s=0.07, usual_rtt_s=0.5), False),
        ("http", PeerReport(rtt_s=0.07, usual_rtt_s=0.08), False),
    ],
    ids=["bad replica", "refusing application", "overload", "outage"],
)
def test_only_lasting_failures_with_a_prompt_peer_count(protocol, report, is_unreliable):
    tracker = HandshakeTracker()

    def add(now, failures):
        counters = {f"cluster.to.{protocol}.80.eks.upstream_cx_connect_fail": failures}
        return bool(tracker.add(VIEW, {"peer": report}, counters, now))

    assert not any(add(now, failures=now + 1) for now in range(0, 12, 2))
    assert add(12, failures=20) == is_unreliable
    assert not add(12 + MAX_GAP_S, failures=20)
