"""List the causes of paths to exposed Services. Within a hop, earlier causes take precedence."""

from __future__ import annotations

from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.exposed.causes import (
    exposed_application_causes,
    import_causes,
    partial_fault_causes,
    proxy_causes,
    site_causes,
    symptom_causes,
)
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence

PROXY_CAUSES: tuple[Cause[ExposedEvidence], ...] = (*proxy_causes.LIMITS, *proxy_causes.RENEWAL, *proxy_causes.STATE)
EXPOSURE_CAUSES: tuple[Cause[ExposedEvidence], ...] = (
    *PROXY_CAUSES,
    *import_causes.ROUTING,
    *import_causes.ACCESS,
    *site_causes.SITES,
    *exposed_application_causes.FAILURES,
    *exposed_application_causes.DEGRADATION,
    *partial_fault_causes.CONNECTIONS,
    *symptom_causes.SILENCE,
    *partial_fault_causes.REQUESTS,
)
