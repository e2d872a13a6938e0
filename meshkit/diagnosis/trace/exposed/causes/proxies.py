"""Detect proxies that are missing, not ready or out of date."""

from __future__ import annotations

from meshkit.base.kubernetes import get_condition, get_value
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.exposed.causes.renewal import (
    describe_time_left,
    is_broken_by_expiry,
    is_through_mesh,
    list_expired,
)
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.pod import status_page
from meshkit.services.expose.pod.proxy_names import PROXY
from meshkit.services.expose.proxy_namespaces import format_removal

LOGS = "{kubectl} logs -l meshkit.dev/proxy=true --all-containers --tail 50"
APPLICATION_LOGS = "{kubectl} logs {application} --all-containers --tail 50"
NAMESPACE_DELETED = "exposure_namespace_deleted"
OPTIONAL_TASKS = frozenset(
    {
        "dns",
        "jwt",
        "hosts",
        "services",
        "names",
        "entrances",
        "stalls",
        "applications",
        "counters",
        "cache",
        "registration",
        "objects",
    }
)
"""The agent's tasks without which a proxy can start."""


CAUSES = Causes[ExposedEvidence]("source sidecar")


def _find_errors(evidence: ExposedEvidence, code: str) -> Problems:
    """Yield the agents' errors with one cause. They break a path only if they keep all proxies from starting."""
    for side, hop in evidence.sides:
        errors = {task: text for page in side.pages.values() for task, text in page["errors"].items()}
        for task, text in sorted(errors.items()):
            if status_page.classify_error(task, text) == code and (task != "jwt" or evidence.path.exposure.jwt):
                severity: Severity = "warning" if side.ready or task in OPTIONAL_TASKS else "error"
                rest = f"; {describe_time_left(side)}" if task == "consul" and side.ready else ""
                yield Problem(f"the proxies in {side.place} report: {task}: {text}{rest}", hop=hop, severity=severity)


