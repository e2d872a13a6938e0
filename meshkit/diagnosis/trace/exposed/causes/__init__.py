"""List the causes of paths to exposed Services. Within a hop, earlier causes take precedence."""

from __future__ import annotations

from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.exposed.causes import (
    access,
    application,
    capacity,
    degradation,
    proxies,
    renewal,
    replicas,
    requests,
    route,
    symptoms,
)
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence

PROXY_CAUSES: tuple[Cause[ExposedEvidence], ...] = (*capacity.CAUSES, *renewal.CAUSES, *proxies.CAUSES)
EXPOSURE_CAUSES: tuple[Cause[ExposedEvidence], ...] = (
    *PROXY_CAUSES,
    *route.CAUSES,
    *access.CAUSES,
    *application.CAUSES,
    *degradation.CAUSES,
    *replicas.CAUSES,
    *symptoms.CAUSES,
    *requests.CAUSES,
)
