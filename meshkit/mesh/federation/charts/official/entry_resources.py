"""Convert config entries to custom resources of the official chart, and back.

Resources spell the keys differently, such as ``pathExact`` for ``PathExact``. They don't contain fields that Consul
computes or sets to defaults. Names and conditions come from consul-k8s, control-plane/api/v1alpha1.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping
from typing import Any

from meshkit.base.kubernetes import get_value
from meshkit.mesh.consul.config_entries import (
    ANY,
    GATEWAY_LIMITS,
    INTENTIONS,
    PROXY_DEFAULTS,
    RESOLVER,
    SERVICE_DEFAULTS,
    Entry,
    writable,
)

API_VERSION = "consul.hashicorp.com/v1alpha1"
GROUP = "consul.hashicorp.com"
INTENTIONS_KIND = "ServiceIntentions"
KINDS = {
    INTENTIONS: INTENTIONS_KIND,
    PROXY_DEFAULTS: "ProxyDefaults",
    RESOLVER: "ServiceResolver",
    SERVICE_DEFAULTS: "ServiceDefaults",
}
"""The kind of custom resource for each kind of config entry."""

INTENTIONS_CRD = f"serviceintentions.{GROUP}"
PROXY_DEFAULTS_CRD = f"proxydefaults.{GROUP}"
MIGRATE = f"{GROUP}/migrate-entry"
"""The annotation that makes a custom resource take over an existing config entry with the same content."""

DATACENTER = f"{GROUP}/source-datacenter"
"""The metadata key of a config entry that names the datacenter of its custom resource."""

Resource = dict[str, Any]

_LEGAL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_ILLEGAL = re.compile(r"[^a-z0-9]+")
_CAPITALS = {"http": "HTTP", "jwt": "JWT"}
_SMALL = {capital: small for small, capital in _CAPITALS.items()}
_FILLED_IN = {"Namespace": "default", "Partition": "default", "Type": "consul"}
_ELSEWHERE = frozenset({"Kind", "Name", "Namespace", "Partition", "Meta"})
"""Keys of a config entry that are not copied to the spec of its custom resource."""

_VERBATIM = frozenset({"config", "arguments"})
"""Keys whose values Consul passes to Envoy or an extension. Entries and resources spell these values alike."""

_BY_NAME = frozenset({"failover", "subsets"})
"""Keys whose values are mappings by service subset. The names of the subsets must not be converted."""

_COMPARED = {
    PROXY_DEFAULTS: ("MeshGateway", "EnvoyExtensions"),
    RESOLVER: ("Failover",),
    SERVICE_DEFAULTS: ("Protocol", *(f"UpstreamConfig.Defaults.Limits.{name}" for name in GATEWAY_LIMITS)),
}
"""The paths that meshkit writes. Other keys are not compared, because Consul changes the format of their values."""


def create_name(destination: str) -> str:
    """Return a unique, valid resource name for a destination.

    The prefix avoids conflicts with resources that users named after the service. It also avoids the names of Services,
    because the controller treats a Service with the resource's name as the destination.
    """
    if destination == ANY:
        return "meshkit.any"
    if _LEGAL.fullmatch(destination):
        return f"meshkit-{destination}"
    readable = _ILLEGAL.sub("-", destination.lower()).strip("-")[:40].strip("-")
    digest = hashlib.sha256(destination.encode()).hexdigest()[:8]
    return ".".join(filter(None, ("meshkit", readable, digest)))


def create_resource(entry: Entry, namespace: str, labels: Mapping[str, str], *, migrate: bool = False) -> Resource:
    """Return the resource for an entry. With ``migrate``, the resource takes over the existing entry from Consul."""
    name = create_name(entry["Name"]) if entry["Kind"] == INTENTIONS else entry["Name"]
    metadata: Resource = {"name": name, "namespace": namespace, "labels": dict(labels)}
    if migrate:
        metadata["annotations"] = {MIGRATE: "true"}
    return {"apiVersion": API_VERSION, "kind": KINDS[entry["Kind"]], "metadata": metadata, "spec": create_spec(entry)}


def create_spec(entry: Entry) -> Resource:
    """Return a resource's spec for an entry."""
    if entry["Kind"] != INTENTIONS:
        return dict(_to_resource_keys(normalize(entry)))
    namespace = entry.get("Namespace")
    destination = {"name": entry["Name"]} | ({"namespace": namespace} if namespace not in (None, "", "default") else {})
    return {"destination": destination, **_to_resource_keys(normalize(entry))}


