"""Find the name or the config entry that a user must correct. Name only fields, because values can be secrets."""

from __future__ import annotations

import difflib
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from meshkit.diagnosis.trace.common.consul_values import Rule
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.mesh import components, settings
from meshkit.diagnosis.trace.mesh.evidence import PathEnd
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.mesh.consul.config_entries import INTENTIONS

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
        for name in sorted({service, "global", settings.MESH}.intersection(entries)):
            yield from (f"{key} in {kind} {name}" for key in _list_custom_keys(entries[name]))
    if sidecar := components.find_sidecar(side):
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
    kinds = [kind for kind in (settings.ROUTER, settings.SPLITTER, settings.RESOLVER) if name in entries.get(kind, ())]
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
    return describe_permissions(view.entries.get(INTENTIONS, {}).get(view.rule.destination, {}), view.rule)


def describe_permissions(entry: Mapping[str, Any], rule: Rule) -> Conclusion | None:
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
