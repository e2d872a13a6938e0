"""List the causes of paths without a federation. Each one is detected only with evidence that sets it apart."""

from __future__ import annotations

from meshkit.diagnosis.trace.engine.cause import Cause
from meshkit.diagnosis.trace.plain.causes import (
    application,
    balancers,
    delays,
    differences,
    dns,
    dns_delays,
    forwarders,
    history,
    members,
    network,
    nodes,
    pods,
    policies,
    proxy_errors,
    rejections,
    routes,
    services,
    source,
    tls,
)
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

PLAIN_CAUSES: tuple[Cause[PlainEvidence], ...] = (
    *source.CAUSES,
    *members.CAUSES,
    *forwarders.CAUSES,
    *dns.CAUSES,
    *dns_delays.CAUSES,
    *policies.EGRESS,
    *nodes.CAUSES,
    *network.CAUSES,
    *balancers.CAUSES,
    *routes.CAUSES,
    *services.CAUSES,
    *policies.INGRESS,
    *delays.CAUSES,
    *pods.CAUSES,
    *history.CAUSES,
    *tls.CERTIFICATES,
    *tls.HANDSHAKES,
    *application.CAUSES,
    *rejections.CAUSES,
    *proxy_errors.CAUSES,
    *differences.CAUSES,
)
