"""Detect wrong clocks, and certificates that are expired, not valid yet, or from another CA, trust domain or service.

The certificates come from the Envoys' admin interfaces, or else from the trace's own TLS handshakes. Whether one is
valid depends on a clock, so the Date headers of API servers and Envoys are compared with this machine's clock.
If only this machine's clock is wrong, the clusters' time counts.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from statistics import median

from meshkit.base.model.federation_state import is_skewed
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, PathEnd, list_path_envoys, list_sidecars
from meshkit.mesh.consul.envoy_admin import ProxyCertificate

MIN_LIFE_LEFT = 0.1
"""Minimum remaining share of a certificate's lifetime. Consul renews certificates before this share is reached."""

CERTIFICATES = Causes[Evidence]("destination sidecar")


def _certificates(evidence: Evidence) -> Iterator[tuple[ProxyCertificate, PathEnd, Hop]]:
    for side, hop in list_sidecars(evidence):
        if side.sidecar and side.sidecar.leaf:
            yield side.sidecar.leaf, side, hop


def _find_failed_handshake(evidence: Evidence, reason: str) -> str:
    """Return the key of a handshake that failed for a reason, or an empty string."""
    found = evidence.measurements
    return next((name for name in measurement_keys.HANDSHAKES if name in found and found[name].reason == reason), "")


def _has_destination_certificate(evidence: Evidence) -> bool:
    return bool(evidence.destination.sidecar and evidence.destination.sidecar.leaf)


def _create_difference(evidence: Evidence, text: str) -> Problem:
    names = " and ".join(side.datacenter for side in evidence.sides)
    severity: Severity = "warning" if evidence.succeeded else "suspected"
    return Problem(text.format(names), evidence.destination.datacenter, severity=severity)


