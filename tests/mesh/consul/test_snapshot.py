"""Test the validation of Consul snapshots."""

from __future__ import annotations

import gzip

import pytest

from fakes import snapshots
from meshkit.mesh.federation.backup_archive import is_complete

SNAPSHOT = snapshots.create(b"x" * 10_000)


def test_complete_snapshot_is_accepted() -> None:
    assert is_complete(SNAPSHOT)


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(b"", id="nothing"),
        pytest.param(SNAPSHOT[: len(SNAPSHOT) // 2], id="the end is missing"),
        pytest.param(SNAPSHOT[:-4], id="the end of the compressed stream is missing"),
        pytest.param(b"rpc error: no leader", id="an error message"),
        pytest.param(gzip.compress(gzip.decompress(SNAPSHOT).replace(b"x" * 9, b"y" * 9)), id="other data"),
        pytest.param(gzip.compress(b"\0" * 10_240), id="an archive without files"),
    ],
)
def test_damaged_snapshot_is_refused(content: bytes) -> None:
    assert not is_complete(content)
