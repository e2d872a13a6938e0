"""Test how the relay shares its memory, and how it counts connections."""

import resource

import pytest

from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.relay_contract import Ending, Tally
from meshkit.services.expose.pod.relay.relay_state import MAX_ENDINGS, MEMORY_REFUSAL, Ledger, Memory

CALLED = "to.db.5432.eks"
ENDING = Ending(
    key="db.5432",
    side="calling",
    datacenter="eks",
    at=0.0,
    duration_s=1.0,
    connect_s=0.07,
    downstream="192.0.2.1",
    upstream="192.0.2.2",
    request_bytes=10,
    response_bytes=200,
    reason="",
    was_open=True,
    is_ended_by_caller=True,
)


@pytest.mark.parametrize(
    ("flooded_bytes", "tight", "is_full", "is_exhausted"),
    [
        (350, [], False, False),
        (450, ["flooding"], False, False),
        (600, ["flooding", "modest", "new"], True, False),
        (800, ["flooding", "modest", "new"], True, True),
    ],
)
def test_flooding_owner_is_refused_before_the_others(flooded_bytes, tight, is_full, is_exhausted):
    memory = Memory(1000)
    memory.add("modest", 50)
    memory.add("flooding", flooded_bytes)
    assert [owner for owner in ("flooding", "modest", "new") if memory.is_tight(owner)] == tight
    assert (memory.is_full, memory.is_exhausted) == (is_full, is_exhausted)


def test_returned_memory_no_longer_counts_for_its_owner():
    memory = Memory(1000)
    memory.add("first", 900)
    memory.add("first", -900)
    memory.add("second", 500)
    assert (memory.used_bytes, memory.is_tight("first"), memory.is_tight("second")) == (500, False, True)


@pytest.mark.parametrize(("share", "expected"), [(0.5, (False, False)), (0.95, (True, False)), (1, (True, True))])
def test_open_files_are_limited_like_memory(share, expected):
    most_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    memory = Memory(1000, sockets=range(int(share * most_files)))
    assert (memory.is_tight("any"), memory.is_exhausted) == expected


@pytest.mark.parametrize(
    ("reason", "was_open", "errors", "resets"),
    [("", True, 0, 0), (Reason.RESET, True, 0, 1), (Reason.CUT, True, 1, 1), (Reason.REFUSED, False, 1, 0)],
    ids=["clean end", "reset of an application", "cut", "refusal"],
)
def test_reason_decides_on_errors_and_resets(reason, was_open, errors, resets):
    ledger = Ledger()
    ledger.add(ENDING._replace(reason=reason, was_open=was_open))
    expected = Tally(requests=1, errors=errors, resets=resets, sent_bytes=10, received_bytes=200, open=0)
    assert ledger.read([]) == {CALLED: expected}


def test_open_connection_counts_once_in_each_reading():
    ledger = Ledger()
    ledger.add(ENDING)
    expected = Tally(requests=2, errors=0, resets=0, sent_bytes=20, received_bytes=400, open=1)
    assert ledger.read([ENDING]) == ledger.read([ENDING]) == {CALLED: expected}
    ledger.add(ENDING)
    assert ledger.read([]) == {CALLED: expected | {"open": 0}}


def test_opening_connection_is_no_request_yet():
    tally = Ledger().read([ENDING._replace(was_open=False)])[CALLED]
    assert (tally["requests"], tally["open"]) == (0, 1)


def test_served_connections_of_all_callers_add_up():
    ledger = Ledger()
    for datacenter in ("aks", "eks"):
        ledger.add(ENDING._replace(side="serving", datacenter=datacenter))
    assert {name: each["requests"] for name, each in ledger.read([]).items()} == {"app.db.5432": 2}


def test_unread_endings_are_bounded_but_stay_counted():
    ledger = Ledger()
    for _ in range(MAX_ENDINGS + 1):
        ledger.add(ENDING)
    assert (len(ledger.endings), ledger.read([])[CALLED]["requests"]) == (MAX_ENDINGS, MAX_ENDINGS + 1)


def test_counts_of_removed_ports_and_peers_are_dropped():
    ledger = Ledger()
    ledger.add(ENDING)
    ledger.add(ENDING._replace(key="old.80"))
    kept = [MEMORY_REFUSAL, f"cluster.{CALLED}.upstream_cx_overflow"]
    ledger.events.update([*kept, "cluster.peer.old.upstream_cx_connect_fail"])

    ledger.keep({CALLED})

    assert (list(ledger.read([])), list(ledger.events)) == ([CALLED], kept)


def test_transfers_of_an_owner_divide_its_windows():
    memory = Memory(16_000)
    memory.add_transfers("many", 10)
    memory.add_transfers("one", 1)
    assert [memory.get_window(owner) for owner in ("many", "one", "idle")] == [100, 1000, 1000]
    memory.add_transfers("many", -8)
    assert memory.get_window("many") == 500
