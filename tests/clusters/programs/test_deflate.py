"""Compare meshkit's deflate encoder with zlib's decoder."""

import hashlib
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.clusters.programs import deflate

NOISE = hashlib.shake_256(b"").digest(deflate.MAX_DISTANCE + 1)


def decompress(data):
    return zlib.decompress(data, wbits=-zlib.MAX_WBITS)


@given(st.lists(st.tuples(st.binary(max_size=8), st.integers(1, 100))))
def test_zlib_restores_data(parts):
    data = b"".join(part * count for part, count in parts)

    assert decompress(deflate.compress(data)) == data


def test_zlib_restores_each_length():
    for length in range(deflate.MAX_LENGTH + 5):
        assert decompress(deflate.compress(bytes(length))) == bytes(length)


@pytest.mark.parametrize("distance", [2**bits + step for bits in (2, 3, 8, 15) for step in (-1, 0, 1)])
def test_zlib_restores_distant_copy(distance):
    part = NOISE[: min(distance, 100)].ljust(distance, b"\0")

    assert decompress(deflate.compress(part * 2)) == part * 2


def test_repetitions_shrink():
    assert len(deflate.compress(NOISE[:1000] * 10)) < 1200


def test_bytes_are_same_on_every_machine():
    assert deflate.compress(b"mesh, meshkit, meshkit!").hex() == "cb4d2dced0510091d9992570862200"
