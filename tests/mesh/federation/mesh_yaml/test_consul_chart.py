"""Test the selection of the Consul chart."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

import pytest

from meshkit.base.errors import UsageError
from meshkit.deploy import helm_releases
from meshkit.mesh.federation.charts.chart_description import ChartDescription, read_chart
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments

OFFICIAL = "{apiVersion: v2, name: consul, version: 1.9.11, appVersion: 1.22.7}"


def packed(path: Path, **files: str) -> Path:
    """Write a chart archive and return its path. In the names of the keyword arguments, ``__`` stands for a slash."""
    with tarfile.open(path, "w:gz") as archive:
        for name, text in files.items():
            member = tarfile.TarInfo(name.replace("__", "/").replace("_yaml", ".yaml"))
            member.size = len(text.encode())
            archive.addfile(member, io.BytesIO(text.encode()))
    return path


def test_chart_is_empty_by_default() -> None:
    federation = from_arguments(["a", "b"])
    assert (federation.chart, federation.official) == ("", False)


@pytest.mark.parametrize(
    "options",
    [{"chart": "hashicorp"}, {"chart_version": "2.0.3"}, {"chart_repo": "oci://r.example/charts"}],
    ids=["by name", "by version", "by repository"],
)
def test_version_or_repository_selects_official_chart(options: dict[str, str]) -> None:
    assert from_arguments(["a", "b"], **options).official


def test_path_to_light_chart_is_detected() -> None:
    folder = helm_releases.get_charts_directory() / "consul"
    found = read_chart(str(folder), Path())
    assert (found.kind, found.path) == ("light", str(folder))


def test_archive_of_official_chart_is_read(tmp_path: Path) -> None:
    inner = "{name: other, version: 9.9.9}"
    path = packed(tmp_path / "c.tgz", consul__charts__other__Chart_yaml=inner, consul__Chart_yaml=OFFICIAL)
    assert read_chart("c.tgz", tmp_path) == ChartDescription("hashicorp", str(path), "1.9.11", "1.22.7")
    federation = from_arguments(["a", "b"], chart=str(path), chart_version="1.9.11")
    assert (federation.official, federation.chart_path, federation.chart_version) == (True, str(path), "1.9.11")


WRONG = {
    "another chart": ("{name: mysql, version: 1.0.0}", {}, "contains the chart mysql instead of consul"),
    "a chart of an unknown minor": ("{name: consul, version: 1.2.3}", {}, "contains the official chart 1.2.3, which"),
    "an empty Chart.yaml": ("", {}, "--chart: expected light, official, or the directory or .tgz of a chart"),
    "a Chart.yaml that is no YAML": ("{", {}, "Chart.yaml:2: invalid YAML"),
    "a tag without a value": ("version: !!int", {}, "Chart.yaml:1: the value has an unknown type"),
    "another version beside it": (OFFICIAL, {"chart_version": "2.0.3"}, "contains version 1.9.11"),
    "a repository beside it": (OFFICIAL, {"chart_repo": "https://r.example"}, "can't be set for the chart in"),
}


@pytest.mark.parametrize(("text", "options", "line"), WRONG.values(), ids=WRONG.keys())
def test_unsupported_path_is_reported(tmp_path: Path, text: str, options: dict[str, str], line: str) -> None:
    path = packed(tmp_path / "c.tgz", consul__Chart_yaml=text)
    with pytest.raises(UsageError) as raised:
        from_arguments(["a", "b"], chart=str(path), **options)
    assert line in raised.value.message
    assert raised.value.hint


@pytest.mark.parametrize(
    "content", [b"", b"not an archive", b"\x1f\x8b\x08\x00" + b"\0" * 20], ids=["empty", "text", "torn"]
)
def test_invalid_archive_is_reported(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "c.tgz").write_bytes(content)
    with pytest.raises(UsageError, match="expected light, official, or the directory"):
        from_arguments(["a", "b"], chart=str(tmp_path / "c.tgz"))


def test_repository_with_password_is_rejected() -> None:
    with pytest.raises(UsageError, match="contains no password") as raised:
        from_arguments(["a", "b"], chart_repo="https://user:hunter2@charts.example")
    assert "hunter2" not in str(raised.value)
