"""Convert results to and from the content of a ConfigMap, which is a sequence of gzip streams with lines of JSON.

New results are another stream, so the earlier ones need no new compression. The ConfigMap of a CronJob outlasts
changes of its entry, so an annotation records which of its results come from the current probes.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.probes.evaluation.probe_summary import Summary

KEY = "results.gz"

MAX_BYTES = 48 << 20
"""Maximum size of a chunk's uncompressed results in bytes. The limit protects the agent from damaged ConfigMaps.

In format 0, a chunk is a whole segment, which expands to at most 64 times 700,000 bytes.
"""

DAMAGE = (ValueError, KeyError, TypeError, AttributeError, RecursionError)

Json = dict[str, Any]
Check = Callable[[Json], object]
"""A function that raises one of ``DAMAGE`` for an invalid line."""


@dataclass(eq=False, slots=True)
class Chunk:
    """Compressed summaries, and their period in Unix seconds. ``saved`` is whether they are in a ConfigMap."""

    begin: float
    end: float
    data: bytes
    saved: bool = False

    @property
    def summaries(self) -> list[Json]:
        """The summaries as JSON objects."""
        return [json.loads(line) for line in gzip.decompress(self.data).splitlines()]


@dataclass(frozen=True)
class StoredResults:
    """The readable results in a ConfigMap. If there is a ``problem``, it has other data and must not be overwritten."""

    chunks: Sequence[Chunk]
    problem: str = ""

    @property
    def summaries(self) -> list[Json]:
        """The summaries as JSON objects."""
        return [summary for chunk in self.chunks for summary in chunk.summaries]


def create_chunk(summaries: Sequence[Json]) -> Chunk:
    """Compress summaries into a chunk."""
    text = "".join(json.dumps(summary, separators=(",", ":")) + "\n" for summary in summaries)
    return _describe(summaries, gzip.compress(text.encode(), 6, mtime=0))


def _describe(summaries: Sequence[Json], data: bytes) -> Chunk:
    return Chunk(min(each.get("begin", 0.0) for each in summaries), max(map(get_end, summaries)), data)


def read_results(item: Mapping[str, Any], check: Check = Summary.from_json) -> StoredResults:
    """Return all valid results in a ConfigMap."""
    try:
        formats.RESULTS.check_object(item, "ConfigMap")
    except MeshkitError as error:
        return StoredResults((), error.text)
    chunks = []
    is_whole = True
    try:
        for data, lines in _read_streams(base64.b64decode((item.get("binaryData") or {}).get(KEY, ""), validate=True)):
            summaries = list(_parse_lines(lines, check))
            is_valid = bool(data) and len(summaries) == len(lines)
            is_whole &= is_valid
            if summaries:
                chunks.append(_describe(summaries, data) if is_valid else create_chunk(summaries))
                chunks[-1].saved = True
    except (zlib.error, *DAMAGE):
        is_whole = False
    name = item.get("metadata", {}).get("name")
    return StoredResults(chunks, "" if is_whole else f"ConfigMap {name} contains damaged results")


def _read_streams(content: bytes) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield each gzip stream with its lines. If the stream is incomplete, yield empty bytes with its first lines."""
    while content:
        stream = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
        lines = stream.decompress(content, MAX_BYTES).splitlines()
        yield content[: len(content) - len(stream.unused_data)] if stream.eof else b"", lines
        content = stream.unused_data


def _parse_lines(lines: Sequence[bytes], check: Check) -> Iterator[Json]:
    for line in lines:
        with suppress(*DAMAGE):
            summary = json.loads(line)
            check(summary)
            yield summary


def create_config_map(metadata: Json, content: bytes) -> Json:
    """Return a ConfigMap with compressed results."""
    annotations = {**(metadata.get("annotations") or {}), **formats.RESULTS.annotations}
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata | {"annotations": annotations},
        "binaryData": {KEY: base64.b64encode(content).decode()},
    }


def get_end(summary: Mapping[str, Any]) -> float:
    """Return the end of a summary's window in Unix seconds."""
    return float(summary.get("begin", 0.0) + summary.get("width_s", 0.0))


JOB_ANNOTATION = "meshkit.dev/probes"
"""The digest of the last job's probes, and the times of the first and the last job with these probes."""

ROUNDING_S = 0.001
"""Precision of the times in stored results."""


class _Version(NamedTuple):
    digest: str
    first: float
    last: float


def calculate_job_digest(probes: Sequence[Mapping[str, Any]]) -> str:
    """Return a digest of a job's probes."""
    return hashlib.sha256(json.dumps(probes, sort_keys=True).encode()).hexdigest()[:12]


def create_job_annotation(item: Object, digest: str, begin: float) -> dict[str, str]:
    """Return the annotation for a ConfigMap that gets the results of a job that began at ``begin`` (Unix seconds)."""
    known = _read_version(item)
    first = known.first if known and known.digest == digest else begin
    return {JOB_ANNOTATION: f"{digest} {first:.3f} {begin:.3f}"}


def find_job_begin(item: Object, digest: str) -> float:
    """Return the time in Unix seconds from which a ConfigMap's results can come from the probes with this digest.

    Jobs of earlier releases write no annotation, so their results count as current.
    """
    known = _read_version(item)
    if known is None:
        return 0.0
    return known.first - ROUNDING_S if known.digest == digest else known.last + ROUNDING_S


def _read_version(item: Object) -> _Version | None:
    text = (item.get("metadata", {}).get("annotations") or {}).get(JOB_ANNOTATION, "")
    try:
        digest, first, last = text.split()
        return _Version(digest, float(first), float(last))
    except ValueError:  # missing or damaged
        return None
