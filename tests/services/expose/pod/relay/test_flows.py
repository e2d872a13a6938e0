"""Test the protocol of streams. The properties are the assertions of ``flow_model``."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.services.expose.pod.relay import byte_queues, flows, frames
from meshkit.services.expose.pod.relay.flows import (
    FIRST_WINDOW,
    MAX_WINDOW,
    OVERDRAFT,
    SERVER_OVERDRAFT,
    CallingFlow,
    Flow,
    ServingFlow,
    StreamTable,
)
from meshkit.services.expose.pod.relay.frames import POSITION, POSITIONS, ProtocolError, Reason, Request
from services.expose.pod.relay.flow_model import FAILURES, IDENTITY, LOSSES, WORK, Model, create_request

SEEDS = st.integers(0, 1 << 32)
STEPS = st.integers(0, 6).map(lambda count: 100 * count + 20)
REQUEST = create_request(b"a" * 16)
INSTANCE = b"instance"


class Frames(list[tuple[int, bytes]]):
    """An output that stores its frames."""

    def __call__(self, kind: int, payload: bytes) -> None:
        self.append((kind, payload))

    def __bool__(self) -> bool:
        return True


@pytest.fixture
def small_windows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shrink the limits, so that a few steps reach them."""
    sizes = {"FIRST_WINDOW": 16, "MAX_WINDOW": 256, "MAX_STEP": 32, "OVERDRAFT": 32, "SERVER_OVERDRAFT": 64}
    for name, size in sizes.items():
        monkeypatch.setattr(flows, name, size)
    monkeypatch.setattr(byte_queues, "SMALL_BYTES", 4)


def _weigh(faults: Sequence[str]) -> st.SearchStrategy[dict[str, float]]:
    """Return how often each step occurs. Examples differ in this, because frequent faults hide the later states."""
    work = dict.fromkeys(WORK, st.sampled_from((5.0, 1.0, 20.0))) | {"transmit": st.sampled_from((20.0, 5.0, 60.0))}
    return st.fixed_dictionaries(work | dict.fromkeys(faults, st.sampled_from((0.0, 0.2, 1.0, 5.0))))


def _serve(output: Frames) -> ServingFlow:
    flow = ServingFlow()
    flow.attach(output, REQUEST)
    return flow


def _call(output: Frames) -> CallingFlow:
    flow = CallingFlow(REQUEST)
    flow.attach(output)
    return flow


def _find(table: StreamTable[ServingFlow], identity: str, request: Request) -> ServingFlow | None:
    if flow := table.find(identity, request, lambda flow: flow):
        flow.attach(Frames(), request)
    return flow


@pytest.mark.usefixtures("small_windows")
@given(SEEDS, _weigh(LOSSES), STEPS)
def test_streams_are_complete_although_lanes_are_lost(seed: int, weights: dict[str, float], steps: int) -> None:
    model = Model(seed)
    model.run(weights, steps)
    assert all(each.has_seen_end for each in (*model.calling, *model.serving))


@pytest.mark.usefixtures("small_windows")
@given(SEEDS, _weigh((*LOSSES, "reset", "refuse")), STEPS)
def test_reset_follows_all_bytes_although_lanes_are_lost(seed: int, weights: dict[str, float], steps: int) -> None:
    Model(seed).run(weights, steps)


@pytest.mark.usefixtures("small_windows")
@given(SEEDS, _weigh((*LOSSES, *FAILURES)), STEPS)
def test_cut_stream_never_looks_complete(seed: int, weights: dict[str, float], steps: int) -> None:
    Model(seed).run(weights, steps)


