"""Detect proxies that are at a limit, missing, not ready, out of date or without a valid certificate.

The evidence is each namespace's Deployment and the status pages of its pods, so checks find these causes too.
Running proxies keep their last configuration and certificate. An agent's error is therefore a warning while a
proxy is ready, and the finding says how long calls keep working without Consul.
"""

from __future__ import annotations

from datetime import datetime

from meshkit.base.config import proxy_settings
from meshkit.base.kubernetes import get_condition, get_value
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence, Proxies
from meshkit.services.expose.pod import status_page
from meshkit.services.expose.pod.proxy_names import CLOSED, MEMORY, PROXY, RELAY_CONTAINER
from meshkit.services.expose.proxy_namespaces import format_removal

LIMITS = Causes[ExposedEvidence]("source sidecar")
REACHED_LIMITS = frozenset({"proxies_connection_limit", "proxies_memory_limit"})


@LIMITS.add(
    "proxies_connection_limit",
    "a calling proxy has reached its limit of connections to a port",
    symptom="new TCP connections to this port are reset at once, and new requests get HTTP status 503",
    evidence="the proxy is at the limit, or has refused a connection or request in the last minute",
    fix="close unused connections, or raise the limit: meshkit expose proxies {place} --set connections={value}",
)
def _detect_connection_limit(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    cluster = f"to.{path.key}.{path.server.datacenter}"
    for page in evidence.source.serving.values():
        limit = page["limits"].get("connections")
        if limit and (cluster in page["reached_limits"] or page["open"].get(cluster, 0) >= limit):
            unit = "connection" if path.port.protocol == "tcp" else "request"
            plural = "" if limit == 1 else "s"
            yield Problem(
                f"a proxy in {path.caller} has reached its limit of {limit} open {unit}{plural} to {path.address}",
                names={"place": str(path.caller), "value": str(2 * limit)},
            )


@LIMITS.add(
    "proxies_memory_limit",
    "an exposure's proxy refuses new work to stay within its memory",
    symptom="new connections and requests to all ports of the proxy fail, and large HTTP/2 streams are reset",
    evidence="Envoy's overload manager has acted, or the relay has refused a connection, in the last minute",
    fix="raise the limit: meshkit expose proxies {place} --set memoryLimit={value}",
)
def _detect_memory_limit(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        for pod, page in side.pages.items():
            if MEMORY in page["reached_limits"]:
                limit = page["limits"]["memory_bytes"]
                yield Problem(
                    f"a proxy in {side.place} has refused connections or requests, because Envoy or the relay has "
                    f"used about half of its memory limit of {proxy_settings.format_bytes(limit)}",
                    hop=hop,
                    severity="warning" if side.is_bypassed(pod) else "error",
                    names={"place": str(side.place), "value": proxy_settings.format_bytes(2 * limit)},
                )


def _is_reached_limit(_: ExposedEvidence, _symptom: Finding, other: Finding) -> bool:
    return other.code in REACHED_LIMITS and other.severity == "error"


@LIMITS.add(
    "proxies_connection_closed",
    "a proxy or a gateway closes new connections to an exposed port",
    symptom="clients get a reset without any data",
    evidence="a test connection ends, while a second one on the proxies' existing connection stays open",
    fix="find the proxy or gateway that is at a limit: meshkit check --deep",
    severity="suspected",
    explained_by=_is_reached_limit,
)
def _detect_closed(evidence: ExposedEvidence) -> Problems:
    if evidence.error == CLOSED and not evidence.is_elsewhere:
        yield Problem(f"a connection to {evidence.path.address} was closed, although the application accepts others")


RENEWAL = Causes[ExposedEvidence]("source sidecar")


def _list_expired(side: Proxies) -> list[str]:
    """Return the ready pods whose certificates have expired."""
    return [pod for pod, end in _get_ends(side).items() if side.now and end < side.now]


def _is_through_mesh(evidence: ExposedEvidence) -> bool:
    """Return whether a path needs a certificate and the proxies' Service. Calls within a namespace need neither."""
    return evidence.path.caller != evidence.path.server


def _is_broken_by_expiry(evidence: ExposedEvidence, side: Proxies) -> bool:
    """Return whether an expired certificate breaks a path."""
    return _is_through_mesh(evidence) and bool(_list_expired(side))


@RENEWAL.add(
    status_page.CANNOT_SIGN,
    "the datacenter can't sign certificates for an exposure's proxies",
    symptom="calls between namespaces or clusters fail when the namespace's last certificate expires",
    evidence="Consul reports an uninitialized CA, as in a secondary whose new leader has not reached the primary",
    fix="bring the primary back, or recover it from a backup. Show its state: meshkit status",
    severity="warning",
)
def _detect_unsigned(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        reasons = list(_select_errors(side, status_page.CANNOT_SIGN).values())
        if not reasons:
            continue
        name = side.place.datacenter
        is_primary = name == side.primary
        until = "" if is_primary else f" until the primary {side.primary} returns"
        yield Problem(
            f"{name} can't sign certificates{until}; {_describe_time_left(side)} (Consul: {min(reasons)})",
            hop=hop,
            severity="error" if not side.ready or _is_broken_by_expiry(evidence, side) else "warning",
            fix="check the servers and their CA: meshkit check --deep" if is_primary else "",
        )


def _get_ends(side: Proxies) -> dict[str, datetime]:
    texts = {pod: page["certificate_expires"] for pod, page in side.serving.items()}
    return {pod: datetime.fromisoformat(text) for pod, text in texts.items() if text}


def _describe_time_left(side: Proxies) -> str:
    """Return how long the calls that need a valid certificate keep working."""
    end = min(_get_ends(side).values(), default=None)
    if end is None or side.now is None:
        return f"no proxy in {side.place} is ready with a stored certificate"
    calls = f"calls between {side.place} and other namespaces or clusters"
    if end < side.now:
        return f"{calls} have failed since {end:%Y-%m-%d %H:%M %Z}"
    hours, minutes = divmod(int((end - side.now).total_seconds()) // 60, 60)
    return f"{calls} fail in {hours} h {minutes} min, at {end:%Y-%m-%d %H:%M %Z}"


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


STATE = Causes[ExposedEvidence]("source sidecar")


def _select_errors(side: Proxies, code: str) -> dict[str, str]:
    """Return the errors with one cause, by task."""
    return {
        task: text
        for page in side.pages.values()
        for task, text in page["errors"].items()
        if status_page.get_error_cause(page, task) == code
    }


def _find_errors(evidence: ExposedEvidence, code: str) -> Problems:
    """Yield the agents' errors with one cause. They break a path only if they keep all proxies from starting."""
    for side, hop in evidence.sides:
        for task, text in sorted(_select_errors(side, code).items()):
            if task != "jwt" or evidence.path.exposure.jwt:
                severity: Severity = "warning" if side.ready or task in OPTIONAL_TASKS else "error"
                rest = f"; {_describe_time_left(side)}" if task == "consul" and side.ready else ""
                yield Problem(f"the proxies in {side.place} report: {task}: {text}{rest}", hop=hop, severity=severity)


@STATE.add(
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


@STATE.add(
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
            severity: Severity = "error" if _is_through_mesh(evidence) else "warning"
            yield Problem(f"{side.place} has no Service {PROXY}", hop="destination sidecar", severity=severity)


@STATE.add(
    status_page.TOKEN_REJECTED,
    "Consul rejects the ACL token of an exposure's proxies",
    symptom="the proxies miss changes of intentions, and calls between namespaces fail when the certificate expires",
    evidence="the proxies report HTTP status 403 from Consul",
    fix="restore the token: {restore}",
    severity="warning",
)
def _detect_rejected_token(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.TOKEN_REJECTED)


@STATE.add(
    status_page.CONSUL_FAILED,
    "an exposure's proxies can't read from the Consul servers",
    symptom="the proxies miss changes of intentions, and calls between namespaces fail when the certificate expires",
    evidence="the proxies report the error of their last request to Consul",
    fix="check the Consul servers, and that NetworkPolicies let the proxies reach them: {kubectl} get networkpolicies",
    severity="warning",
)
def _detect_consul_errors(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.CONSUL_FAILED)


@STATE.add(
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


@STATE.add(
    status_page.TASK_FAILED,
    "an exposure's proxies can't read or apply a part of their configuration",
    symptom="the proxies keep using old endpoints, traffic rules or keys",
    evidence="the proxies report an error of the API server, of DNS or of an issuer of JWTs",
    fix=f"read the proxies' logs: {LOGS}",
    severity="warning",
)
def _detect_other_errors(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.TASK_FAILED)


@STATE.add(
    status_page.ACCOUNT_REJECTED,
    "the API server rejects the ServiceAccount of an exposure's proxies",
    symptom="the proxies keep using old endpoints and traffic rules",
    evidence="the proxies report HTTP status 401 or 403, as after the deletion of their ServiceAccount or Role",
    fix="restore the account, and allow 10 minutes for new tokens: meshkit federate",
    severity="warning",
)
def _detect_rejected_account(evidence: ExposedEvidence) -> Problems:
    return _find_errors(evidence, status_page.ACCOUNT_REJECTED)


@STATE.add(
    "proxies_config_rejected",
    "Envoy rejects the configuration of an exposure's proxies",
    symptom="changes of exposures and traffic rules have no effect",
    evidence="Envoy's versions differ from those of its files, in two readings",
    fix=f"read Envoy's reason: {LOGS}",
    severity="suspected",
)
def _detect_rejected(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        unapplied = {name for page in side.pages.values() if page["config"] for name in page["unapplied"]}
        if files := sorted(unapplied - {RELAY_CONTAINER}):
            text = f"Envoy in {side.place} has not loaded these files: {', '.join(files)}"
            yield Problem(text, hop=hop, severity="suspected" if side.ready else "error")


@STATE.add(
    status_page.RELAY_SILENT,
    "the relay doesn't respond in a proxy of an exposure, or doesn't apply its settings",
    symptom="the connections that reach this pod hang or fail; the pod becomes unready, and a hanging relay restarts",
    evidence="the proxy's agent gets no response from the relay within 3 s, or an old version, in two readings",
    fix=f"read the relay's log, and delete the pod if the fault stays: {{kubectl}} logs {{pod}} -c {RELAY_CONTAINER}",
    severity="suspected",
)
def _detect_silent_relay(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        for pod in side.silent_relays:
            text = f"the relay in pod {pod} of {side.place} doesn't respond, or has not applied its settings"
            severity: Severity = "warning" if side.is_bypassed(pod) else "suspected"
            yield Problem(text, hop=hop, names={"pod": pod}, severity=severity)


@STATE.add(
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


@STATE.add(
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


@STATE.add(
    "proxies_certificate_expired",
    "the certificate of an exposure's proxy has expired",
    symptom="TLS handshakes between the proxies fail; calls within one namespace of one cluster keep working",
    evidence="the proxy reports an end date before the time of its cluster",
    fix=f"find out why the proxy can't renew its certificate: {LOGS}",
)
def _detect_expired(evidence: ExposedEvidence) -> Problems:
    for side, hop in evidence.sides:
        severity: Severity = "error" if _is_broken_by_expiry(evidence, side) else "warning"
        for pod in _list_expired(side):
            text = f"the certificate of pod {pod} in {side.place} expired at {side.pages[pod]['certificate_expires']}"
            yield Problem(text, hop=hop, severity=severity)


@STATE.add(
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


@STATE.add(
    "proxies_handshakes_failing",
    "one of several gateways or proxies finishes no handshakes",
    symptom="new connections take longer, because the calling proxies must try another gateway or proxy",
    evidence="the destination's proxies answer polls, but some handshakes with them have failed in the last minute",
    fix="replace the faulty gateway or proxy. Find it with: {trace}",
    severity="warning",
)
def _detect_failing_handshakes(evidence: ExposedEvidence) -> Problems:
    there = evidence.path.server.datacenter
    if any(there in page["failing_handshakes"] for page in evidence.source.serving.values()):
        yield Problem(f"some handshakes of the proxies in {evidence.path.caller} with those in {there} keep failing")
