"""Compress data into the deflate format of RFC 1951, with the same result on every machine.

zlib's output depends on its version and implementation. This encoder takes the longest match at each position, and
writes one block with the fixed Huffman codes. Bits are strings of 0 and 1, in the order of the stream.
"""

from __future__ import annotations

from functools import cache

MIN_LENGTH = 3
MAX_LENGTH = 258
MAX_DISTANCE = 32768

LAST_BLOCK_WITH_FIXED_CODES = "110"
END_OF_BLOCK = 256
FIRST_LENGTH_SYMBOL = 257
MAX_LENGTH_SYMBOL = 285

FIXED_CODES = (
    *(f"{code:08b}" for code in range(0b00110000, 0b11000000)),  # symbols 0 to 143
    *(f"{code:09b}" for code in range(0b110010000, 0b1000000000)),  # 144 to 255
    *(f"{code:07b}" for code in range(0b0011000)),  # 256 to 279
    *(f"{code:08b}" for code in range(0b11000000, 0b11001000)),  # 280 to 287
)
"""The code of each byte and length symbol (section 3.2.6)."""


def compress(data: bytes) -> bytes:
    """Return a deflate stream without zlib's header, as zip archives contain it."""
    codes = [LAST_BLOCK_WITH_FIXED_CODES]
    position = 0
    while position < len(data):
        length, distance = _find_match(data, position)
        if length:
            codes.append(_encode_length(length) + _encode_distance(distance))
            position += length
        else:
            codes.append(FIXED_CODES[data[position]])
            position += 1
    codes.append(FIXED_CODES[END_OF_BLOCK])
    bits = "".join(codes)
    return int(bits[::-1], 2).to_bytes((len(bits) + 7) // 8, "little")


def _find_match(data: bytes, position: int) -> tuple[int, int]:
    """Return the length and distance of the longest earlier copy of the bytes at a position, or zeros."""
    window = max(position - MAX_DISTANCE, 0)
    limit = min(MAX_LENGTH, len(data) - position)
    length = 0
    start = position
    wanted = MIN_LENGTH
    while wanted <= limit:
        # A longer copy can only begin before the last one.
        found = data.rfind(data[position : position + wanted], window, start + wanted - 1)
        if found < 0:
            break
        start = found
        length = wanted
        while length < limit and data[start + length] == data[position + length]:
            length += 1
        wanted = length + 1
    return length, position - start


@cache
def _encode_length(length: int) -> str:
    if length == MAX_LENGTH:
        return FIXED_CODES[MAX_LENGTH_SYMBOL]
    index, extra_bits = _split(length - MIN_LENGTH, group_bits=2)
    return FIXED_CODES[FIRST_LENGTH_SYMBOL + index] + extra_bits


@cache
def _encode_distance(distance: int) -> str:
    index, extra_bits = _split(distance - 1, group_bits=1)
    return f"{index:05b}{extra_bits}"


def _split(value: int, group_bits: int) -> tuple[int, str]:
    """Return the row and the extra bits of a value in a table of section 3.2.5.

    After the first two groups of ``2 ** group_bits`` rows, each group has one more extra bit.
    """
    count = max(value.bit_length() - group_bits - 1, 0)
    extra_bits = "".join(str(value >> place & 1) for place in range(count))
    return (count << group_bits) + (value >> count), extra_bits
