"""Compare meshkit's zip archives with Python's zipfile."""

import hashlib
import io
import zipfile

import pytest

from meshkit.clusters.programs import archive
from meshkit.clusters.programs.archive import File

FILES = [
    File("a/compressed.py", b"x = 1\n" * 100).compress(),
    File("a/empty.py", b"").compress(),
    File("b/\N{LATIN SMALL LETTER E WITH ACUTE}.py", b"y = 2\n"),
    File("c.py", b""),
]
ARCHIVE = archive.write(FILES)


def test_zipfile_reads_archive():
    with zipfile.ZipFile(io.BytesIO(ARCHIVE)) as file:
        assert {name: file.read(name) for name in file.namelist()} == {each.name: each.content for each in FILES}
        assert {entry.date_time for entry in file.infolist()} == {(1980, 1, 1, 0, 0, 0)}
        assert {entry.external_attr >> 16 for entry in file.infolist()} == {0o100644}


def test_bytes_depend_only_on_files():
    assert archive.write(reversed(FILES)) == ARCHIVE
    assert hashlib.sha256(ARCHIVE).hexdigest()[:16] == "8fee0bdae4bf10a3"


def test_read_returns_files_with_their_compression():
    assert archive.read(ARCHIVE) == FILES


def test_read_refuses_each_cut_and_each_changed_byte():
    for position, byte in enumerate(ARCHIVE):
        start = ARCHIVE[:position]
        for damaged in (start, start + bytes([byte ^ 0xFF]) + ARCHIVE[position + 1 :]):
            with pytest.raises(zipfile.BadZipFile):
                archive.read(damaged)
