"""Damage valid inputs, for scripts/fuzz and property tests."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

MAX_BYTES = 1 << 17
EXTREMES = (b"\0", b"\x7f", b"\x80", b"\xff", b"\0\0", b"\xff\xff", b"\0\0\0\0", b"\xff\xff\xff\xff", b"-1", b"9" * 20)


def mutate(chance: Random, seeds: Sequence[bytes], words: Sequence[bytes] = ()) -> bytes:
    """Return one of the seeds with up to eight random changes."""
    data = bytearray(chance.choice(seeds))
    for _ in range(chance.choice((1, 1, 1, 2, 2, 4, 8))):
        start = chance.randint(0, len(data))
        end = start + chance.choice((1, 1, 2, 4, 16, 64))
        word = chance.choice(chance.choice((words or EXTREMES, EXTREMES)))
        match chance.randrange(8):
            case 0:
                data[start : start + 1] = bytes(byte ^ 1 << chance.randrange(8) for byte in data[start : start + 1])
            case 1:
                data[start:end] = chance.randbytes(end - start)
            case 2:
                del data[start:end]
            case 3:
                del data[start:]
            case 4:
                data[start:start] = word
            case 5:
                data[start : start + len(word)] = word
            case 6:
                data[start:end] *= chance.choice((2, 2, 3, 20, 2000))
            case _:
                other = chance.choice(seeds)
                data[start:end] = other[chance.randint(0, len(other)) :][: chance.choice((4, 32, 256))]
    return bytes(data[:MAX_BYTES])
