"""Create and change Consul's config entries for proxy defaults and intentions.

Config entries are written in the primary datacenter and replicated to the secondary datacenters.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

Entry = dict[str, Any]
Action = Literal["allow", "deny"]

ANY = "*"
INTENTIONS = "service-intentions"
PROXY_DEFAULTS = "proxy-defaults"
RESOLVER = "service-resolver"
SERVICE_DEFAULTS = "service-defaults"
GLOBAL = "global"
"""The name of the proxy-defaults entry. Consul accepts no other name."""

OWNED = {"owner": "meshkit"}
"""Metadata of entries that meshkit created and may change."""


@dataclass(frozen=True)
class Intention:
    """An intention that allows or denies connections between two services. The name ``*`` matches all services.

    With the action ``permissions``, the intention's HTTP permissions allow or deny each request.
    """

    source: str
    destination: str
    action: Action | Literal["permissions"]


DEFAULT_DENY = Intention(ANY, ANY, "deny")
GATEWAY_MODE = "local"
KEEPALIVE = {
    "envoy_gateway_remote_tcp_enable_keepalive": True,
    "envoy_gateway_remote_tcp_keepalive_time": 60,
    "envoy_gateway_remote_tcp_keepalive_interval": 15,
    "envoy_gateway_remote_tcp_keepalive_probes": 4,
}
"""TCP keepalives between gateways. Load balancers drop idle connections after 240 s (Azure) or 350 s (AWS NLB)."""

GATEWAY_NAME = "mesh-gateway"
"""The mesh gateways' service. Its service-defaults set their limits (consul#20945)."""

GATEWAY_LIMITS = {"MaxConnections": 20_000, "MaxPendingRequests": 20_000}
"""The open and the opening connections of a gateway pod to each other datacenter and to each local service.

Envoy's default is 1,024. Linux has 28,232 ports for connections to one address, of which Consul's servers need a few.
"""


def create_entry(kind: str, name: str) -> Entry:
    """Return a new entry without settings. Its metadata marks it as created by meshkit."""
    return {"Kind": kind, "Name": name, "Meta": OWNED}


def describe(kind: str, name: str) -> str:
    """Return an entry's description for messages, such as ``the intentions to web``."""
    return f"the intentions to {name}" if kind == INTENTIONS else f"the {kind} {name}"


def with_gateway_settings(entry: Entry | None) -> Entry:
    """Return proxy-defaults with the mesh gateway mode ``local`` and TCP keepalives.

    Keep other settings, including the user's values for keepalives. Return the same object if nothing is missing.
    """
    config = (entry or {}).get("Config") or {}
    if entry and gateway_mode([entry]) == GATEWAY_MODE and KEEPALIVE.keys() <= config.keys():
        return entry
    kept = writable(entry) if entry else create_entry(PROXY_DEFAULTS, GLOBAL)
    return kept | {"MeshGateway": {"Mode": GATEWAY_MODE}, "Config": KEEPALIVE | config}


def with_gateway_limits(entry: Entry | None) -> Entry:
    """Return the mesh gateways' service-defaults with connection limits.

    Keep other settings, including the user's limits. Return the same object if nothing is missing.
    """
    upstreams = (entry or {}).get("UpstreamConfig") or {}
    defaults = upstreams.get("Defaults") or {}
    limits = {key: value for key, value in (defaults.get("Limits") or {}).items() if value is not None}
    if entry and GATEWAY_LIMITS.keys() <= limits.keys():
        return entry
    kept = writable(entry) if entry else create_entry(SERVICE_DEFAULTS, GATEWAY_NAME)
    return kept | {"UpstreamConfig": upstreams | {"Defaults": defaults | {"Limits": GATEWAY_LIMITS | limits}}}


def gateway_mode(entries: Sequence[Entry], name: str = GLOBAL) -> str:
    """Return the mesh gateway mode from proxy-defaults or service-defaults, or an empty string."""
    found = next((entry for entry in entries if entry["Name"] == name), {})
    return str((found.get("MeshGateway") or {}).get("Mode") or "")


def with_intention(entry: Entry | None, wanted: Intention, description: str | None = None) -> Entry:
    """Return the destination's entry with this intention. Keep the intentions for other sources.

    Remove the intention's HTTP permissions, because Consul allows either permissions or an action. Without a
    ``description``, keep the intention's existing description.
    """
    source = {"Name": wanted.source, "Action": wanted.action} | ({"Description": description} if description else {})
    if entry is None:
        return {"Kind": INTENTIONS, "Name": wanted.destination, "Sources": [source], "Meta": OWNED}
    kept = writable(entry)
    before: Entry = next((s for s in kept["Sources"] if is_local(s, wanted.source)), {})
    replaced = {"Permissions"} if description is None else {"Permissions", "Description"}
    source = {key: value for key, value in before.items() if key not in replaced} | source
    return kept | {"Sources": [*(s for s in kept["Sources"] if not is_local(s, wanted.source)), source]}


def without_intention(entry: Entry, source: str) -> Entry | None:
    """Return the destination's entry without the intention for ``source``, or None if no intentions are left."""
    kept = writable(entry)
    others = [s for s in kept["Sources"] if not is_local(s, source)]
    return kept | {"Sources": others} if others else None


def writable(entry: Entry) -> Entry:
    """Return an entry without the fields that Consul computes."""
    kept = {key: value for key, value in entry.items() if key not in ("CreateIndex", "ModifyIndex", "Hash")}
    if "Sources" in kept:
        kept["Sources"] = [_remove_computed_fields(s) for s in kept["Sources"] or ()]
    return kept


def intentions(entries: Sequence[Entry], *, permissions: bool = False) -> tuple[Intention, ...]:
    """Return the intentions in the order in which Consul evaluates them.

    Omit sources from peered clusters. Omit intentions with HTTP permissions unless ``permissions`` is true.
    """
    found = (
        Intention(source["Name"], entry["Name"], source.get("Action") or "permissions")
        for entry in entries
        for source in entry.get("Sources") or ()
        if (source.get("Action") or permissions) and is_local(source, source["Name"])
    )
    return tuple(sorted(found, key=lambda i: (_get_precedence(i), i.destination, i.source)))


def find_permission_pairs(entries: Sequence[Entry]) -> tuple[tuple[str, str], ...]:
    """Return source and destination of each intention that has HTTP permissions instead of an action."""
    return tuple(
        (source["Name"], entry["Name"])
        for entry in entries
        for source in entry.get("Sources") or ()
        if source.get("Permissions") and is_local(source, source["Name"])
    )


def find_matching_intention(rules: Sequence[Intention], source: str, destination: str) -> Intention | None:
    """Return the intention for connections from ``source`` to ``destination``, or None if the ACL default applies."""
    matching = (rule for rule in rules if rule.source in (source, ANY) and rule.destination in (destination, ANY))
    return min(matching, key=_get_precedence, default=None)


def _get_precedence(rule: Intention) -> tuple[bool, bool]:
    """Return a sort key that puts intentions with exact names before those with ``*``.

    https://developer.hashicorp.com/consul/docs/secure-mesh/intention
    """
    return rule.destination == ANY, rule.source == ANY


def is_local(source: Entry, name: str) -> bool:
    """Return whether a source is the service ``name`` in this federation, not in a peered cluster."""
    return bool(source["Name"] == name) and not source.get("Peer") and not source.get("SamenessGroup")


def _remove_computed_fields(source: Entry) -> Entry:
    computed = ("Precedence", "LegacyID", "LegacyMeta", "LegacyCreateTime", "LegacyUpdateTime")
    return {key: value for key, value in source.items() if key not in computed}
