"""Test the frames of lanes."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fuzz.mutation import mutate
from fuzz.targets import relay_frames
from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.frames import MAX_CONTROL_BYTES, FrameParser, ProtocolError, Reason, Request

Frame = tuple[int, bytes]

KINDS = st.integers(frames.OPEN, frames.RETIRE) | st.just(frames.DATA)
FRAMES = st.lists(st.tuples(KINDS, st.binary(max_size=20) | st.just(bytes(MAX_CONTROL_BYTES))))
CUTS = st.lists(st.integers(0, 100) | st.integers(0, 5000))
WORDS = st.text(st.characters(min_codepoint=0x21, max_codepoint=0x7E))
REQUESTS = st.builds(
    Request,
    stream_id=st.binary(min_size=16, max_size=16),
    instance=st.binary(min_size=8, max_size=8),
    turn=st.integers(0, (1 << 32) - 1),
    received=st.integers(0, (1 << 64) - 1),
    outage_s=st.integers(0, (1 << 16) - 1),
    is_known=st.booleans(),
    is_http=st.booleans(),
    key=WORDS,
    client=WORDS,
)


def _split_data(found: Iterable[Frame]) -> list[Frame]:
    """Return the frames with one DATA for each byte, because the borders of DATA have no meaning."""
    return [
        (kind, part)
        for kind, payload in found
        for part in ([bytes([byte]) for byte in payload] if kind == frames.DATA else [payload])
    ]


def _parse(data: bytes, cuts: Iterable[int] = ()) -> tuple[list[Frame], bool]:
    """Return the frames, and whether an error has followed them."""
    parser = FrameParser()
    found: list[Frame] = []
    try:
        for start, end in pairwise([0, *sorted(cuts), None]):
            found.extend(parser.parse(data[start:end]))
    except ProtocolError:
        return _split_data(found), True
    return _split_data(found), False


@given(FRAMES, CUTS)
def test_parser_returns_frames_however_they_are_split(sent: list[Frame], cuts: list[int]) -> None:
    assert _parse(b"".join(frames.encode(*each) for each in sent), cuts) == (_split_data(sent), False)


@given(st.lists(st.sampled_from((0, 0, 0, 1, 3, 4, 13, 14))).map(bytes), CUTS)
def test_parser_treats_any_bytes_alike_however_they_are_split(data: bytes, cuts: list[int]) -> None:
    assert _parse(data, cuts) == _parse(data)


@pytest.mark.parametrize(("kind", "length"), [(0, 0), (frames.RETIRE + 1, 0), (frames.OPEN, MAX_CONTROL_BYTES + 1)])
def test_parser_rejects_header_without_waiting_for_payload(kind: int, length: int) -> None:
    assert _parse(frames.HEADER.pack(kind << 24 | length)) == ([], True)


def test_parser_passes_data_on_before_its_frame_is_complete() -> None:
    assert list(FrameParser().parse(b"\x03\xff\xff\xffabc")) == [(frames.DATA, b"abc")]


@given(REQUESTS)
def test_request_survives_encoding(sent: Request) -> None:
    assert frames.parse_request(sent.encode()) == sent


@pytest.mark.parametrize("text", [b"", b"web", b"web \n", b"w\xe9b 10.0.0.1", b"web\0 "])
def test_request_with_malformed_text_is_rejected(text: bytes) -> None:
    with pytest.raises(ProtocolError):
        frames.parse_request(bytes(frames.REQUEST.size) + text)


@pytest.mark.parametrize("payload", [b"", b"new_reason", b"\xff"])
def test_unknown_reason_counts_as_cut(payload: bytes) -> None:
    assert frames.parse_reason(payload) is Reason.CUT


def test_seeds_of_fuzz_target_are_valid() -> None:
    assert [relay_frames.read(each) for each in relay_frames.SEEDS] == [0] * len(relay_frames.SEEDS)


@given(st.integers(0, 1 << 32))
def test_damaged_frames_raise_only_protocol_errors(seed: int) -> None:
    relay_frames.read(mutate(Random(seed), relay_frames.SEEDS, relay_frames.WORDS))
