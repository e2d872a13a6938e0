"""Examine the Consul side of a path between sidecars: config entries, routes, the servers and xDS.

An Envoy can only act on what reaches it. A user writes a config entry or a registration, the servers replicate it to
the other datacenter, and the Envoy gets it through its xDS stream. The steps follow this chain, and find the name,
entry, token or connection to correct. They name only the fields of config entries, because values can be secrets.
"""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from meshkit.base.kubernetes import get_condition, get_name, kubectl
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common import consul_catalog
from meshkit.diagnosis.trace.common.application_hop import find_port
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.common.shared_evidence import list_manifests
from meshkit.diagnosis.trace.engine.cause import SERVER_LOGS, Conclusion
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.follow_ups import cluster_steps, network_steps, sidecar_pod_steps, sidecar_subject
from meshkit.diagnosis.trace.follow_ups.sidecar_subject import Subject
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes.gateway_causes import list_gateways
from meshkit.diagnosis.trace.mesh.collect.consul_view_reader import NO_SERVICE, WAN_TIMEOUT_S
from meshkit.diagnosis.trace.mesh.sidecar_evidence import GATEWAYS, REPLICATION, Entries, PathEnd
from meshkit.mesh.consul import config_entries, envoy_admin
from meshkit.mesh.consul.config_entries import INTENTIONS
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT

CUSTOM_FIELDS = frozenset({"EnvoyExtensions", "RateLimits", "JWT", "TLS"})
MAX_PERMISSIONS = 5


def suggest_service(subject: Subject) -> Conclusion | None:
    """Return the registered service whose name or datacenter the user probably meant."""
    evidence = subject.evidence
    is_source = subject.finding.code == "source_not_registered"
    wanted = evidence.route.source if is_source else evidence.route.destination
    readable = [side.datacenter for side in evidence.sides if side.consul]
    for datacenter in sorted(readable, key=lambda name: name != wanted.datacenter):
        known = subject.context.consul(datacenter).services(datacenter)
        for name in difflib.get_close_matches(wanted.service, known, 1, cutoff=0.8):
            meant = f"{datacenter}/{name}"
            source = shlex.quote(meant if is_source else str(evidence.route.source))
            destination = shlex.quote(str(evidence.route.destination) if is_source else meant)
            fix = f"start {wanted}, or trace the existing service: meshkit trace {source} {destination}"
            return Conclusion(f"Consul has the service {meant}", fix)
    fix = f"start {wanted.service} in {wanted.datacenter} with a sidecar, so that it registers in Consul"
    return Conclusion("no service has a similar name", fix)


def find_customizations(subject: Subject) -> Conclusion | None:
    """Return the extensions, limits and escape hatches that apply to the finding's sidecar."""
    if "sidecar" not in subject.finding.hop:
        return None
    return _describe_customizations(list(_list_customizations(subject.side, subject.service)))


def find_tls_settings(subject: Subject) -> Conclusion | None:
    """Return the settings that can change the TLS of either sidecar."""
    evidence = subject.evidence
    source = _list_customizations(evidence.source, evidence.route.source.service)
    destination = _list_customizations(evidence.destination, evidence.route.destination.service)
    return _describe_customizations(list(dict.fromkeys((*source, *destination))))


def _describe_customizations(found: list[str]) -> Conclusion | None:
    if not found:
        return None
    return Conclusion(f"custom settings: {', '.join(found)}", f"correct {found[0]}" if len(found) == 1 else "")


def mention_customizations(subject: Subject) -> Conclusion | None:
    """Return the custom settings without a fix, for causes that can occur although the settings are right."""
    found = find_customizations(subject)
    return Conclusion(found.text) if found else None


def _list_customizations(side: PathEnd, service: str) -> Iterator[str]:
    if side.consul is None:
        return
    for kind, entries in side.consul.entries.items():
        for name in sorted({service, "global", path_settings.MESH}.intersection(entries)):
            yield from (f"{key} in {kind} {name}" for key in _list_custom_keys(entries[name]))
    if sidecar := sidecar_evidence.find_sidecar(side):
        configs = [sidecar.config, *(each.config for each in sidecar.upstreams)]
        yield from (f"{key} in the registration of {sidecar.id}" for key in dict.fromkeys(_list_custom_keys(configs)))


