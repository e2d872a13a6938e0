"""Select the Helm values that an adopted installation keeps."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.federation.charts.official import keys
from meshkit.mesh.federation.charts.official.adopt import server_settings

MANAGED_VALUES = (
    "global.name",
    "global.datacenter",
    "global.domain",
    "global.tls.enabled",
    "global.tls.caCert",
    "global.tls.caKey",
    "global.gossipEncryption",
    "global.acls.manageSystemACLs",
    "global.acls.bootstrapToken",
    "global.acls.replicationToken",
    "global.acls.createReplicationToken",
    "global.federation",
    "server.replicas",
    "server.bootstrapExpect",
    "server.serverCert",
    "meshGateway.enabled",
    "meshGateway.replicas",
    "meshGateway.containerPort",
    "meshGateway.wanAddress",
)
"""Helm values that meshkit sets or removes. The CA key is removed, because no cluster needs it after the adoption."""

FEDERATION_CONFIG = "serverConfigJSON"
"""The key in the chart's federation Secret that contains the gateway addresses from before the adoption."""


@dataclass(frozen=True)
class UserValues:
    """The user's Helm values to keep.

    ``dropped`` are the paths of the values that meshkit manages, and ``unknown`` those that the chart doesn't have.
    """

    values: Values
    dropped: tuple[str, ...]
    unknown: tuple[str, ...]


def select_user_values(values: Mapping[str, Any], version: str) -> UserValues:
    """Return the user's values without those that meshkit sets, because the user's values override meshkit's.

    Also remove values that this version of the chart ignores. Releases keep them from older charts.
    """
    left = dict(values)
    dropped: list[str] = []
    for path in MANAGED_VALUES:
        left, found = _remove_path(left, path.split("."))
        dropped += [path] if found else []
    volumes = (left.get("server") or {}).get("extraVolumes") or ()
    if any(_is_federation_secret(volume) for volume in volumes):
        kept = [volume for volume in volumes if not _is_federation_secret(volume)]
        left = left | {"server": left["server"] | {"extraVolumes": kept}}
        dropped.append("server.extraVolumes (the federation Secret)")
    left, settings = _remove_federation_settings(left)
    dropped += [f"{key} in server.extraConfig" for key in settings]
    unknown = [key.where for key in keys.find_unknown_keys(left, version)]
    for where in unknown:
        left, _ = _remove_path(left, where)
    return UserValues(left, tuple(dropped), tuple(".".join(where) for where in unknown))


def _remove_federation_settings(values: Values) -> tuple[Values, list[str]]:
    """Return the values without the primary and its gateways in ``server.extraConfig``, and the removed keys."""
    text = get_value(values, "server.extraConfig")
    settings = server_settings.parse_json(text)
    if settings is None:
        return values, []
    found = [key for key in server_settings.FEDERATION_KEYS if key in settings]
    if found or not text.lstrip().startswith("{"):
        kept = {key: value for key, value in settings.items() if key not in found}
        values = merge_values(values, {"server": {"extraConfig": json.dumps(kept)}})
    return values, found


def _remove_path(values: Values, path: Sequence[str]) -> tuple[Values, bool]:
    """Return a copy of the values without a path and its empty parents, and whether the path existed."""
    first, *rest = path
    if first not in values:
        return values, False
    if not rest:
        return {key: value for key, value in values.items() if key != first}, True
    below = values[first]
    if not isinstance(below, Mapping):
        return values, False
    inner, found = _remove_path(dict(below), rest)
    if not found:
        return values, False
    return {key: inner if key == first else value for key, value in values.items() if key != first or inner}, True


def _is_federation_secret(volume: Any) -> bool:
    return FEDERATION_CONFIG in _list_keys(volume)


def _list_keys(volume: Any) -> Iterator[str]:
    if not isinstance(volume, Mapping):
        return
    for item in volume.get("items") or ():
        if isinstance(item, Mapping):
            yield str(item.get("key", ""))
