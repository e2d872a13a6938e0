"""Find out why an Envoy lacks the configuration that Consul has for it."""

from __future__ import annotations

import re
from datetime import datetime, timedelta

from meshkit.base.kubernetes import get_condition, get_name
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.follow_ups import logs, network
from meshkit.diagnosis.trace.mesh.follow_ups import configuration, reasons
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.diagnosis.trace.plain.policies import find_port
from meshkit.mesh.consul import envoy_admin

NEW_TOKEN = "give the Envoy a new token, and restart its pod"  # noqa: S105 - a fix, not a token
STREAM_ERRORS = {
    "ACL not found": NEW_TOKEN,
    "CERTIFICATE_VERIFY_FAILED|x509:": "give the pod the CA certificate of the Consul servers, and restart it",
    "too many xDS streams": "wait until the Consul servers have rebalanced their streams",
    "is too old": "use a version of Envoy that this Consul supports",
}
"""The fixes for patterns in the logs of Envoy and consul-dataplane."""
STREAM_STATS = "/stats?filter=cluster.local_agent."
"""The counters of Envoy's connections to Consul. With consul-dataplane, Envoy has no such cluster."""


def explain_token(subject: Subject) -> Conclusion | None:
    """Return whether an Envoy is connected to Consul, and whether its token is at fault."""
    if subject.proxy is None or subject.proxy.connected is None:
        return None
    token = next((each for each in subject.evidence.tokens if each.holder == subject.finding.hop), None)
    if token and token.unmet:
        return reasons.find_missing_right(subject)
    if token and not token.accessor:
        lost = reasons.find_in_datacenter({"token_lost"}, subject) if "gateway" in subject.finding.hop else None
        return lost or Conclusion("Consul doesn't have the Envoy's token", NEW_TOKEN)
    if subject.proxy.connected:
        return Conclusion("the Envoy is connected to Consul" + (" with a valid token" if token else ""))
    return None


def explain_policies(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between a disconnected Envoy and the Consul servers."""
    if not _is_disconnected(subject):
        return None
    servers = subject.list_servers()
    ports = (find_port(pod, name) for pod in servers for name in ("grpc-tls", "grpc"))
    port = next(filter(None, ports), None)
    return network.explain_policies(subject.kube, subject.pods, servers, port) if port else None


def explain_log(subject: Subject) -> Conclusion | None:
    """Return the last error of the Envoy's stream. The error is out of date if the Envoy has connected again."""
    found = logs.quote_problem(subject.kube, subject.pods, "config stream|xDS|ACL|consul-dataplane")
    if not found or not _is_disconnected(subject):
        return found
    fixes = (fix for pattern, fix in STREAM_ERRORS.items() if re.search(pattern, found.text))
    return Conclusion(found.text, next(fixes, ""))


def explain_connections(subject: Subject) -> Conclusion | None:
    """Return why a disconnected Envoy has no TCP connection to a Consul server."""
    pod = next((each for each in subject.pods if subject.proxy and get_name(each) == subject.proxy.pod), None)
    if pod is None or not _is_disconnected(subject):
        return None
    if server := _find_new_server(subject):
        return Conclusion(f"pod {server} has just become ready", "wait a minute for the Envoy's next attempt")
    (page,) = subject.kube.loopback_get(
        get_name(pod), pod["metadata"]["namespace"], envoy_admin.ADMIN_PORT, [STREAM_STATS]
    )
    counters = {name: int(value) for name, value in re.findall(r"local_agent\.(\S+): (\d{1,20})\b", page)}
    if counters.get("membership_total") == 0:
        found = network.explain_dns(subject.kube)
        unresolved = "the Envoy can't resolve the name of the Consul servers"
        if found and found.fix:
            return Conclusion(f"{unresolved}; {found.text}", found.fix)
        return Conclusion(unresolved, "let the pod resolve the name in the Envoy's bootstrap configuration")
    if failed := counters.get("upstream_cx_connect_fail"):
        text = f"{failed} of the Envoy's connections to Consul have failed since its start"
        is_tls = counters.get("ssl.fail_verify_error") or counters.get("ssl.connection_error")
        fix = "correct the TLS settings in the Envoy's bootstrap configuration"
        return Conclusion(text, fix if is_tls else network.create_plugin_fix(subject.kube))
    return None


def _find_new_server(subject: Subject) -> str:
    """Return a server that has started so recently that Envoys may still be waiting to connect again."""
    earliest = subject.kube.clock() - timedelta(minutes=1)
    for pod in subject.list_servers():
        ready = get_condition(pod, "Ready")
        since = ready.get("lastTransitionTime")
        if ready.get("status") == "True" and since and datetime.fromisoformat(since) > earliest:
            return get_name(pod)
    return ""


def _is_disconnected(subject: Subject) -> bool:
    return subject.proxy is not None and subject.proxy.connected is False


def explain_rejection(subject: Subject) -> Conclusion | None:
    """Tell a port that is in use from a custom setting that Envoy rejects."""
    if subject.proxy and any("Address already in use" in each for each in subject.proxy.rejected):
        return Conclusion("", "give this listener a port that no other program in the pod uses")
    return configuration.find_customizations(subject)