def _list_custom_keys(value: Any) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _list_custom_keys(item)
    elif isinstance(value, Mapping):
        for key, item in value.items():
            is_escape_hatch = key.lower().startswith("envoy") and key.lower().endswith("json")
            yield from [key] if item and (is_escape_hatch or key in CUSTOM_FIELDS) else _list_custom_keys(item)


def find_routing_entry(subject: Subject) -> Conclusion | None:
    """Return the destination's only router, splitter or resolver."""
    side = subject.evidence.source
    name = subject.evidence.route.destination.service
    entries = side.consul.entries if side.consul else {}
    kinds = [
        kind
        for kind in (path_settings.ROUTER, path_settings.SPLITTER, config_entries.RESOLVER)
        if name in entries.get(kind, ())
    ]
    if not kinds:
        return None
    command = f"meshkit consul --datacenter {side.datacenter} -- config read -kind {kinds[0]} -name {shlex.quote(name)}"
    fix = f"correct the {kinds[0]}. Show it with: {command}" if len(kinds) == 1 else ""
    return Conclusion(f"{name} has a {' and a '.join(kinds)}", fix)


def list_permissions(subject: Subject) -> Conclusion | None:
    """Return the HTTP permissions of the intention that denied the request."""
    view = subject.evidence.destination.consul
    if not view or not view.rule:
        return None
    return _describe_permissions(view.entries.get(INTENTIONS, {}).get(view.rule.destination, {}), view.rule)


def _describe_permissions(entry: Mapping[str, Any], rule: Rule) -> Conclusion | None:
    """Return the HTTP permissions that a service-intentions entry has for the rule's source."""
    sources = [each for each in entry.get("Sources") or () if each["Name"] == rule.source]
    rules = [_describe_permission(each) for source in sources for each in source.get("Permissions") or ()]
    rules = [*(["require a JWT"] if entry.get("JWT") else []), *rules]
    if not rules:
        return None
    more = f" and {len(rules) - MAX_PERMISSIONS} more" if rules[MAX_PERMISSIONS:] else ""
    fix = "add a permission for this request to the intention. To trace another request, use --path and --header"
    return Conclusion(f"its rules are: {', '.join(rules[:MAX_PERMISSIONS])}{more}", fix)


def _describe_permission(permission: Mapping[str, Any]) -> str:
    match = permission.get("HTTP") or {}
    words = [permission.get("Action", "deny"), *(match.get("Methods") or ())]
    words += [f"{key} {match[key]}" for key in ("PathExact", "PathPrefix", "PathRegex") if match.get(key)]
    words += [f"depending on header {each['Name']}" for each in match.get("Header") or ()]
    words += ["with a JWT"] if permission.get("JWT") else []
    return " ".join(words)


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
    if checks := consul_catalog.find_critical_checks(entries):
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
    logged = sidecar_pod_steps.quote_service(subject.move(evidence.destination, "service"))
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
    if view and view.entries.get(config_entries.SERVICE_DEFAULTS, {}).get(there.service, {}).get("ExternalSNI"):
        entry = f"service-defaults {there.service}"
        return Conclusion(f"{entry} replaces the SNI", f"remove ExternalSNI from {entry}")
    source = subject.move(evidence.source, "source sidecar")
    cluster = request_progress.find_service_cluster(source.proxy, there)
    if view and cluster and not cluster.name.endswith(view.trust_domain):
        return Conclusion("the source sidecar uses another trust domain", sidecar_pod_steps.create_restart_fix(source))
    handshake = evidence.measurements.get(measurement_keys.END_TO_END)
    if handshake and handshake.ok:
        fix = "repeat the trace, because the dropped connection probably came from another client"
        return find_customizations(source) or Conclusion("the gateways route the destination's SNI", fix)
    return None


