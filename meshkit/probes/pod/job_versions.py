"""Record which of a CronJob's results come from its current probes. Its ConfigMap outlasts changes of the entry."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from meshkit.base.pod.pod_kubernetes import Object

ANNOTATION = "meshkit.dev/probes"
"""The digest of the last job's probes, and the times of the first and the last job with these probes."""

ROUNDING_S = 0.001
"""Precision of the times in stored results."""


class _Version(NamedTuple):
    digest: str
    first: float
    last: float


def calculate_digest(probes: Sequence[Mapping[str, Any]]) -> str:
    """Return a digest of a job's probes."""
    return hashlib.sha256(json.dumps(probes, sort_keys=True).encode()).hexdigest()[:12]


def create_annotation(item: Object, digest: str, begin: float) -> dict[str, str]:
    """Return the annotation for a ConfigMap that gets the results of a job that began at ``begin`` (Unix seconds)."""
    known = _read_version(item)
    first = known.first if known and known.digest == digest else begin
    return {ANNOTATION: f"{digest} {first:.3f} {begin:.3f}"}


def find_begin(item: Object, digest: str) -> float:
    """Return the time in Unix seconds from which a ConfigMap's results can come from the probes with this digest.

    Jobs of earlier releases write no annotation, so their results count as current.
    """
    known = _read_version(item)
    if known is None:
        return 0.0
    return known.first - ROUNDING_S if known.digest == digest else known.last + ROUNDING_S


def _read_version(item: Object) -> _Version | None:
    text = (item.get("metadata", {}).get("annotations") or {}).get(ANNOTATION, "")
    try:
        digest, first, last = text.split()
        return _Version(digest, float(first), float(last))
    except ValueError:  # missing or damaged
        return None
