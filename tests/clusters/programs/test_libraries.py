"""Test meshkit's copy of the libraries for pods."""

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.clusters.programs import libraries


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(libraries, "PATH", tmp_path / "libraries.zip")
    return libraries.PATH


def test_missing_copy_is_error_with_hint(path):
    with pytest.raises(MeshkitError) as raised:
        libraries.read_files()

    assert raised.value.text == f"can't read the libraries for pods in {path}: No such file or directory"
    assert raised.value.hint.endswith("scripts/setup --python")


def test_damaged_copy_is_error_with_hint(path):
    path.write_bytes(b"PK\3\4")

    with pytest.raises(MeshkitError, match="are damaged") as raised:
        libraries.read_files()

    assert raised.value.hint == libraries.INSTALL_HINT
