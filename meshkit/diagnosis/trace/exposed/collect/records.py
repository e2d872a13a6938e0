"""Add the requests that the proxies have recorded to the evidence of paths."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from meshkit.diagnosis.trace.common.evidence import DataSource
from meshkit.diagnosis.trace.exposed.collect.steps import Paths
from meshkit.diagnosis.trace.exposed.evidence import RECORD, ExposedEvidence
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import Record

PERIOD_S = 60.0


def read(context: Context, found: Paths, is_wanted: Callable[[ExposedEvidence], bool]) -> Paths:
    """Read the records of the wanted paths."""
    exposures = {each.path.exposure for each in found if is_wanted(each)}
    if not exposures:
        return found
    record = record_reader.read(context, exposures, since_s=PERIOD_S)
    return [_add(each, record) if is_wanted(each) else each for each in found]


def _add(evidence: ExposedEvidence, record: Record) -> ExposedEvidence:
    path = evidence.path
    requests = [
        each
        for each in record.requests
        if (each.key, each.source) == (path.key, path.caller.datacenter)
        and each.destination in ("", path.server.datacenter)
        and (not each.calling_proxy or each.calling_proxy in evidence.source.pages)
    ]
    expected = {str(side.place) for side, _ in evidence.sides}
    expected |= {f"{side.place}/{pod}" for side, _ in evidence.sides for pod in side.serving}
    errors = {
        DataSource(f"{RECORD} of {name}"): error for name, error in record.unavailable.items() if name in expected
    }
    recorded = requests if requests or not errors else None
    return replace(evidence, recorded=recorded, unavailable={**evidence.unavailable, **errors})
