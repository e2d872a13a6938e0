"""Test the deadlines of polls on a virtual clock."""

from types import SimpleNamespace

import pytest

from meshkit.base.pod.errors import RequestError
from meshkit.services.expose.pod import peers

NEAR_S = 0.02
SILENT_S = 1000
USUAL_DEADLINE = pytest.approx(peers.TIMEOUT_S + 3 * NEAR_S)


class Link:
    """A connection to a peer, and the clock."""

    now = 1.0
    rtt_s = NEAR_S

    def request(self, _path, *, timeout_s, **_):
        self.now += min(self.rtt_s, timeout_s + 1e-9)
        if self.rtt_s > timeout_s:
            raise RequestError("timed out") from TimeoutError()
        return SimpleNamespace(status=304, headers={})

    def close(self):
        pass

    def run_in_parallel(self, thread):
        began = self.now
        thread.run()
        self.now = began


@pytest.fixture
def poll(monkeypatch):
    """Return a function that polls with a round trip, and returns the last problem and duration."""
    link = Link()
    monkeypatch.setattr(peers, "time", SimpleNamespace(monotonic=lambda: link.now))
    monkeypatch.setattr(peers, "_create_connection", lambda: link)
    monkeypatch.setattr(peers.PatientPoll, "start", lambda thread: link.run_in_parallel(thread))  # noqa: PLW0108 - a method
    watcher = peers.PeerWatcher("peer")

    def run(rtt_s, times=1):
        link.rtt_s = rtt_s
        for _ in range(times):
            began = link.now
            report = watcher.poll()
        return report.problem, link.now - began

    run(NEAR_S, 40)
    return run


@pytest.mark.parametrize(("rtt_s", "times"), [(0.6, 3), (1.2, 15)])
def test_deadline_allows_new_connection_on_slower_link(poll, rtt_s, times):
    poll(rtt_s, times)
    assert poll(3 * rtt_s)[0] == ""
    poll(NEAR_S)
    assert poll(SILENT_S) == (peers.UNREACHABLE, USUAL_DEADLINE)


@pytest.mark.parametrize(("rtt_s", "times"), [(0.9, 2), (SILENT_S, 100)])
def test_late_responses_and_outages_keep_deadline(poll, rtt_s, times):
    poll(rtt_s, times)
    assert poll(SILENT_S) == (peers.UNREACHABLE, USUAL_DEADLINE)
