"""Keep an agent's results for a month, in memory and in ConfigMaps.

The content of a ConfigMap is a ``Chunk``, which is a sequence of gzip streams with lines of JSON. New results are
another stream, so the earlier ones need no new compression. The ConfigMap of a CronJob outlasts changes of its entry,
so an annotation records which of its results come from the current probes.

The ``OpenWindow`` merges results into windows that end at multiples of their length, usually at full minutes. The
``History`` merges older ones into windows of 15 minutes and 6 hours, and has a ``Store`` for each length.

Each ConfigMap of a store contains a segment, which is the compressed results of a period. New segments replace the
oldest. The size of the ConfigMaps is fixed, so with many clusters or much jitter, they contain shorter periods. If
the API server is unavailable, results are stored later. A ConfigMap with data that can't be read is never overwritten.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import math
import re
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import groupby
from time import monotonic, time
from typing import Any, NamedTuple

from meshkit.base.errors import ConflictError, MeshkitError, NotFoundError
from meshkit.base.files import formats
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.pod import agent_config
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.sample import Series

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


class OpenWindow:
    """The current window. Its start comes from the wall clock, and its length from the monotonic clock.

    So the length is correct even if the wall clock changes, but windows may overlap or leave a gap.
    """

    def __init__(
        self, width_s: float, *, wall: Callable[[], float] = time, steady: Callable[[], float] = monotonic
    ) -> None:
        self._steady = steady
        self._begin = wall()
        self._opened = steady()
        self._ends = self._opened + width_s - self._begin % width_s
        self._summaries: dict[Series, Summary] = {}

    @property
    def remaining_s(self) -> float:
        """Seconds until the window is complete. The value is 0 or negative afterwards."""
        return self._ends - self._steady()

    def add(self, results: Iterable[Summary]) -> None:
        """Merge results into the window."""
        for result in results:
            known = self._summaries.setdefault(result.series, result)
            if known is not result:
                known.merge(result)

    def get_summaries(self) -> list[Summary]:
        """Return the window's summaries, one for each series."""
        width_s = max(0.001, self._steady() - self._opened)
        for summary in self._summaries.values():
            summary.begin = self._begin
            summary.width_s = width_s
        return list(self._summaries.values())


LABELS = {"app": "mesh-probe", "component": "results"}
SEGMENT = "meshkit.dev/segment"
"""Annotation with the number of the segment in a ConfigMap."""

TRIES = 3
RELOAD_S = 300.0
"""Seconds after which a store checks whether someone has repaired its unreadable ConfigMaps."""

MAX_SUMMARIES = 200
"""Maximum number of summaries to compress together. Larger chunks would leave more unused space in segments."""


@dataclass(eq=False)
class Segment:
    """The chunks of one ConfigMap. Newer segments have higher numbers. ``name`` is empty before the first write."""

    number: int
    name: str = ""
    chunks: list[Chunk] = field(default_factory=list)


