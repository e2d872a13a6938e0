"""Run one step for many paths at the same time, and store its results in their evidence."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import DataSource
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.path import ExposedPath

STEP_S = 40.0
CONCURRENT_CALLS = 8
Paths = Sequence[ExposedEvidence]


def add_results(
    found: Paths,
    name: str,
    calls: Mapping[Any, Callable[[], Any]],
    get_key: Callable[[ExposedPath], Hashable],
    store: Callable[[ExposedEvidence, Any], ExposedEvidence],
) -> Paths:
    """Run the calls, and store each result or error in the paths with the call's key."""
    results, errors = call_all(calls, STEP_S, limit=CONCURRENT_CALLS)

    def update(each: ExposedEvidence) -> ExposedEvidence:
        if (key := get_key(each.path)) in errors:
            return add_error(each, f"{name} ({key})", errors[key])
        return store(each, results[key]) if key in results else each

    return list(map(update, found))


def add_error(evidence: ExposedEvidence, name: str, error: MeshkitError) -> ExposedEvidence:
    """Return the evidence with another unavailable data source."""
    return replace(evidence, unavailable={**evidence.unavailable, DataSource(name): error})
