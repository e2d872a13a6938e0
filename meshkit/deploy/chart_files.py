"""Read the Chart.yaml of a directory or archive, within size limits."""

from __future__ import annotations

import gzip
import io
import os
import re
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import accumulate
from pathlib import Path
from typing import Any

from meshkit.base.files.inputs import KIB, MIB, format_size
from meshkit.base.yaml import yaml_loader

LIMITS = yaml_loader.Limits(size=64 * KIB)
MAX_UNPACKED = 16 * MIB
"""The limits of Chart.yaml, and of the content of a chart's archive."""

MAX_PACKED = 2 * MIB
"""The limit of a chart's archive. Helm stores a compressed chart in a Secret, which holds only 1 MiB."""

# The limits of a chart's directory, with room for files that Helm ignores. MAX_FILES also applies to archives.
MAX_FOLDER = 100 * MIB
MAX_FILES = 10_000


class UnusableError(Exception):
    """The path does not contain the expected chart."""


def read_description(text: str, folder: Path) -> tuple[Path, Mapping[str, Any]]:
    """Return the full path and the Chart.yaml of a chart relative to ``folder``. Without a chart, that is empty."""
    try:
        path = (folder / Path(text).expanduser()).resolve()
        described = yaml_loader.load(_read_archive(path) if path.is_file() else _read_folder(path), LIMITS)
    except yaml_loader.YamlError as error:
        raise UnusableError(f"can't read the chart {text}: {error.locate('Chart.yaml')}") from None
    except (OSError, RuntimeError, ValueError, KeyError, tarfile.TarError, EOFError, zlib.error):
        return Path(), {}  # also for link loops, unknown home directories and files that are not archives
    if not isinstance(described, Mapping) or not isinstance(described.get("name"), str):
        return path, {}
    return path, described


def _read_folder(path: Path) -> bytes:
    if not (path / "Chart.yaml").is_file():
        return b""
    _check_sizes(path, _list_sizes(path), MAX_FOLDER)
    with (path / "Chart.yaml").open("rb") as file:
        return file.read(LIMITS.size + 1)


def _list_sizes(folder: Path | str) -> Iterator[int]:
    """Yield the size of each entry below a directory. Follow symbolic links, as Helm does."""
    with suppress(PermissionError), os.scandir(folder) as entries:
        for entry in entries:
            yield entry.stat().st_size if entry.is_file() else 0
            if entry.is_dir():
                yield from _list_sizes(entry.path)


def _check_sizes(path: Path, sizes: Iterable[int], limit: int) -> None:
    """Raise UnusableError at the first file with which a chart exceeds a limit."""
    for count, total in enumerate(accumulate(sizes), 1):
        if count > MAX_FILES:
            raise UnusableError(f"{path} contains more than {MAX_FILES} files")
        if total > limit:
            raise UnusableError(f"the files in {path} are larger than {format_size(limit)}")


def _read_archive(path: Path) -> bytes:
    """Return the Chart.yaml from the top directory of an archive."""
    if path.stat().st_size > MAX_PACKED:
        raise UnusableError(f"{path} is larger than {format_size(MAX_PACKED)}")
    with gzip.open(path) as compressed:
        content = compressed.read(MAX_UNPACKED + 1)
    if len(content) > MAX_UNPACKED:
        raise UnusableError(f"{path} unpacks to more than {format_size(MAX_UNPACKED)}")
    with tarfile.open(fileobj=io.BytesIO(content), mode="r:") as archive:
        _check_sizes(path, (member.size for member in archive), MAX_UNPACKED)  # sparse files expand again
        for member in archive:
            if re.fullmatch(r"(?:\./)?[^/]+/Chart\.yaml", member.name) and (file := archive.extractfile(member)):
                return file.read(LIMITS.size + 1)
    return b""
