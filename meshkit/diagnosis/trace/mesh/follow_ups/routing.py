"""Find out why an Envoy has no route or endpoint for a request, sends it elsewhere, or denies it."""

from __future__ import annotations

import shlex

from meshkit.diagnosis.trace.common import catalog
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, settings
from meshkit.diagnosis.trace.mesh.collect.control_plane import NO_SERVICE
from meshkit.diagnosis.trace.mesh.follow_ups import configuration, reasons, workloads
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.mesh.consul.config_entries import INTENTIONS


def explain_instances(subject: Subject) -> Conclusion | None:
    """Return why Consul has no healthy instance of the discovery chain's first target."""
    evidence = subject.evidence
    chain = evidence.source.chain
    if not chain or not chain.targets or chain.targets[0].passing != 0:
        return None
    first = chain.targets[0]
    entries = subject.context.consul(evidence.source.datacenter).health(
        first.service, first.datacenter, proxies=True, matching=first.filter
    )
    name = f"{first.service} in {first.datacenter}"
    if checks := catalog.find_critical_checks(entries):
        return Conclusion(f"{name} fails the health check {checks[0].name}", f"let {name} pass this health check")
    return None if entries else Conclusion(f"no sidecar of {name} is registered", f"start {name} with a sidecar")


def explain_ejection(subject: Subject) -> Conclusion | None:
    """Return whether the destination accepts connections again, although Envoy still avoids it."""
    evidence = subject.evidence
    key = measurement_keys.END_TO_END if evidence.route.crosses else measurement_keys.AT_SIDECAR
    handshake = evidence.measurements.get(key)
    there = evidence.route.destination
    if handshake is None:
        return None
    if not handshake.ok:
        return Conclusion(f"TLS handshakes with {there} fail: {handshake.reason}")
    logged = workloads.quote_service(subject.move(evidence.destination, "service"))
    text = f"TLS handshakes with {there} succeed" + (f"; {logged.text}" if logged else "")
    return Conclusion(text, "wait until Envoy tries the destination again. Each ejection in a row lasts longer")


def explain_sni(subject: Subject) -> Conclusion | None:
    """Return whether the source sends a wrong SNI, or whether the dropped connection was another client's."""
    evidence = subject.evidence
    there = evidence.route.destination
    view = evidence.source.consul
    if len({side.consul.trust_domain for side in evidence.sides if side.consul} - {""}) > 1:
        fix = "join both datacenters to the same primary datacenter: meshkit federate"
        return Conclusion("the datacenters have different trust domains", fix)
    if view and view.entries.get(settings.SERVICE_DEFAULTS, {}).get(there.service, {}).get("ExternalSNI"):
        entry = f"service-defaults {there.service}"
        return Conclusion(f"{entry} replaces the SNI", f"remove ExternalSNI from {entry}")
    source = subject.move(evidence.source, "source sidecar")
    cluster = request_progress.find_service_cluster(source.proxy, there)
    if view and cluster and not cluster.name.endswith(view.trust_domain):
        return Conclusion("the source sidecar uses another trust domain", workloads.create_restart_fix(source))
    handshake = evidence.measurements.get(measurement_keys.END_TO_END)
    if handshake and handshake.ok:
        fix = "repeat the trace, because the dropped connection probably came from another client"
        return configuration.find_customizations(source) or Conclusion("the gateways route the destination's SNI", fix)
    return None


def explain_denial(subject: Subject) -> Conclusion | None:
    """Evaluate the intention of the sidecar that denied the request. Routers and splitters have several targets."""
    if subject.finding.hop != "destination sidecar":
        return configuration.find_customizations(subject)
    source = subject.evidence.route.source.service
    consul = subject.context.consul(subject.side.datacenter)
    entries = consul.config_entries(INTENTIONS)
    rule = catalog.find_rule(entries, source, subject.service, allowed=consul.allowed(source, NO_SERVICE))
    pair = f"from {source} to {subject.service}"
    if rule and rule.action == "deny":
        fix = f"allow the connection: meshkit allow {shlex.quote(source)} {shlex.quote(subject.service)}"
        return Conclusion(f"no intention allows requests {pair}", fix)
    if rule and rule.action == catalog.PERMISSIONS:
        return configuration.describe_permissions(
            next(each for each in entries if each["Name"] == rule.destination), rule
        )
    return configuration.find_customizations(subject) or Conclusion(f"intentions allow requests {pair}")


def find_outage(subject: Subject) -> Conclusion | None:
    """Return the finding that makes the destination unavailable."""
    return reasons.find_broken_link(subject) or reasons.find(reasons.DESTINATION_DOWN, subject)