class Store:
    """Stores summaries with windows of one length, or other lines that ``check`` accepts, in memory and in ConfigMaps.

    Several threads may use a store. ``suffix`` distinguishes the ConfigMaps of several stores. ``dropped`` counts
    summaries that were too large. ``unreadable`` maps the names of ConfigMaps to the reason why they can't be read.
    """

    def __init__(
        self,
        settings: agent_config.ConfigMapSource,
        api: ConfigMapClient,
        suffix: str = "",
        check: Check = Summary.from_json,
    ) -> None:
        self._check = check
        self._settings = settings
        self._api = api
        self._name = f"{settings.results}{suffix}"
        self._labels = LABELS | {"component": f"{LABELS['component']}{suffix}"}
        self._names = [f"{self._name}-{place}" for place in range(settings.segments)]
        self._segments: list[Segment] = []
        self.unreadable: dict[str, str] = {}
        self._versions: dict[str, str] | None = None
        self._loaded_at = 0.0
        self._lock = threading.Lock()
        self._flushing = threading.Lock()
        self.dropped = 0
        self.flushed_at = 0.0

    @property
    def begin(self) -> float:
        """Time in Unix seconds from which results are complete, or 0 if none have been deleted yet."""
        with self._lock:
            ring = self._get_ring()
            return ring[0].chunks[0].begin if len(ring) >= self._capacity else 0.0

    @property
    def _capacity(self) -> int:
        """Number of segments to keep. Without a writable ConfigMap, one segment stays in memory."""
        return max(1, sum(name not in self.unreadable for name in self._names))

    def _get_ring(self) -> list[Segment]:
        """Return the segments that new results may replace, oldest first."""
        return [segment for segment in self._segments if segment.name not in self.unreadable]

    @property
    def end(self) -> float:
        """End of the newest window in Unix seconds."""
        return max((chunk.end for chunk in self._get_chunks()), default=0.0)

    def _get_chunks(self) -> list[Chunk]:
        with self._lock:
            return [chunk for segment in self._segments for chunk in segment.chunks]

    def since(self, when: float) -> Iterator[Json]:
        """Yield the JSON of stored summaries that end after ``when`` (Unix seconds), oldest first."""
        for chunk in self._get_chunks():
            if chunk.end > when:
                yield from (summary for summary in chunk.summaries if get_end(summary) > when)

    def add(self, summaries: Sequence[Json]) -> None:
        """Add summaries as JSON objects. Split the summaries if they are too large for one ConfigMap."""
        chunk = create_chunk(summaries) if 0 < len(summaries) <= MAX_SUMMARIES else None
        if chunk and len(chunk.data) <= self._settings.segment_bytes:
            with self._lock:
                self._add(chunk)
        elif len(summaries) > 1:
            middle = len(summaries) // 2
            self.add(summaries[:middle])
            self.add(summaries[middle:])
        else:
            self.dropped += len(summaries)

    def _add(self, chunk: Chunk) -> None:
        """Add a chunk to the newest segment. If that segment is full, start a new segment and delete the oldest one."""
        if not self._segments or not self._has_room(self._segments[-1], chunk):
            self._segments.append(Segment(self._segments[-1].number + 1 if self._segments else 0))
        self._segments[-1].chunks.append(chunk)
        for oldest in self._get_ring()[: -self._capacity]:
            self._segments.remove(oldest)

    def _has_room(self, segment: Segment, chunk: Chunk) -> bool:
        is_writable = segment.name in ("", *self._names) and segment.name not in self.unreadable
        return is_writable and sum(len(each.data) for each in (*segment.chunks, chunk)) <= self._settings.segment_bytes

    def flush(self) -> None:
        """Store changes in ConfigMaps. Raise MeshkitError if that fails."""
        with self._flushing:
            for attempt in range(TRIES):
                try:
                    self._flush()
                except (ConflictError, NotFoundError):
                    self._versions = None  # another program changed the ConfigMaps, so read them again
                    if attempt == TRIES - 1:
                        raise
                else:
                    self.flushed_at = time()
                    return

    def _flush(self) -> None:
        if self._versions is None or (self.unreadable and monotonic() - self._loaded_at >= RELOAD_S):
            self._versions = self._load()
            self._loaded_at = monotonic()
        with self._lock:
            segments = [(segment, [*segment.chunks]) for segment in self._segments]
        for segment, chunks in segments:
            if not all(chunk.saved for chunk in chunks):
                segment.name = segment.name or self._find_free_name(segment.number)
                self._write(self._versions, segment, b"".join(chunk.data for chunk in chunks))
                for chunk in chunks:
                    chunk.saved = True

    def _find_free_name(self, number: int) -> str:
        """Return a ConfigMap that is empty or has a deleted segment. Prefer the number's own place in the ring."""
        with self._lock:
            used = {*self.unreadable, *(segment.name for segment in self._segments)}
        first = number % len(self._names)
        for name in (*self._names[first:], *self._names[:first]):
            if name not in used:
                return name
        raise MeshkitError(f"can't store results: no ConfigMap {self._name}-N can be overwritten")

    def _load(self) -> dict[str, str]:
        """Load the results from the ConfigMaps, and return the ConfigMaps' versions.

        Keep results that are not saved yet.
        """
        listed = self._api.all(",".join(f"{key}={value}" for key, value in self._labels.items()))
        # In format 0, the results of CronJobs have the same labels.
        pattern = re.compile(rf"{re.escape(self._name)}-\d+")
        items = {item["metadata"]["name"]: item for item in listed if pattern.fullmatch(item["metadata"]["name"])}
        stored = {name: read_results(item, self._check) for name, item in items.items()}
        known: set[bytes] = set()
        segments = []
        # After an upgrade from format 0, a ConfigMap can contain the beginning of another ConfigMap's segment.
        for name in sorted(items, key=lambda name: (_get_number(items[name]), -len(stored[name].chunks))):
            if chunks := [chunk for chunk in stored[name].chunks if chunk.data not in known]:
                segments.append(Segment(_get_number(items[name]), name, chunks))
                known.update(chunk.data for chunk in chunks)
        with self._lock:
            new = [chunk for segment in self._segments for chunk in segment.chunks if not chunk.saved]
            self._segments = segments
            self.unreadable = {name: found.problem for name, found in stored.items() if found.problem}
            for chunk in new:
                if chunk.data not in known:
                    self._add(chunk)
        return {name: item["metadata"]["resourceVersion"] for name, item in items.items()}

    def _write(self, versions: dict[str, str], segment: Segment, content: bytes) -> None:
        metadata = {
            "name": segment.name,
            "namespace": self._settings.namespace,
            "labels": self._labels,
            "annotations": {SEGMENT: str(segment.number)},
        }
        version = {"resourceVersion": versions[segment.name]} if segment.name in versions else {}
        stored = self._api.put(create_config_map(metadata | version, content))
        versions[segment.name] = stored["metadata"]["resourceVersion"]


def _get_number(item: Object) -> int:
    """Return the segment number from a ConfigMap's annotation, or 0 without a valid annotation."""
    number = (item["metadata"].get("annotations") or {}).get(SEGMENT, "")
    return int(number) if number.isdecimal() else 0


