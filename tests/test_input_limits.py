"""Test the limits of state files, charts and the indexes of chart repositories."""

from __future__ import annotations

import hashlib
import os
import tarfile
import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest

from fakes.federation import described
from meshkit.base.errors import MeshkitError
from meshkit.base.files.inputs import GIB, MIB
from meshkit.clusters.backends.helm_client import check_digest
from meshkit.deploy import chart_files
from meshkit.mesh.federation.mesh_yaml.mesh_file import UnusableError, read_chart
from meshkit.mesh.federation.state_directory import State


def enlarge(path: Path) -> Path:
    path.touch(0o600)
    os.truncate(path, GIB)
    return path


@pytest.fixture
def state() -> State:
    State("mesh").save_identity(described())
    return State("mesh")


@pytest.fixture
def chart(tmp_path: Path) -> Path:
    (tmp_path / "consul/templates").mkdir(parents=True)
    (tmp_path / "consul/Chart.yaml").write_text("name: consul")
    return tmp_path / "consul"


@pytest.mark.parametrize("name", ["federation.json", "secrets.json", "authority.pem", "format"])
def test_large_state_file_is_refused(state: State, name: str) -> None:
    enlarge(state.path / name)
    with pytest.raises(MeshkitError, match=f"{name}: the file is larger than 4 MiB"):
        state.export_files()


def test_state_that_could_not_be_read_is_not_written(state: State) -> None:
    before = state.identity()
    with pytest.raises(MeshkitError, match="larger than 4 MiB"):
        state.save_identity(replace(described(), chart_path="x" * 4 * MIB))
    assert state.identity() == before


def test_pipe_as_state_file_is_refused(state: State) -> None:
    os.mkfifo(state.path / "secrets.json", 0o600)
    with pytest.raises(MeshkitError, match="not a regular file"):
        state.secrets()


def test_large_chart_is_refused(chart: Path) -> None:
    archive = enlarge(chart / "templates/large.tgz")
    with pytest.raises(UnusableError, match="larger than 100 MiB"):
        read_chart(str(chart), Path())
    with pytest.raises(UnusableError, match="larger than 2 MiB"):
        read_chart(str(archive), Path())


@pytest.mark.parametrize("name", ["consul", "consul.tgz"])
def test_chart_with_many_files_is_refused(chart: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    with tarfile.open(chart.with_suffix(".tgz"), "w:gz") as archive:
        archive.add(chart, "consul")
    assert read_chart(name, chart.parent).path
    monkeypatch.setattr(chart_files, "MAX_FILES", 1)
    with pytest.raises(UnusableError, match="more than 1 files"):
        read_chart(name, chart.parent)


def test_large_index_is_refused(tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match="larger than 64 MiB"):
        check_digest(enlarge(tmp_path / "index"), "consul", "1.9.11", Path(os.devnull))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("- " * 200, "more than 100 levels"),
        ("", "no valid entry"),
        ("a: &a ff\nentries: {consul: [{version: 1.9.11, digest: *a}]}", "no valid entry"),
        ("entries: {consul: [{version: 1.9.11, <<: {digest: ff}}]}", "no valid entry"),
        ("entries: {consul: [{dependencies: [{version: 1.9.11}]}, {digest: ff, version: v1.9.11}]}", "does not match"),
    ],
)
def test_unusual_index_does_not_skip_the_digest(tmp_path: Path, text: str, expected: str) -> None:
    (tmp_path / "index").write_text(text)
    with pytest.raises(MeshkitError, match=expected):
        check_digest(tmp_path / "index", "consul", "1.9.11", Path(os.devnull))


def test_memory_does_not_grow_with_the_index(tmp_path: Path) -> None:
    entry = f"  - {{version: %s, digest: {hashlib.sha256().hexdigest()}}}\n"
    (tmp_path / "index").write_text("entries:\n  consul:\n" + entry % "1.0.0" * 3000 + entry % "1.9.11")
    tracemalloc.start()
    try:
        check_digest(tmp_path / "index", "consul", "1.9.11", Path(os.devnull))
        assert tracemalloc.get_traced_memory()[1] < MIB
    finally:
        tracemalloc.stop()
