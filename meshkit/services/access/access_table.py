"""List who may call which Service, and why. Nothing here reads a cluster.

Each way to reach an exposure or an export is a row: a calling namespace, a further namespace or range that uses its
proxies, and all pods of a cluster that doesn't enforce NetworkPolicies. The rules then decide whether a row is allowed.
The intentions between sidecars follow as they are, and so do the denials that currently block nobody.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import EVERYONE, Clause, Exposure, Place
from meshkit.base.model.federation import Federation
from meshkit.base.model.grants import Grant, Kind
from meshkit.mesh.consul.config_entries import DEFAULT_DENY, Intention
from meshkit.services.exports.pod.export_entries import ALLOWED_ANNOTATION, RANGES_ANNOTATION
from meshkit.services.expose import isolation_outcomes
from meshkit.services.expose.access_rules import AccessRules, Block, get_label
from meshkit.services.expose.planning import probe_policy
from meshkit.services.expose.pod.denials import IDENTITY_PREFIX, parse_denial
from meshkit.services.expose.probe_grants import Keys

Outcomes = Mapping[Place, Mapping[str, str]]
"""The stored outcomes of the isolation tests, by calling namespace. Those that can't be read are missing."""


def create_table(federation: Federation, rules: AccessRules, outcomes: Outcomes, probed: Keys) -> list[Grant]:
    """Return the rows for exposures and exports by Service, and then all others."""
    rows = [
        _apply_rules(exposure, caller, rules, opening)
        for exposure in federation.services
        for caller in exposure.callers
        for opening in (
            *_list_openings(federation, exposure, caller, outcomes.get(caller, {})),
            *_list_probes(federation, exposure, caller, probed.get(caller, ())),
        )
    ]
    rows.sort(key=lambda each: (each.destination, each.source))
    applied = {each.undo for each in rows if not each.is_open}
    others = (_describe_intention(federation, each) for each in rules.intentions)
    return [*rows, *(each for each in others if each and _format_lifting(each.source, each.destination) not in applied)]


class Opening(NamedTuple):
    """A way to reach an import. ``caller`` is a namespace, a site, ``EVERYONE`` or a CIDR."""

    caller: str
    kind: Kind
    reason: str
    undo: str = ""
    is_certain: bool = True


def _list_openings(
    federation: Federation, exposure: Exposure, caller: Place, stored: Mapping[str, str]
) -> Iterator[Opening]:
    origin = exposure.get_origin(caller).namespace
    owner = _describe_owner(exposure, Clause("to", str(caller)))
    sites = exposure.list_calling_sites(caller)
    for name in sites:
        reason = f"{_describe_owner(exposure, Clause('to', name))}, through {caller.datacenter}"
        yield Opening(name, "site", reason, _format_removal(federation, exposure, f"--to {name}"))
    if sites:
        yield Opening(origin, "caller", "namespace of the sites' proxies")
    else:
        yield Opening(origin, "caller", owner, _format_removal(federation, exposure, f"--to {caller}"))
    if exposure.is_shared:
        yield Opening(caller.namespace, "caller", "namespace of the shared proxies")
    through = "" if exposure.is_shared else f", through {caller}"
    for name in (each for each in exposure.list_guests(caller) if each != origin):
        owner = _describe_owner(exposure, Clause("allow-namespace", name))
        undo = _format_removal(federation, exposure, Clause("allow-namespace", name).argument, ALLOWED_ANNOTATION, name)
        if name == EVERYONE:
            yield Opening(name, "cluster", f"{owner} admits its own cluster", undo)
        else:
            yield Opening(name, "namespace", f"allowed namespace of {owner}{through}", undo)
    for cidr in exposure.list_ranges(caller):
        owner = _describe_owner(exposure, Clause("allow-range", cidr))
        undo = _format_removal(federation, exposure, f"--allow-range {cidr}", RANGES_ANNOTATION, cidr)
        yield Opening(cidr, "range", f"allowed range of {owner}{through}", undo)
    outcome = isolation_outcomes.get_outcome(exposure, caller, stored)
    if outcome == isolation_outcomes.OPEN:
        is_chosen = any(dc.name == caller.datacenter and dc.admit_all_pods for dc in federation.datacenters)
        choice = f"admitAllPods is {'set' if is_chosen else 'not set'}"
        yield Opening(EVERYONE, "cluster", f"NetworkPolicies are not enforced in {caller}, and {choice}")
    elif outcome not in (isolation_outcomes.ISOLATED, isolation_outcomes.ALLOWED):
        yield Opening(EVERYONE, "cluster", f"no test of the NetworkPolicy in {caller}", is_certain=False)