ROLL_UPS = {"-15m": 900.0, "-6h": 21_600.0}
"""Length of the merged windows in seconds, by the suffix of their ConfigMaps."""

MIN_WINDOWS = 90
"""Longer windows replace shorter windows if the requested period contains at least this many longer windows."""


class History:
    """Stores an agent's results. Only one thread may call ``roll_up``. All threads may call the other methods."""

    def __init__(self, settings: agent_config.ConfigMapSource, api: ConfigMapClient) -> None:
        self._recent = Store(settings, api)
        self._merged = {width_s: Store(enlarge_settings(settings), api, suffix) for suffix, width_s in ROLL_UPS.items()}
        self._merged_until = dict.fromkeys(self._merged, 0.0)

    @property
    def dropped(self) -> int:
        """Number of summaries that were too large to store."""
        return sum(store.dropped for store in self._stores)

    @property
    def unreadable(self) -> dict[str, str]:
        """The ConfigMaps that can't be read and are left unchanged, each with the reason."""
        return {name: problem for store in self._stores for name, problem in store.unreadable.items()}

    @property
    def flushed_at(self) -> float:
        """Time of the last successful ``flush`` in Unix seconds."""
        return self._recent.flushed_at

    @property
    def _stores(self) -> Sequence[Store]:
        return self._recent, *self._merged.values()

    def add(self, summaries: Sequence[Summary]) -> None:
        """Add the summaries of a window."""
        self._recent.add([summary.as_json() for summary in summaries])

    def since(self, when: float, now: float) -> Iterator[Json]:
        """Yield the JSON of summaries that end after ``when``, with longer windows for longer periods."""
        levels = {0.0: self._recent, **self._merged}
        return choose_windows(levels, when, now)

    def roll_up(self, until: float) -> None:
        """Merge the windows of all periods that ended before ``until`` and are not merged yet."""
        source = self._recent
        for width_s, store in self._merged.items():
            begin = max(self._merged_until[width_s], store.end)
            end = until - until % width_s
            if begin < end:
                windows = map(Summary.from_json, source.since(begin))
                for start, group in groupby(windows, lambda w: (w.begin + w.width_s / 2) // width_s * width_s):  # noqa: B023
                    if begin <= start < end:
                        store.add(merge_windows(group, start, width_s))
                self._merged_until[width_s] = end
            source = store

    def flush(self) -> None:
        """Store changes in ConfigMaps. Raise MeshkitError if that fails."""
        for store in self._stores:
            store.flush()


class LoadedWindows:
    """Windows of one length that were read without an agent. It has the part of ``Store`` that reads."""

    def __init__(self, windows: Sequence[Json]) -> None:
        self._windows = windows
        self.begin: float = min((window.get("begin", 0.0) for window in windows), default=math.inf)

    def since(self, when: float) -> Iterator[Json]:
        """Yield the windows that end after ``when``."""
        return (window for window in self._windows if window.get("begin", 0.0) + window.get("width_s", 0.0) > when)


def enlarge_settings(settings: agent_config.ConfigMapSource) -> agent_config.ConfigMapSource:
    """Return the settings of the ConfigMaps for merged windows."""
    return replace(
        settings,
        segments=count_merged_segments(settings.segments),
        segment_bytes=min(3 * settings.segment_bytes, agent_config.MAX_SEGMENT),
    )


def count_merged_segments(segments: int) -> int:
    """Return the number of ConfigMaps for merged windows of one length.

    ``segments`` is the number of ConfigMaps for unmerged windows.
    """
    # These ConfigMaps are up to three times as large. With 0.2 ms of jitter, a series needs 22 bytes per window, so the
    # results of 200 clusters fit for a month.
    return max(2, segments * 3 // 4)


def choose_windows(levels: Mapping[float, Store | LoadedWindows], when: float, now: float) -> Iterator[Json]:
    """Yield summaries that end after ``when`` and don't overlap. ``levels`` are sorted by the length of their windows.

    Use longer windows for longer periods, and for times whose shorter windows have been deleted.
    """
    begin = when
    finer = [*levels.values()]
    for width_s in reversed(list(levels)):
        level = finer.pop()
        is_wanted = width_s <= (now - when) / MIN_WINDOWS
        end = math.inf if is_wanted or not finer else min(each.begin for each in finer)
        if end <= begin:
            continue
        following = begin
        for window in level.since(begin):
            start = window.get("begin", 0.0)
            width = window.get("width_s", 0.0)
            if (begin == when or start + width / 2 >= begin) and start < end:
                following = max(following, start + width)
                yield window
        begin = following


def merge_windows(windows: Iterable[Summary], begin: float, width_s: float) -> list[Json]:
    """Merge windows into one short summary per series, without phases. The error of latency quantiles is up to 0.5%."""
    merged = []
    for summary in merge_summaries(windows).values():
        kept = {name: getattr(summary, name) for name in ("reasons", "resent", "skipped", "rtt_source", "fault")}
        merged.append(Summary(summary.series, begin, width_s, **kept).as_json())
        if summary.latency.count:
            merged[-1][summary.latency_of] = {"buckets": summary.latency.get_coarse_buckets()}
    return merged
