"""Check downloaded charts, and convert the errors of ``helm pull`` to meshkit's errors."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from itertools import count, groupby
from pathlib import Path

import yaml

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.files.inputs import MIB, format_size
from meshkit.base.yaml import loader as yaml_loader

MISSING = ("not found", "no chart version found", "manifest unknown")
REFUSED = ("401", "403", "unauthorized", "forbidden", "denied")
UNREACHABLE = ("cannot be reached", "no such host", "connection refused", "timeout", "unreachable")
CODE = "chart_unavailable"
OFFLINE = "pass the directory or .tgz file of a downloaded chart: --chart PATH"

MAX_INDEX_BYTES = 64 * MIB
"""The limit of a repository's index.yaml, with room for mirrors that combine many repositories."""

_Path = tuple[str | int, ...]


def check_digest(index: Path, chart: str, version: str, archive: Path) -> None:
    """Raise MeshkitError if the archive does not match the SHA-256 digest in the index.

    Accept an index without a digest.
    """
    try:
        expected = _find_digest(index, chart, version).removeprefix("sha256:")
    except (OSError, *yaml_loader.ERRORS) as error:
        raise MeshkitError(f"the repository's index has no valid entry for chart {chart} {version}") from error
    with archive.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    if expected and digest != expected:
        raise MeshkitError(
            f"the downloaded chart {chart} {version} does not match the digest in the repository's index",
            hint="ask the owner of the repository whether the chart was replaced",
            detail=f"SHA-256 digest in the index: {expected}\nSHA-256 digest of the download: {digest}",
        )


def _find_digest(index: Path, chart: str, version: str) -> str:
    """Return a chart's digest, without keeping the index in memory. Raise LookupError if it has no plain entry."""
    if index.stat().st_size > MAX_INDEX_BYTES:
        raise MeshkitError(f"the repository's index is larger than {format_size(MAX_INDEX_BYTES)}", hint=OFFLINE)
    with index.open("rb") as file:
        events = yaml.parse(file, yaml_loader.SAFE)
        root = next((event for event in events if isinstance(event, yaml.NodeEvent)), None)
        fields = ((path, text) for path, text in _walk(root, events, ()) if path[:-2] == ("entries", chart))
        for _, group in groupby(fields, lambda field: field[0][-2]):
            entry = {path[-1]: text for path, text in group if path[-1] in ("version", "digest", "<<")}
            if None not in entry.values() and str(entry.get("version")).removeprefix("v") == version:
                return entry.get("digest") or ""
    raise LookupError(version)


def _walk(start: yaml.Event | None, events: Iterator[yaml.Event], path: _Path) -> Iterator[tuple[_Path, str | None]]:
    """Yield the path and the text of a value and of all values in it. Collections and aliases have no text."""
    if len(path) > yaml_loader.MAX_DEPTH:
        raise MeshkitError(f"the repository's index has more than {yaml_loader.MAX_DEPTH} levels", hint=OFFLINE)
    text = start.value if isinstance(start, yaml.ScalarEvent) else None
    yield path, "" if text in ("null", "~") else text
    if not isinstance(start, yaml.CollectionStartEvent):
        return
    for place in count():
        if isinstance(event := next(events), yaml.CollectionEndEvent):
            return
        if isinstance(start, yaml.SequenceStartEvent):
            yield from _walk(event, events, (*path, place))
        elif isinstance(event, yaml.ScalarEvent):
            yield from _walk(next(events), events, (*path, event.value))
        else:
            raise yaml.YAMLError("a key is not text")


def create_pull_error(repository: str, chart: str, version: str, error: MeshkitError) -> MeshkitError:
    """Return the error for a failed ``helm pull``, with Helm's output as the detail."""
    # The text of an UnreachableError is about the API server, which helm pull doesn't use.
    output = error.detail if isinstance(error, UnreachableError) else f"{error.text}\n{error.detail}".strip()
    text = output.lower()
    if isinstance(error, UnreachableError) or any(words in text for words in UNREACHABLE):
        return UnreachableError(
            f"can't reach the chart repository {repository}", hint=OFFLINE, detail=output, code=CODE
        )
    if any(words in text for words in REFUSED):
        hint = "log in with helm registry login or helm repo add, or pass a downloaded chart: --chart PATH"
        return MeshkitError(f"the chart repository {repository} denied access", hint=hint, detail=output, code=CODE)
    if any(words in text for words in MISSING):
        return MeshkitError(f"{repository} has no chart {chart} {version}", detail=output, code=CODE)
    return MeshkitError(
        f"can't download chart {chart} {version} from {repository}", hint=OFFLINE, detail=output, code=CODE
    )