def _describe_owner(exposure: Exposure, clause: Clause) -> str:
    if exposure.is_shared:
        return "ServiceExport"
    if clause in exposure.from_file:
        return f"exposure {exposure.hostname} in mesh.yaml"
    return f"release {exposure.release}" if exposure.release else f"exposure {exposure.hostname}"


def _list_probes(federation: Federation, exposure: Exposure, caller: Place, keys: Collection[str]) -> Iterator[Opening]:
    if ports := ", ".join(map(str, probe_policy.list_ports(exposure, keys))):
        namespace = next(dc.namespace for dc in federation.datacenters if dc.name == caller.datacenter)
        reason = f"only the mesh probe, for its schedule, on port {ports}"
        yield Opening(namespace, "probe", reason, "meshkit probe schedule delete")


def _format_removal(
    federation: Federation, exposure: Exposure, option: str, annotation: str = "", value: str = ""
) -> str:
    """Return the command that removes a grant. Only app.yaml can change the exposure of a release."""
    if not exposure.is_shared:
        return "" if exposure.release else f"meshkit expose delete {exposure.full_name} {option}"
    if not annotation:
        return ""
    listed = exposure.allowed[1:] if annotation == ALLOWED_ANNOTATION else exposure.allowed_ranges
    others = ",".join(each for each in listed if each != value)
    change = f"{annotation}={others}" if others else f"{annotation}-"
    contexts = (federation.contexts.get(name) or name for name in exposure.datacenters)
    words = f"annotate --overwrite serviceexport {exposure.service} {change}"
    return " && ".join(f"{kubectl(each, exposure.namespace)} {words}" for each in contexts)


def _apply_rules(exposure: Exposure, caller: Place, rules: AccessRules, opening: Opening) -> Grant:
    grant = Grant(
        source=opening.caller if opening.kind == "site" else f"{caller.datacenter}/{opening.caller}",
        destination=exposure.target,
        action="allow" if opening.is_certain else "unknown",
        kind=opening.kind,
        reason=f"{opening.reason}, with a JWT" if exposure.jwt else opening.reason,
        undo=opening.undo,
        exposure=exposure.name,
        hostname=exposure.dns_name if exposure.is_shared else f"{exposure.dns_name}.{caller.namespace}",
        proxies=str(caller),
    )
    # Only a NetworkPolicy's rule for a namespace can tell the callers of shared proxies apart.
    namespace = opening.caller if opening.kind in ("caller", "site", "namespace") else caller.namespace
    blocks = {server: rules.find_block(exposure, caller, server, namespace) for server in exposure.servers}
    closed = [server for server, block in blocks.items() if block or not rules.has_intention(caller, server)]
    if len(closed) < len(blocks):
        exceptions = ", ".join(each.datacenter for each in closed)
        return replace(grant, reason=f"{grant.reason}, except in {exceptions}") if closed else grant
    if block := next(filter(None, blocks.values()), None):
        return replace(grant, action="deny", reason=_describe_block(block), undo=_format_lifting(*block))
    return replace(grant, action="deny", reason="the intention is missing", undo="meshkit federate")


def _describe_intention(federation: Federation, rule: Intention) -> Grant | None:
    """Return the row for a rule. meshkit's own intentions between proxies have none."""
    names = (rule.source, rule.destination)
    if all(each.startswith(IDENTITY_PREFIX) for each in names) and rule.action != "deny":
        return None
    denial = parse_denial(rule.source)
    block = Block(*(denial.names if denial else (get_label(federation, each) for each in names)))
    undo = shlex.join(["meshkit", "intentions", "delete", *block])
    if block != names and rule.action == "deny":
        return Grant(*block, "deny", "denial", _describe_block(block), undo)
    if rule == DEFAULT_DENY:
        return Grant(*names, "deny", "sidecar", "default")
    return Grant(*block, rule.action, "sidecar", "intention for sidecars", undo)


def _describe_block(block: Block) -> str:
    return shlex.join(["deny", *block])


def _format_lifting(source: str, destination: str) -> str:
    return shlex.join(["meshkit", "allow", source, destination])
