"""Compare the queue of bytes with a plain byte string."""

from __future__ import annotations

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from meshkit.services.expose.pod.relay.byte_queues import SMALL_BYTES, ByteQueue

SIZES = st.integers(0, 4) | st.integers(SMALL_BYTES - 2, SMALL_BYTES + 2) | st.integers(0, 3 * SMALL_BYTES)


@given(st.lists(st.tuples(st.sampled_from(("append", "append", "drop", "read", "clear")), SIZES)))
def test_queue_behaves_like_byte_string(steps: list[tuple[str, int]]) -> None:
    chance = Random(0)
    queue = ByteQueue()
    expected = b""
    for action, size in steps:
        if action == "append":
            data = chance.randbytes(size)
            queue.append(data)
            expected += data
        elif action == "drop":
            queue.drop(min(size, len(expected)))
            expected = expected[size:]
        elif action == "read":
            assert b"".join(queue.read_from(size)) == expected[size:]
        else:
            queue.clear()
            expected = b""
        assert (queue.size, b"".join(queue.parts)) == (len(expected), expected)
        assert all(queue.parts)


def test_queue_joins_single_bytes() -> None:
    queue = ByteQueue()
    for _ in range(3 * SMALL_BYTES):
        queue.append(b"a")
    assert len(queue.parts) == 3
