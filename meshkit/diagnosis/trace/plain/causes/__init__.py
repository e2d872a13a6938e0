"""List the causes of paths without a federation. Each one is detected only with evidence that sets it apart."""

from __future__ import annotations

from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.plain.causes import (
    dns_causes,
    plain_network_causes,
    pod_causes,
    policy_causes,
    response_causes,
    route_causes,
    service_causes,
    source_causes,
    tls_causes,
)
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence

PLAIN_CAUSES: tuple[Cause[PlainEvidence], ...] = (
    *source_causes.CAUSES,
    *dns_causes.MEMBERS,
    *dns_causes.FORWARDERS,
    *dns_causes.RESOLUTION,
    *dns_causes.DELAYS,
    *policy_causes.EGRESS,
    *plain_network_causes.NODES,
    *plain_network_causes.NETWORK,
    *route_causes.BALANCERS,
    *route_causes.CONTROLLERS,
    *service_causes.CAUSES,
    *policy_causes.INGRESS,
    *response_causes.DELAYS,
    *pod_causes.PODS,
    *pod_causes.HISTORY,
    *tls_causes.CERTIFICATES,
    *tls_causes.HANDSHAKES,
    *response_causes.ERRORS,
    *response_causes.REJECTIONS,
    *response_causes.PROXY_ERRORS,
    *plain_network_causes.DIFFERENCES,
)