def explain_denial(subject: Subject) -> Conclusion | None:
    """Evaluate the intention of the sidecar that denied the request. Routers and splitters have several targets."""
    if subject.finding.hop != "destination sidecar":
        return find_customizations(subject)
    source = subject.evidence.route.source.service
    consul = subject.context.consul(subject.side.datacenter)
    entries = consul.config_entries(INTENTIONS)
    rule = consul_catalog.find_rule(entries, source, subject.service, allowed=consul.allowed(source, NO_SERVICE))
    pair = f"from {source} to {subject.service}"
    if rule and rule.action == "deny":
        fix = f"allow the connection: meshkit allow {shlex.quote(source)} {shlex.quote(subject.service)}"
        return Conclusion(f"no intention allows requests {pair}", fix)
    if rule and rule.action == consul_catalog.PERMISSIONS:
        return _describe_permissions(next(each for each in entries if each["Name"] == rule.destination), rule)
    return find_customizations(subject) or Conclusion(f"intentions allow requests {pair}")


def find_outage(subject: Subject) -> Conclusion | None:
    """Return the finding that makes the destination unavailable."""
    return sidecar_subject.find_broken_link(subject) or sidecar_subject.find_reason(
        sidecar_subject.DESTINATION_DOWN, subject
    )


RPC_PORT = 8300
OVER = "repeat the trace, because the problem has ended"


def explain_server_policies(subject: Subject) -> Conclusion | None:
    """Return a NetworkPolicy that separates the Consul servers from their own mesh gateway."""
    for side in (each for each in subject.evidence.sides if each.reachable):
        end = subject.move(side, CONTROL_PLANE)
        servers = end.list_servers()
        gateways = list_manifests(side.gateway_pods)
        for clients, targets, port in ((servers, gateways, GATEWAY_CONTAINER_PORT), (gateways, servers, RPC_PORT)):
            found = network_steps.explain_policies(end.kube, clients, targets, port)
            if found and found.fix:
                return found
    return None


def repeat_query(subject: Subject) -> Conclusion:
    """Query the destination's datacenter again, to tell a short delay from a lasting failure."""
    there = subject.evidence.route.destination
    consul = subject.context.consul(subject.side.datacenter)
    _, errors = call_all({there: partial(consul.health, there.service, there.datacenter)}, WAN_TIMEOUT_S)
    if errors:
        return Conclusion(f"a second query failed too: {cluster_steps.clean_line(errors[there].text)}")
    return Conclusion("a second query succeeded", OVER)


def quote_error(pattern: str, subject: Subject) -> Conclusion | None:
    """Return the servers' latest error that matches a pattern, with the command that shows its context."""
    command = f"{kubectl(subject.side.context, subject.side.namespace)} {SERVER_LOGS}"
    fix = f"correct the error that the server has logged. Read the whole log: {command}"
    return cluster_steps.quote_problem(subject.kube, subject.list_servers(), pattern, fixes={pattern: fix})


def explain_replication(subject: Subject) -> Conclusion | None:
    """Return the token or the connection that keeps a secondary datacenter from exchanging data with the primary."""
    evidence = subject.evidence
    for side in (each for each in evidence.sides if not each.primary):
        checks = [each for each in evidence.tokens if (each.holder, each.datacenter) == (REPLICATION, side.datacenter)]
        is_rejected = side.consul is not None and "ACL not found" in side.consul.replication
        if is_rejected or REPLICATION in side.unknown_tokens or any(not each.accessor for each in checks):
            text = f"Consul doesn't have the replication token of {side.datacenter}"
            return Conclusion(text, "create the token again: meshkit federate")
        if any(each.unmet for each in checks):
            text = f"the replication token of {side.datacenter} lacks a right"
            return Conclusion(text, "restore the token and its policy: meshkit federate")
    if any(side.primary for side in evidence.sides):
        return sidecar_subject.find_separation(subject) or explain_server_policies(subject)
    return sidecar_subject.find_reason(sidecar_subject.SERVERS_FAILING, subject) or explain_server_policies(
        subject
    )  # replication uses other links


def compare_again(subject: Subject) -> Conclusion | None:
    """Return whether the differing config entries have been replicated during the trace."""
    differing = [(kind, name) for kind, name, _ in path_settings.list_differences(subject.evidence)]
    if not differing:
        return None

    def read(side: PathEnd) -> Entries:
        consul = subject.context.consul(side.datacenter)
        kinds = {kind: consul.config_entries(kind) for kind in dict(differing)}
        return path_settings.select_entries(
            kinds, subject.evidence.route.source.service, {name for _, name in differing}
        )

    if read(subject.evidence.source) == read(subject.evidence.destination):
        return Conclusion("the entries are equal by now", OVER)
    return Conclusion("the entries still differ at the end of the trace")


