"""Test that archives are repeatable, and that damage is found."""

import io
import zipfile
from contextlib import suppress

import pytest

from meshkit.clusters.programs import zip_archives

FILES = {"a/long.py": b"x = 1\n" * 100, "a/empty.py": b"", "\N{LATIN SMALL LETTER E WITH ACUTE}.py": b"y = 2\n"}
ARCHIVE = zip_archives.write(FILES)


def test_bytes_depend_on_neither_order_nor_time():
    assert zip_archives.write(dict(reversed(FILES.items()))) == ARCHIVE
    with zipfile.ZipFile(io.BytesIO(ARCHIVE)) as file:
        assert {entry.date_time for entry in file.infolist()} == {(1980, 1, 1, 0, 0, 0)}


def test_read_returns_files():
    assert zip_archives.read(ARCHIVE) == FILES


def test_read_refuses_each_cut():
    for position in range(len(ARCHIVE)):
        with pytest.raises(zipfile.BadZipFile):
            zip_archives.read(ARCHIVE[:position])


def test_changed_byte_causes_no_wrong_file_and_no_other_error():
    for position in range(len(ARCHIVE)):
        damaged = bytearray(ARCHIVE)
        damaged[position] ^= 0xFF
        with suppress(zipfile.BadZipFile):
            assert zip_archives.read(bytes(damaged)).items() <= FILES.items()


def test_read_refuses_huge_files():
    with pytest.raises(zipfile.BadZipFile, match="too large"):
        zip_archives.read(zip_archives.write({"a": bytes(zip_archives.MAX_UNPACKED_BYTES + 1)}))
