"""Detect timeouts of Envoy that are too short for a working path.

A timeout also expires if a later hop is broken or the service hangs. Then that problem is the cause.
"""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import measurement_keys, timeouts
from meshkit.diagnosis.trace.mesh.causes import service
from meshkit.diagnosis.trace.mesh.evidence import Evidence, Measurement
from meshkit.diagnosis.trace.mesh.timeouts import Timeout, format_seconds

CAUSES = Causes[Evidence]("source sidecar")


def _find_handshake(evidence: Evidence) -> Measurement | None:
    """Return the measurement of a connection from the source's cluster to the destination's sidecar."""
    name = measurement_keys.END_TO_END if evidence.route.crosses else measurement_keys.AT_SIDECAR
    return evidence.measurements.get(name)


def _create_detection(timeout: Timeout, text: str, severity: Severity | None) -> Problem:
    origin = timeout.origin
    names = {}
    if origin is None:
        fix = f"raise the {timeout.name} in the config entry, Envoy extension or escape hatch of {timeout.proxy.id}"
    elif origin.kind:
        fix = f"raise {origin.key}. Show the entry with: {{consul}} config read -kind {{kind}} -name {{name}}"
        names = {"kind": origin.kind, "name": origin.name}
    else:
        fix = f"raise {origin}"
    return Problem(text=text, datacenter=timeout.datacenter, hop=timeout.hop, names=names, severity=severity, fix=fix)


@CAUSES.add(
    "connect_timeout_short",
    "the connect timeout of an Envoy is too short",
    symptom="the Envoy aborts every connection (response flag UF)",
    evidence="upstream_cx_connect_timeout increased, and the cluster's connect_timeout is shorter than a measured "
    "connection. For the connection to the service, a setting must have changed the timeout",
    fix="raise the setting that the evidence names, such as ConnectTimeout in the destination's service-resolver: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_connect_timeout(evidence: Evidence) -> Problems:
    connections = {
        "source sidecar": _find_handshake(evidence),
        "source gateway": evidence.measurements.get(measurement_keys.FORWARD),
        "destination gateway": evidence.measurements.get(measurement_keys.SIDECAR),
    }
    for timeout in timeouts.list_connect_timeouts(evidence):
        text = f"{timeout.proxy.id} aborts connections after its {timeout}"
        measured = connections.get(timeout.hop)
        if measured and measured.ok and measured.total_s and timeout.seconds < measured.total_s:
            yield _create_detection(timeout, f"{text}, but connecting takes {format_seconds(measured.total_s)}", None)
        elif timeout.hop == "destination sidecar" and timeout.origin:
            yield _create_detection(timeout, f"{text}, because the service does not accept them in time", None)


@CAUSES.add(
    "request_timeout_short",
    "a request or idle timeout of a sidecar is too short",
    symptom="the sidecar returns 504 or 408, or closes the connection (response flag UT, SI or DT)",
    evidence="the counter of the timeout increased during the tagged request, although the path works",
    fix="raise the setting that the evidence names, such as RequestTimeout in the destination's service-resolver: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_request_timeout(evidence: Evidence) -> Problems:
    handshake = _find_handshake(evidence)
    network = evidence.measurements.get(measurement_keys.FORWARD)
    for timeout in timeouts.list_request_timeouts(evidence):
        text = f"{timeout.proxy.id} ended the request after its {timeout}"
        severity: Severity | None = None
        if service.is_too_slow_for(evidence, timeout):
            continue
        if timeout.hop == "source sidecar":
            if handshake and not handshake.ok:
                continue
            severity = None if handshake else "suspected"
            if network and network.rtt_s:
                text += f"; a round trip between the datacenters takes {format_seconds(network.rtt_s)}"
        yield _create_detection(timeout, text, severity)
