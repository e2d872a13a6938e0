"""Read the Consul settings that users give their servers in ``server.extraConfig`` and ``server.extraVolumes``.

Servers load the volumes after the chart's own settings, and ``extraConfig`` last. See server-statefulset.yaml.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values, secret_text
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul.common_values import Values

PRIMARY_KEYS = ("primary_datacenter", "acl_datacenter")
"""The setting that names the primary, and its deprecated name."""

FEDERATION_KEYS = (*PRIMARY_KEYS, "primary_gateways")
WAN_JOIN_KEYS = ("retry_join_wan", "start_join_wan")
"""Settings for federation without mesh gateways. Consul doesn't start with both kinds of federation."""

_KEYS = (*PRIMARY_KEYS, *WAN_JOIN_KEYS, "datacenter", "domain")
_HCL_SETTING = re.compile(rf'^[ \t]*"?({"|".join(_KEYS)})"?\s*=\s*(?:\[\s*)?"([^"\n]*)"', re.MULTILINE)


def parse_json(text: object) -> Values | None:
    """Return the settings in a JSON object, or None. Like the chart, ignore quotes around the object."""
    try:
        found = json.loads(text.strip('"').strip() or "{}") if isinstance(text, str) else None
    except (ValueError, RecursionError):
        return None
    return found if isinstance(found, dict) else None


def get_primary(settings: Mapping[str, Any]) -> str:
    """Return the primary datacenter that the settings name, or an empty string."""
    return next((str(settings[key]).lower() for key in PRIMARY_KEYS if settings.get(key)), "")


def render_extra_config(kube: Kube, namespace: str, prefix: str, values: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the values with a template in ``server.extraConfig`` replaced by its result."""
    if "{{" not in str(get_value(values, "server.extraConfig")):
        return values
    found = kube.get(Ref("ConfigMap", f"{prefix}-server-tmp-extra-config", namespace))
    text = (get_value(found, "data") or {}).get("extra-from-values.json")
    # Helm would take the braces of Consul's own address templates for another template.
    return merge_values(values, {"server": {"extraConfig": text}}) if text and "{{" not in text else values


def read_volumes(kube: Kube, namespace: str, values: Mapping[str, Any]) -> dict[str, Values]:
    """Return the settings that matter for the adoption, by the name of each volume that servers load."""
    found: dict[str, Values] = {}
    for volume in get_value(values, "server.extraVolumes") or ():
        if not get_value(volume, "load"):
            continue
        settings: Values = {}
        for name, text in sorted(_read_files(kube, namespace, volume)):
            if name.endswith(".json"):
                settings |= parse_json(text) or {}
            elif name.endswith(".hcl"):
                settings |= dict(_HCL_SETTING.findall(text))
        found[str(volume.get("name"))] = {key: settings[key] for key in _KEYS if key in settings}
    return found


def _read_files(kube: Kube, namespace: str, volume: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    is_secret = volume.get("type") == "secret"
    found = kube.get(Ref("Secret" if is_secret else "ConfigMap", str(volume.get("name")), namespace))
    data = get_value(found, "data") or {}
    for item in volume.get("items") or [{"key": key, "path": key} for key in data]:
        key = get_value(item, "key")
        path = str(get_value(item, "path"))
        if key in data and path.endswith((".json", ".hcl")):
            yield path, secret_text(found, key) if is_secret else data[key]