def test_window_grows_to_its_limit_while_application_keeps_up() -> None:
    output = Frames()
    flow = _serve(output)
    flow.open()
    part = bytes(FIRST_WINDOW // 4)
    for _ in range(2 * MAX_WINDOW // len(part)):
        flow.receive(frames.DATA, part)
        flow.mark_delivered(len(part))
    position, limit = POSITIONS.unpack(output[-1][1])
    assert limit - position == MAX_WINDOW


def test_sender_keeps_at_most_one_window_whatever_its_credit() -> None:
    flow = _serve(Frames())
    flow.receive(frames.CREDIT, POSITIONS.pack(0, (1 << 64) - 1))
    assert flow.room == MAX_WINDOW


def test_refused_stream_gives_no_new_credit() -> None:
    flow = _serve(Frames())
    flow.receive(frames.DATA, bytes(FIRST_WINDOW))
    flow.reset(Reason.BUSY)
    output = Frames()
    flow.attach(output, REQUEST._replace(turn=1))
    assert [POSITIONS.unpack(payload)[1] for kind, payload in output if kind == frames.CREDIT] == [FIRST_WINDOW]


def test_serving_flow_answers_open_while_application_has_not_accepted() -> None:
    assert _serve(Frames()).needs_confirmation


def test_bytes_that_arrived_before_opening_are_confirmed_again() -> None:
    flow = _serve(Frames())
    flow.receive(frames.DATA, b"early")
    flow.confirm()  # the caller keeps the bytes, because a refusal can still follow
    flow.open()
    assert flow.needs_confirmation


def test_caller_that_gives_up_sends_reset_that_it_has_held_back() -> None:
    output = Frames()
    flow = _call(output)
    flow.reset(Reason.RESET)
    assert output[1:] == []
    flow.give_up(Reason.CUT)
    assert output[1:] == [(frames.RESET, b"reset")]


@pytest.mark.parametrize(
    "received",
    [
        [(frames.END, b""), (frames.DATA, b"a")],
        [(frames.END, b""), (frames.DONE, b"")],
        [(frames.CREDIT, POSITIONS.pack(1, FIRST_WINDOW))],
        [(frames.CREDIT, b"short")],
        [(frames.RESUMED, POSITION.pack(0))],
        [(frames.UNKNOWN, b"")],
    ],
    ids=["after end", "early done", "unsent position", "short credit", "resumed", "unknown"],
)
def test_flows_reject_impossible_frame(received: list[tuple[int, bytes]]) -> None:
    calling = _call(Frames())
    calling.receive(frames.OPENED, b"")
    both: tuple[Flow, Flow] = (calling, _serve(Frames()))
    for flow in both:
        for frame in received[:-1]:
            flow.receive(*frame)
        with pytest.raises(ProtocolError):
            flow.receive(*received[-1])


def test_flows_accept_other_sides_overdraft_and_no_byte_more() -> None:
    calling = _call(Frames())
    calling.receive(frames.OPENED, b"")
    for flow, overdraft in ((calling, SERVER_OVERDRAFT), (_serve(Frames()), OVERDRAFT)):
        flow.receive(frames.DATA, bytes(FIRST_WINDOW + overdraft))
        with pytest.raises(ProtocolError):
            flow.receive(frames.DATA, b"a")


@pytest.mark.parametrize("kind", [frames.DATA, frames.END])
def test_caller_rejects_answer_before_stream_is_open(kind: int) -> None:
    with pytest.raises(ProtocolError):
        _call(Frames()).receive(kind, b"a")


def test_table_gives_no_stream_to_another_identity() -> None:
    table = StreamTable[ServingFlow](INSTANCE)
    flow = _find(table, IDENTITY, REQUEST)
    again = REQUEST._replace(instance=INSTANCE, turn=1)
    assert _find(table, "other", again._replace(is_known=True)) is None
    assert _find(table, "other", again) is not flow
    assert _find(table, IDENTITY, again) is flow


def test_table_forgets_finished_streams_of_the_identity_with_most(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flows, "MAX_TOMBSTONES", 5)
    table = StreamTable[ServingFlow](INSTANCE)
    flood = [create_request(number.to_bytes(16)) for number in range(10)]
    for identity, request in [(IDENTITY, REQUEST), *(("other", each) for each in flood)]:
        assert _find(table, identity, request._replace(instance=INSTANCE, turn=1))
        table.remove(identity, request.stream_id)
    assert _find(table, IDENTITY, REQUEST) is None
    assert [_find(table, "other", each) is None for each in flood] == [False] * 6 + [True] * 4
