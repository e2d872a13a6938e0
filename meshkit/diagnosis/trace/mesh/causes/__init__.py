"""List the causes of paths between two sidecars. Within a hop, earlier causes take precedence."""

from __future__ import annotations

from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.mesh.causes import (
    authorization_causes,
    control_plane_causes,
    envoy_causes,
    gateway_causes,
    link_causes,
    lookup_causes,
    reply_causes,
    sidecar_service_causes,
    trust_causes,
)
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence

MESH_CAUSES: tuple[Cause[Evidence], ...] = (
    *control_plane_causes.NODES,
    *authorization_causes.TOKENS,
    *lookup_causes.LOOKUP,
    *lookup_causes.FAILOVER,
    *lookup_causes.CONFIG_ENTRIES,
    *envoy_causes.SIDECARS,
    *reply_causes.TIMEOUTS,
    *envoy_causes.XDS,
    *gateway_causes.CAUSES,
    *link_causes.NAT,
    *link_causes.INSIDE_CLUSTERS,
    *link_causes.BETWEEN_CLUSTERS,
    *trust_causes.CERTIFICATES,
    *trust_causes.CLOCKS,
    *authorization_causes.INTENTIONS,
    *reply_causes.REPLIES,
    *sidecar_service_causes.SERVICE,
    *control_plane_causes.SERVERS,
    *sidecar_service_causes.DELAYS,
    *sidecar_service_causes.HISTORY,
)