@CAUSES.add(
    NAMESPACE_DELETED,
    "a namespace of an exposure was deleted",
    symptom="the namespace neither calls nor serves; other namespaces and exposures keep working",
    evidence="the namespace is missing or terminating, but the exposure still names it",
    fix="create the namespace and federate again, or stop using the namespace: {removal}",
)
def _detect_deleted_namespace(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        if side.is_namespace_deleted:
            removal = format_removal(evidence.path.exposure, [side.place])
            yield Problem(f"namespace {side.place} was deleted", hop=hop, names={"removal": removal})


@CAUSES.add(
    "proxies_missing",
    "a namespace of an exposure has no proxies",
    symptom="connections to the imported Service fail, or requests go to another datacenter",
    evidence="the Deployment or the Service meshkit-proxy is missing, or the Deployment has 0 replicas",
    fix="restore the proxies: {restore}",
)
def _detect_missing(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        if side.deployment is None:
            yield Problem(f"{side.place} has no Deployment {PROXY}", hop=hop)
        elif get_value(side.deployment, "spec.replicas") == 0:
            yield Problem(f"Deployment {PROXY} in {side.place} has 0 replicas", hop=hop)
        elif side.place == evidence.path.server and PROXY not in side.services:
            severity: Severity = "error" if is_through_mesh(evidence) else "warning"
            yield Problem(f"{side.place} has no Service {PROXY}", hop="destination sidecar", severity=severity)


@CAUSES.add(
    status_page.TOKEN_REJECTED,
    "Consul rejects the ACL token of an exposure's proxies",
    symptom="the proxies miss changes of intentions, and calls between namespaces fail when the certificate expires",
    evidence="the proxies report HTTP status 403 from Consul",
    fix="restore the token: {restore}",
    severity="warning",
)
def _detect_rejected_token(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.TOKEN_REJECTED)


@CAUSES.add(
    status_page.CONSUL_FAILED,
    "an exposure's proxies can't read from the Consul servers",
    symptom="the proxies miss changes of intentions, and calls between namespaces fail when the certificate expires",
    evidence="the proxies report the error of their last request to Consul",
    fix="check the servers, and that NetworkPolicies let the proxies reach them: meshkit status",
    severity="warning",
)
def _detect_consul_errors(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.CONSUL_FAILED)


@CAUSES.add(
    status_page.OBJECT_MISSING,
    "an object of an exposure's proxies is missing or damaged",
    symptom="running proxies keep their last values, but new proxies may not start; without the NetworkPolicy, "
    "all namespaces can call the imported Services",
    evidence="the proxies report their NetworkPolicy, or one of their ConfigMaps, Secrets or Services",
    fix="restore the object: meshkit federate",
    severity="warning",
)
def _detect_missing_objects(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.OBJECT_MISSING)


@CAUSES.add(
    status_page.TASK_FAILED,
    "an exposure's proxies can't read or apply a part of their configuration",
    symptom="the proxies keep using old endpoints, traffic rules or keys",
    evidence="the proxies report an error of the API server, of DNS or of an issuer of JWTs",
    fix=f"read the proxies' logs: {LOGS}",
    severity="warning",
)
def _detect_other_errors(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.TASK_FAILED)


@CAUSES.add(
    status_page.ACCOUNT_REJECTED,
    "the API server rejects the ServiceAccount of an exposure's proxies",
    symptom="the proxies keep using old endpoints and traffic rules",
    evidence="the proxies report HTTP status 401 or 403, as after the deletion of their ServiceAccount or Role",
    fix="restore the account, and allow 10 minutes for new tokens: meshkit federate",
    severity="warning",
)
def _detect_rejected_account(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.ACCOUNT_REJECTED)


@CAUSES.add(
    "proxies_config_rejected",
    "Envoy rejects the configuration of an exposure's proxies",
    symptom="changes of exposures and traffic rules have no effect",
    evidence="Envoy's versions differ from those of its files, in two readings",
    fix=f"read Envoy's reason: {LOGS}",
    severity="suspected",
)
def _detect_rejected(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        if files := sorted({name for page in side.pages.values() if page["config"] for name in page["unapplied"]}):
            text = f"Envoy in {side.place} has not loaded these files: {', '.join(files)}"
            yield Problem(text, hop=hop, severity="suspected" if side.ready else "error")


@CAUSES.add(
    "proxies_not_ready",
    "an exposure's proxies are not ready",
    symptom="without a ready proxy, connections fail or requests go to another datacenter",
    evidence="the Deployment meshkit-proxy has fewer ready pods than replicas, or a proxy reports why it has withdrawn",
    fix="read the events: {kubectl} describe replicasets,pods -l meshkit.dev/proxy=true",
)
def _detect_unready(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        wanted = get_value(side.deployment, "spec.replicas") or 0
        severity: Severity = "warning" if side.ready else "error"
        for pod, reason in side.withdrawn.items():
            text = f"proxy {pod} in {side.place} has withdrawn from new calls: {reason}"
            fix = "replace the pod if it doesn't return by itself: {kubectl} delete pod {pod}"
            yield Problem(text, hop=hop, names={"pod": pod}, severity=severity, fix=fix)
        if len({*side.ready, *side.withdrawn, *side.silent}) < wanted:
            failure = get_condition(side.deployment or {}, "ReplicaFailure").get("message", "")
            reasons = sorted({failure, *(reason for pod in side.pods for reason in pod.not_ready_reasons)} - {""})
            text = "; ".join([f"{len(side.ready)} of {wanted} proxies in {side.place} are ready", *reasons])
            yield Problem(text, hop=hop, severity=severity)


@CAUSES.add(
    "proxies_envoy_silent",
    "Envoy doesn't respond in a proxy of an exposure",
    symptom="the connections that reach this pod hang; it becomes unready, and Envoy restarts after 2 minutes",
    evidence="the proxy's agent gets no response from Envoy's admin interface within 3 s",
    fix="replace the pod: {kubectl} delete pod {pod} --now",
    severity="suspected",
)
def _detect_silent_envoy(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        for pod in side.silent:
            text = f"Envoy in pod {pod} of {side.place} doesn't respond"
            severity: Severity = "warning" if side.is_bypassed(pod) else "suspected"
            yield Problem(text, hop=hop, names={"pod": pod}, severity=severity)


@CAUSES.add(
    "proxies_certificate_expired",
    "the certificate of an exposure's proxy has expired",
    symptom="TLS handshakes between the proxies fail; calls within one namespace of one cluster keep working",
    evidence="the proxy reports an end date before the time of its cluster",
    fix=f"find out why the proxy can't renew its certificate: {LOGS}",
)
def _detect_expired(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        severity: Severity = "error" if is_broken_by_expiry(evidence, side) else "warning"
        for pod in list_expired(side):
            text = f"the certificate of pod {pod} in {side.place} expired at {side.pages[pod]['certificate_expires']}"
            yield Problem(text, hop=hop, severity=severity)


@CAUSES.add(
    "proxies_outdated",
    "the configuration of an exposure's proxies differs from the desired state",
    symptom="new ports and callers don't work, for example after an interrupted command",
    evidence="the proxies report the digest of another configuration",
    fix="update the proxies: {restore}",
    severity="warning",
)
def _detect_outdated(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        old = [page for page in side.serving.values() if page["config"] != side.config["digest"]]
        doubted = side.serving.values() if evidence.path.exposure.is_shared else old  # a controller may be behind
        if any(evidence.path.key not in page["imports" if hop == "source sidecar" else "exports"] for page in doubted):
            text = f"the proxies in {side.place} have no route for {evidence.path.address}"
            yield Problem(text, hop=hop, severity="error")
        elif old:
            yield Problem(f"the configuration of the proxies in {side.place} is not up to date", hop=hop)


@CAUSES.add(
    "proxies_handshakes_failing",
    "one of several gateways or proxies finishes no handshakes",
    symptom="new connections take longer, because the calling proxies must try another gateway or proxy",
    evidence="the destination's proxies answer polls, but some handshakes with them have failed in the last minute",
    fix="replace the faulty gateway or proxy. Find it with: {trace}",
    severity="warning",
)
def _detect_failing_handshakes(evidence: ExposedEvidence) -> Problems:
    there = evidence.path.server.datacenter
    if any(there in page.get("failing_handshakes", ()) for page in evidence.source.serving.values()):
        yield Problem(f"some handshakes of the proxies in {evidence.path.caller} with those in {there} keep failing")