def explain_registration(subject: Subject) -> Conclusion | None:
    """Return why a mesh gateway is missing in the catalog of its own datacenter."""
    evidence = subject.evidence
    for side, hop in list_gateways(evidence):
        if side.consul and not side.consul.lan_gateways and not evidence.find_error(GATEWAYS, side.datacenter):
            gateway = subject.move(side, hop)
            found = sidecar_subject.find_local_reason({"token_lost", "gateway_down", "gateway_unaddressed"}, gateway)
            text = f"the mesh gateway of {side.datacenter} is not registered in its own datacenter"
            return found or Conclusion(text, sidecar_pod_steps.create_restart_fix(gateway))
    return None


def explain_roots(subject: Subject) -> Conclusion | None:
    """Tell a sidecar with other roots than its datacenter from datacenters with different roots."""
    evidence = subject.evidence
    roots = [side.consul.roots for side in evidence.sides if side.consul and side.consul.roots]
    if roots and not frozenset.intersection(*roots):
        secondary = subject.move(next(side for side in evidence.sides if not side.primary), CONTROL_PLANE)
        return explain_replication(secondary) or quote_error(r"(?i)intermediate|root|connect\.ca", secondary)
    for side, hop in sidecar_evidence.list_sidecars(evidence):
        trusted = side.sidecar.trusted if side.sidecar else frozenset()
        if trusted and side.consul and side.consul.roots and trusted.isdisjoint(side.consul.roots):
            text = f"the {hop} trusts no CA root of its own datacenter"
            return Conclusion(text, _create_certificate_fix(subject.move(side, hop)))
    if len(roots) == len(evidence.sides):
        return Conclusion("the Consul servers have a common CA root", _create_certificate_fix(subject))
    return None


def _create_certificate_fix(subject: Subject) -> str:
    restart = sidecar_pod_steps.advise_resync(subject)
    return restart.fix if restart else f"connect the {subject.finding.hop} to this federation's Consul servers"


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
        return sidecar_subject.find_missing_right(subject)
    if token and not token.accessor:
        lost = sidecar_subject.find_local_reason({"token_lost"}, subject) if "gateway" in subject.finding.hop else None
        return lost or Conclusion("Consul doesn't have the Envoy's token", NEW_TOKEN)
    if subject.proxy.connected:
        return Conclusion("the Envoy is connected to Consul" + (" with a valid token" if token else ""))
    return None


def explain_xds_policies(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between a disconnected Envoy and the Consul servers."""
    if not _is_disconnected(subject):
        return None
    servers = subject.list_servers()
    ports = (find_port(pod, name) for pod in servers for name in ("grpc-tls", "grpc"))
    port = next(filter(None, ports), None)
    return network_steps.explain_policies(subject.kube, subject.pods, servers, port) if port else None


def explain_xds_log(subject: Subject) -> Conclusion | None:
    """Return the last error of the Envoy's stream. The error is out of date if the Envoy has connected again."""
    fixes = STREAM_ERRORS if _is_disconnected(subject) else None
    return cluster_steps.quote_problem(
        subject.kube, subject.pods, "config stream|xDS|ACL|consul-dataplane", fixes=fixes
    )


def explain_xds_connections(subject: Subject) -> Conclusion | None:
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
        found = network_steps.explain_dns(subject.kube)
        unresolved = "the Envoy can't resolve the name of the Consul servers"
        if found and found.fix:
            return Conclusion(f"{unresolved}; {found.text}", found.fix)
        return Conclusion(unresolved, "let the pod resolve the name in the Envoy's bootstrap configuration")
    if failed := counters.get("upstream_cx_connect_fail"):
        text = f"{failed} of the Envoy's connections to Consul have failed since its start"
        is_tls = counters.get("ssl.fail_verify_error") or counters.get("ssl.connection_error")
        fix = "correct the TLS settings in the Envoy's bootstrap configuration"
        return Conclusion(text, fix if is_tls else network_steps.create_plugin_fix(subject.kube))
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
    return find_customizations(subject)
