"""Test that the proxy's threads share only immutable snapshots."""

import dataclasses
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from types import NoneType, UnionType
from typing import Any, Literal, get_args, get_origin, get_type_hints

from meshkit.services.expose.pod.agent_state import Applied, Observations, SharedState, Snapshot, ViewChanges
from meshkit.services.expose.pod.peer_routing import PeerReport
from meshkit.services.expose.pod.proxy_agent import Agent
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.status_page import DifferingPod, Outcomes, Series

READ_ONLY = (Mapping, Sequence, tuple, frozenset, UnionType)
VALUES = (str, int, float, bool, NoneType, ...)
JSON = (Any, DifferingPod, Outcomes, Series)
WITH_PEER = Applied(View(config={"peers": {"peer": {}}}))


def find_mutable_types(kind):
    is_named_tuple = hasattr(kind, "_fields")
    if is_named_tuple or (dataclasses.is_dataclass(kind) and kind.__dataclass_params__.frozen):
        parts = get_type_hints(kind).values()
    elif get_origin(kind) is Literal:
        return []
    elif get_origin(kind) in READ_ONLY:
        parts = get_args(kind)
    else:
        return [] if kind in (*VALUES, *JSON) else [kind]
    return [found for part in parts for found in find_mutable_types(part)]


def test_snapshot_has_only_read_only_types():
    assert find_mutable_types(Snapshot) == []
    assert find_mutable_types(Mapping[str, list[int]]) == [list[int]]


def test_agent_has_no_other_state():
    assert vars(Agent()).keys() == {"state", "recorder", "tasks"}  # the recorder has its own lock


def test_changes_name_existing_fields():
    only_applied = {"detours", "responsive_peers", "logged_pods"}
    assert get_type_hints(ViewChanges).keys() == get_type_hints(View).keys() - only_applied
    assert get_type_hints(Observations).items() <= get_type_hints(Snapshot).items()


def test_changes_leave_earlier_snapshots_alone():
    state = SharedState()
    before = state.get()

    state.update_view(roots="new")
    state.set_applied(WITH_PEER)
    state.update_peer("peer", before=state.get().peers["peer"], after=PeerReport(polls=1))
    state.set_error("dns", "timed out")
    state.record(name_failures={"web.80": "refused"})
    state.set_started()

    assert before == Snapshot() != state.get()


def test_concurrent_changes_are_all_kept():
    state = SharedState()
    tasks = [str(number) for number in range(500)]

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(state.set_error, tasks, tasks))

    assert state.get().errors.keys() == set(tasks)


def test_report_of_removed_peer_is_ignored_after_its_return():
    state = SharedState()
    state.set_applied(WITH_PEER)
    old = state.get().peers["peer"]
    state.set_applied(Applied())
    state.set_applied(WITH_PEER)

    state.update_peer("peer", before=old, after=PeerReport(problem=""))

    assert state.get().peers == {"peer": PeerReport()}


def test_only_changes_that_need_a_decision_end_the_wait():
    state = SharedState()
    state.set_applied(WITH_PEER)

    def poll(**fields):
        before = state.get().peers["peer"]
        state.update_peer("peer", before=before, after=dataclasses.replace(before, **fields))
        return state.wait_for_change(0)

    assert [poll(polls=1, rtt_s=0.1), poll(timeouts=1), poll(polls=2), poll(problem="")] == [False, True, False, True]
    state.update_view(silent_pods=frozenset({("10.0.0.1", 8443)}))
    assert state.wait_for_change(0)