def create_entry(resource: Resource) -> Entry:
    """Return the config entry for a resource, without the fields that Consul adds."""
    spec = resource.get("spec") or {}
    words = _to_entry_keys({key: value for key, value in spec.items() if key != "destination"})
    if resource["kind"] == INTENTIONS_KIND:
        words = {"Sources": []} | words
    kind = next(kind for kind, name in KINDS.items() if name == resource["kind"])
    return {"Kind": kind, "Name": get_entry_name(resource), **words}


def get_entry_name(resource: Resource) -> str:
    """Return the name of a resource's entry, or an empty string if the entry is in another Consul namespace."""
    if resource["kind"] != INTENTIONS_KIND:
        return str(resource["metadata"]["name"])
    destination = (resource.get("spec") or {}).get("destination") or {}
    return str(destination.get("name") or "") if destination.get("namespace") in (None, "", "default") else ""


def normalize(entry: Entry) -> Entry:
    """Return an entry without empty, computed and default values, so that entries can be compared."""
    return {key: value for key, value in _remove_defaults(writable(entry)).items() if key not in _ELSEWHERE}


def is_equivalent(one: Entry, other: Entry) -> bool:
    """Return whether two entries are equal, except for the order of their sources."""
    return _sort_sources(normalize(one)) == _sort_sources(normalize(other))


def is_applied(wanted: Entry, held: Entry) -> bool:
    """Return whether Consul's entry ``held`` has the settings from ``wanted`` that meshkit writes."""
    keys = _COMPARED.get(wanted["Kind"])
    if keys is None:
        return is_equivalent(wanted, held)
    one = normalize(wanted)
    other = normalize(held)
    return all(get_value(one, key) == get_value(other, key) for key in keys)


def is_expressible(entry: Entry) -> bool:
    """Return whether an entry can be converted to a resource without losing settings."""
    resource = create_resource(entry, "", {})
    return is_equivalent(create_entry(resource), entry) and entry.get("Partition") in (None, "", "default")


def _sort_sources(words: Entry) -> Entry:
    return words | {"Sources": sorted(words.get("Sources") or (), key=repr)}


def _remove_defaults(value: Any) -> Any:
    """Remove empty and default values at any depth and sort the keys."""
    if isinstance(value, Mapping):
        kept = {
            key: value[key] if key.lower() in _VERBATIM else _remove_defaults(value[key])
            for key in sorted(value)
            if value[key] != _FILLED_IN.get(key)
        }
        return {key: inner for key, inner in kept.items() if inner not in (None, "", [], {}, False)}
    return [_remove_defaults(inner) for inner in value] if isinstance(value, list) else value


def _to_resource_keys(value: Any) -> Any:
    """Convert an entry's keys to the spelling of resources."""
    if isinstance(value, Mapping):
        named = ((_SMALL.get(key, key[:1].lower() + key[1:]), inner) for key, inner in value.items())
        return {key: _convert_value(key, inner, _to_resource_keys) for key, inner in named}
    return [_to_resource_keys(inner) for inner in value] if isinstance(value, list) else value


def _to_entry_keys(value: Any) -> Any:
    """Convert a resource's keys to the spelling of entries."""
    if isinstance(value, Mapping):
        return {
            _CAPITALS.get(key, key[:1].upper() + key[1:]): _convert_value(key, inner, _to_entry_keys)
            for key, inner in value.items()
        }
    return [_to_entry_keys(inner) for inner in value] if isinstance(value, list) else value


def _convert_value(key: str, value: Any, convert: Callable[[Any], Any]) -> Any:
    """Convert the keys inside ``value``. The value's own key is ``key``, as resources spell it."""
    if key in _VERBATIM:
        return value
    if key in _BY_NAME and isinstance(value, Mapping):
        return {name: convert(inner) for name, inner in value.items()}
    return convert(value)