@CERTIFICATES.add(
    "root_expired",
    "the mesh's CA root certificate has expired",
    symptom="all TLS handshakes in the mesh fail",
    evidence="the expiry date of the active root in /v1/connect/ca/roots is in the past",
    fix="save the CA's settings with meshkit consul -- connect ca get-config > ca.json, and set Config.PrivateKeyBits "
    "to 384, or to 256 if it is 384. Then create a new root: "
    "meshkit consul -- connect ca set-config -config-file /dev/stdin < ca.json",
)
def _detect_expired_root(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        ends = side.consul.root_ends if side.consul else None
        if ends and ends < _get_time(evidence):
            text = f"the mesh's CA root in {side.datacenter} expired on {ends:%Y-%m-%d %H:%M} UTC"
            yield Problem(text, side.datacenter)


@CERTIFICATES.add(
    "leaf_expired",
    "a sidecar's certificate has expired",
    symptom="TLS handshakes with the sidecar fail, and ssl.fail_verify_error increases at the other end",
    evidence="the certificate in the Envoy's /certs or in a TLS handshake has expired",
    fix="check that the Consul servers are healthy with meshkit check. "
    "Then check in the log whether the sidecar is connected to Consul: {pod_logs}",
)
def _detect_expired(evidence: Evidence) -> Problems:
    for leaf, side, hop in _certificates(evidence):
        if leaf.not_after < _get_time(evidence):
            text = f"the certificate of {leaf.spiffe} expired on {leaf.not_after:%Y-%m-%d %H:%M} UTC"
            yield Problem(text, side.datacenter, hop)
    if _find_failed_handshake(evidence, "tls_expired") and not _has_destination_certificate(evidence):
        yield Problem("the destination's sidecar presents an expired certificate")


@CERTIFICATES.add(
    "leaf_not_yet_valid",
    "a sidecar's certificate is not valid yet",
    symptom="TLS handshakes with the sidecar fail",
    evidence="the start date of the certificate in the Envoy's /certs is in the future",
    fix="synchronize the clocks of the nodes with NTP. Run chronyc tracking on each node listed by: "
    "{kubectl_all} get nodes",
)
def _detect_not_yet_valid(evidence: Evidence) -> Problems:
    for leaf, side, hop in _certificates(evidence):
        if leaf.not_before > _get_time(evidence):
            text = f"the certificate of {leaf.service} is not valid until {leaf.not_before:%Y-%m-%d %H:%M} UTC"
            yield Problem(text, side.datacenter, hop)


@CERTIFICATES.add(
    "trust_domain_differs",
    "a sidecar's certificate belongs to another trust domain",
    symptom="TLS handshakes fail, because the SPIFFE ID does not belong to this mesh",
    evidence="the SPIFFE ID in the Envoy's /certs differs from the trust domain in /v1/connect/ca/roots",
    fix="delete the pod, so that a new pod gets a certificate from this mesh. Show the pod with: {describe_pod}",
)
def _detect_other_domain(evidence: Evidence) -> Problems:
    for leaf, side, hop in _certificates(evidence):
        domain = side.consul.trust_domain if side.consul else ""
        if domain and leaf.trust_domain != domain:
            text = f"the sidecar's certificate has trust domain {leaf.trust_domain}, but the mesh has {domain}"
            yield Problem(text, side.datacenter, hop)


@CERTIFICATES.add(
    "wrong_san",
    "a sidecar presents the certificate of another service",
    symptom="the source's Envoy rejects the destination, or the destination applies another service's intentions",
    evidence="the SPIFFE ID in the Envoy's /certs or in a TLS handshake names another service",
    fix="check that the service is registered with the address of its own pod: "
    "{kubectl_all} get pods -A -o wide | grep {service}",
)
def _detect_other_service(evidence: Evidence) -> Problems:
    names = {"source sidecar": evidence.route.source, "destination sidecar": evidence.route.destination}
    for leaf, side, hop in _certificates(evidence):
        if leaf.service != names[hop].service and not any(_detect_other_domain(evidence)):
            text = f"the sidecar of {names[hop].service} presents the certificate of {leaf.spiffe}"
            yield Problem(text, side.datacenter, hop, {"service": names[hop].service})
            return
    failed = _find_failed_handshake(evidence, "tls_wrong_identity")
    if failed and not _has_destination_certificate(evidence):
        text = f"{failed}: {evidence.measurements[failed].detail}"
        yield Problem(text, names={"service": evidence.route.destination.service})


@CERTIFICATES.add(
    "roots_differ",
    "source and destination trust different CA roots",
    symptom="TLS handshakes between datacenters fail, but not within a datacenter, and ssl.fail_verify_error increases",
    evidence="the two datacenters or Envoys have no CA root in common, "
    "or a TLS handshake fails because of an unknown CA",
    fix="check that the primary datacenter signed the secondary's intermediate CA: "
    "{server_logs} | grep -i 'intermediate\\|root'",
)
def _detect_different_roots(evidence: Evidence) -> Problems:
    here = evidence.source
    there = evidence.destination
    if here.consul and there.consul and _are_disjoint(here.consul.roots, there.consul.roots):
        text = f"{here.datacenter} and {there.datacenter} have different CA roots"
    elif here.sidecar and there.sidecar and _are_disjoint(here.sidecar.trusted, there.sidecar.trusted):
        text = "the sidecars of source and destination trust different CA roots"
    elif failed := _find_failed_handshake(evidence, "tls_untrusted"):
        text = f"{failed}: the certificate was not signed by a CA root of the mesh"
    else:
        return
    yield Problem(text, there.datacenter)


def _are_disjoint(first: frozenset[str], second: frozenset[str]) -> bool:
    return bool(first and second and not first & second)


@CERTIFICATES.add(
    "tls_differs",
    "the sidecars have no TLS version or cipher in common",
    symptom="connections are reset before a request is sent",
    evidence="ssl.connection_error increased, no certificate was rejected, and meshkit's own TLS handshake succeeds",
    fix="compare the TLS settings in escape hatches of both sidecars, and in the mesh config entry if it exists: "
    "{consul} config read -kind mesh -name mesh",
    severity="suspected",
)
def _detect_different_tls(evidence: Evidence) -> Problems:
    """Report a failed handshake between the sidecars if meshkit's own handshake with the same certificates succeeds."""
    end_to_end = evidence.measurements.get(measurement_keys.END_TO_END)
    if not (evidence.source.sidecar and evidence.destination.sidecar and evidence.destination.has_one_sidecar):
        return
    faults = request_progress.find_tls_faults(evidence)
    if faults == {request_progress.CONNECTION_ERROR} and end_to_end and end_to_end.ok:
        yield Problem("the TLS handshake between the sidecars fails, but neither sidecar rejects a certificate")


@CERTIFICATES.add(
    "server_ca_differs",
    "the Consul servers of the two datacenters trust different CAs",
    hop="control plane",
    symptom="replication stops, and Serf marks the other datacenter's servers as failed",
    evidence="the CA certificates in the Secrets of the two clusters differ",
    fix="restore the federation's CA in all clusters: meshkit federate",
    severity="suspected",
)
def _detect_different_server_ca(evidence: Evidence) -> Problems:
    if len({side.ca for side in evidence.sides if side.ca}) > 1:
        yield _create_difference(evidence, "the Consul servers in {} trust different CAs")


@CERTIFICATES.add(
    "gossip_key_differs",
    "the two datacenters have different gossip keys",
    hop="control plane",
    symptom="after a restart, servers can't communicate with the other datacenter, "
    "and Serf marks the servers as failed",
    evidence="the gossip keys in the Secrets of the two clusters differ",
    fix="restore the federation's key with meshkit federate, then restart the servers: "
    "{kubectl} rollout restart statefulset consul-server",
    severity="suspected",
)
def _detect_different_gossip_key(evidence: Evidence) -> Problems:
    if len({side.gossip for side in evidence.sides if side.gossip}) > 1:
        yield _create_difference(evidence, "the clusters {} have different gossip keys")


@CERTIFICATES.add(
    "leaf_expiring",
    "a sidecar's certificate was not renewed in time",
    symptom="requests still work, but will fail when the certificate expires",
    evidence="the Envoy's /certs shows a certificate with less than a tenth of its lifetime left",
    fix="check in the log whether the sidecar is connected to Consul: {pod_logs}",
    severity="warning",
)
def _detect_not_renewed(evidence: Evidence) -> Problems:
    now = _get_time(evidence)
    for leaf, side, hop in _certificates(evidence):
        left = leaf.not_after - now
        if leaf.not_after >= now and left < MIN_LIFE_LEFT * (leaf.not_after - leaf.not_before):
            hours = left.total_seconds() / 3600
            text = f"the certificate of {leaf.service} expires in {hours:.1f} h and was not renewed"
            yield Problem(text, side.datacenter, hop)


CLOCKS = Causes[Evidence]("control plane")


def get_skews(evidence: Evidence) -> Iterator[float]:
    """Yield the seconds by which each known clock is ahead of this machine's clock."""
    yield from (side.skew_s for side in evidence.sides if side.skew_s is not None)
    yield from (proxy.skew_s for proxy, _, _ in list_path_envoys(evidence) if proxy.skew_s is not None)


def get_local_delay(evidence: Evidence) -> float:
    """Return the seconds by which this machine's clock is behind the clusters' clocks.

    Return 0 if the clusters' clocks disagree, or if this machine's clock is correct.
    """
    skews = list(get_skews(evidence))
    is_wrong = len(skews) > 1 and all(map(is_skewed, skews)) and not is_skewed(max(skews) - min(skews))
    return median(skews) if is_wrong else 0.0


def _get_time(evidence: Evidence) -> datetime:
    """Return the time of the evidence. Use the clusters' clocks if only this machine's clock is wrong."""
    return evidence.taken_at + timedelta(seconds=get_local_delay(evidence))


@CLOCKS.add(
    "clock_skew",
    "a clock is wrong by more than 30 s",
    symptom="valid certificates and tokens are rejected as expired or not yet valid",
    evidence="the Date headers of API servers and Envoys differ from each other or from this machine's clock",
    fix="synchronize the clocks of the nodes with NTP. Run chronyc tracking on each node listed by: "
    "{kubectl_all} get nodes",
    severity="warning",
)
def _detect_skew(evidence: Evidence) -> Problems:
    delay = get_local_delay(evidence)
    if delay:
        text = f"the clock of this machine is {_format_skew(-delay, 'the clocks of the clusters')}"
        yield Problem(text, fix="synchronize the clock of this machine with NTP")
        return
    wrong: set[str] = set()
    for side in evidence.sides:
        if side.skew_s is not None and is_skewed(side.skew_s):
            wrong.add(side.datacenter)
            text = f"the clock of {side.datacenter} is {_format_skew(side.skew_s, 'this machine')}"
            yield Problem(text, side.datacenter)
    for proxy, side, hop in list_path_envoys(evidence):
        skew = proxy.skew_s
        if skew is not None and is_skewed(skew) and side.datacenter not in wrong:
            text = f"the clock of {proxy.id} in pod {proxy.pod} is {_format_skew(skew, 'this machine')}"
            rejected = _find_rejected_certificate(evidence, hop, skew)
            if rejected:
                text += f", so the Envoy rejects the certificate of {rejected.service}"
            severity: Severity | None = "error" if rejected else None
            yield Problem(text, side.datacenter, hop, severity=severity)


def _format_skew(skew_s: float, reference: str) -> str:
    return f"{abs(skew_s):.0f} s {'ahead of' if skew_s > 0 else 'behind'} {reference}"


def _find_rejected_certificate(evidence: Evidence, hop: Hop, skew_s: float) -> ProxyCertificate | None:
    """Return the other sidecar's certificate if it is invalid by this Envoy's clock. Gateways check no certificates."""
    other = {"source sidecar": evidence.destination.sidecar, "destination sidecar": evidence.source.sidecar}.get(hop)
    at = evidence.taken_at + timedelta(seconds=skew_s)
    leaf = other.leaf if other else None
    return leaf if leaf and not leaf.not_before <= at <= leaf.not_after else None
