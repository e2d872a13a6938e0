"""Detect problems with the configuration that Envoys get from Consul through xDS."""

from __future__ import annotations

from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh.components import envoys
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.consul_names import service_sni

MAX_ERROR_LENGTH = 240

CAUSES = Causes[Evidence]("source sidecar")


@CAUSES.add(
    "xds_never_configured",
    "an Envoy has never received a configuration",
    hop="source gateway",
    symptom="the Envoy accepts no connections, and its pod does not become ready",
    evidence="the Envoy's admin interface lists no dynamic listeners",
    fix="check in the Envoy's log whether Consul rejects the token or has no registration of the proxy: {pod_logs}",
)
def _detect_no_configuration(evidence: Evidence) -> Problems:
    for proxy, side, hop in envoys(evidence):
        if not proxy.configured and not proxy.rejected:
            stream = "not connected" if proxy.connected is False else "connected"
            text = f"{proxy.id} in pod {proxy.pod} has no listeners, is {stream} to Consul and has state {proxy.state}"
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "xds_rejected",
    "an Envoy rejects its new configuration",
    symptom="the Envoy keeps its last valid configuration, or has none",
    evidence="the Envoy's /config_dump contains an error_state",
    fix="correct what the Envoy reports, such as an escape hatch or Envoy extension in proxy-defaults or "
    "service-defaults, or an upstream's port that is already in use",
)
def _detect_rejected(evidence: Evidence) -> Problems:
    """Report one error per Envoy.

    Errors about other paths are notes, because Envoy keeps reporting an error after its cause is fixed.
    """
    for proxy, side, hop in envoys(evidence):
        if proxy.rejected:
            error = next((each for each in proxy.rejected if _is_on_path(evidence, hop, each)), proxy.rejected[0])
            text = f"{proxy.id} in pod {proxy.pod} rejects {shorten(error, MAX_ERROR_LENGTH)}"
            severity: Severity | None = None if _is_on_path(evidence, hop, error) else "note"
            yield Problem(text, side.datacenter, hop, severity=severity)


def _is_on_path(evidence: Evidence, hop: Hop, error: str) -> bool:
    """Return whether the path uses the rejected resource, whose name is at the start of the error.

    A gateway has only one listener, so the path always uses it.
    """
    there = evidence.route.destination
    if hop == "source sidecar":
        is_listener = error.startswith((f"{there.service}?", f"{there.service}:"))
        return is_listener or service_sni(there.service, there.datacenter) in error
    return hop != "destination sidecar" or error.startswith(("public_listener", "local_app"))


@CAUSES.add(
    "xds_disconnected",
    "an Envoy is not connected to a Consul server",
    symptom="the Envoy does not receive new instances, intentions and certificates",
    evidence="the gauge control_plane.connected_state is 0",
    fix="check in the Envoy's log whether Consul rejects the token or can't be reached: {pod_logs}",
    severity="warning",
)
def _detect_disconnected(evidence: Evidence) -> Problems:
    for proxy, side, hop in envoys(evidence):
        if proxy.connected is False and proxy.configured and not side.unknown_tokens and side.consul:
            text = f"{proxy.id} in pod {proxy.pod} is not connected to Consul and uses its last configuration"
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "xds_warming",
    "an Envoy is still initializing a part of its configuration",
    symptom="the Envoy does not use the new part of its configuration yet",
    evidence="the Envoy's /config_dump contains warming clusters or listeners",
    fix="wait a minute, then run the trace again: meshkit trace {source_dc}/{source} {destination_dc}/{destination}",
    severity="warning",
)
def _detect_warming(evidence: Evidence) -> Problems:
    for proxy, side, hop in envoys(evidence):
        if proxy.warming:
            text = f"{proxy.id} in pod {proxy.pod} is still initializing {', '.join(proxy.warming[:3])}"
            yield Problem(text, side.datacenter, hop)
