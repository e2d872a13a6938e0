"""Find out whether an Envoy created the response to the tagged request, and which Envoy it was.

The response's text does not show this, because a service can pass on the error of its own sidecar. Mesh gateways never
respond, because they forward encrypted bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from meshkit.base.model.problems import Hop
from meshkit.mesh.consul.envoy_admin import Listener

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.mesh.evidence import Evidence

LOCAL_APP = "cluster.local_app."
RECEIVED = "upstream_cx_rx_bytes_total"
FAILURES = (
    "upstream_rq_timeout",
    "upstream_rq_per_try_timeout",
    "upstream_rq_rx_reset",
    "upstream_cx_protocol_error",
    "upstream_cx_connect_fail",
    "upstream_rq_pending_overflow",
    "upstream_cx_destroy_remote_with_active_rq",
)
"""Counters of requests that got no valid response. Envoy counts its own status for these requests as the cluster's."""

GATEWAY_ERRORS = frozenset({502, 503, 504})


def find_listener(evidence: Evidence, hop: Hop) -> Listener | None:
    """Return the listener at which a sidecar accepts the tagged request."""
    request = evidence.request
    proxy = {"source sidecar": evidence.source.sidecar, "destination sidecar": evidence.destination.sidecar}.get(hop)
    if proxy is None or request is None:
        return None
    if hop == "source sidecar":
        return next((listener for listener in proxy.filter_chains if listener.port == request.port), None)
    return next((listener for listener in proxy.filter_chains if listener.is_public), None)


def find_responder(evidence: Evidence) -> Hop | None:
    """Return the sidecar that responded by itself, or None if the service responded or the counters don't show it."""
    if evidence.request is None or not evidence.request.status:
        return None
    if _is_from_source(evidence):
        return "source sidecar"
    return "destination sidecar" if _is_from_destination(evidence, evidence.request.status) else None


def _is_from_source(evidence: Evidence) -> bool:
    """Return whether the response lacks the header that the source's sidecar adds to forwarded responses."""
    request = evidence.request
    proxy = evidence.source.sidecar
    listener = find_listener(evidence, "source sidecar")
    if not (request and proxy and listener and listener.is_http) or request.is_forwarded is not False:
        return False
    # A filter can remove the header. Then the cluster has counted the status, but no failure.
    is_counted = proxy.growth("cluster.", f".upstream_rq_{request.status}") > 0
    return not is_counted or (request.status in GATEWAY_ERRORS and any(proxy.growth(name) for name in FAILURES))


def _is_from_destination(evidence: Evidence, status: int) -> bool:
    """Return whether the destination's sidecar sent a status that it did not receive from its service."""
    proxy = evidence.destination.sidecar
    listener = find_listener(evidence, "destination sidecar")
    if not (proxy and listener and listener.is_http):
        return False
    sent = f"{listener.prefix}downstream_rq_{status // 100}xx"
    if not proxy.counters.get(sent) or (proxy.is_busy(sent) and not evidence.destination.has_one_sidecar):
        return False
    if not proxy.growth(LOCAL_APP, RECEIVED) or not proxy.growth(LOCAL_APP, f"upstream_rq_{status}"):
        return True
    failures = (name for name in FAILURES if proxy.growth(LOCAL_APP, name) and not proxy.is_busy(LOCAL_APP, name))
    return status in GATEWAY_ERRORS and any(failures)
