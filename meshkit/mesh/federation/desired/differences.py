"""Describe the differences between two desired states."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import fields

from meshkit.base.model.federation import Datacenter, Federation

LOCAL = frozenset(
    {
        "context",
        "datacenters",
        "dns",
        "exports",
        "expose",
        "exposures",
        "has_default_primary",
        "proxies",
        "proxy_entries",
    }
)
VALUES = {"values": "Helm values", "probe": "Helm values of the mesh probe"}
"""Fields whose values are not shown, because they can contain secrets."""


def describe(before: Federation, after: Federation) -> Iterator[str]:
    """Yield a line for each difference between two desired states. Ignore kubeconfig contexts."""
    yield from _compare(before, after, "")
    old = {dc.name: dc for dc in before.datacenters}
    new = {dc.name: dc for dc in after.datacenters}
    yield from (f"{name}: left the federation" for name in old if name not in new)
    for name, dc in new.items():
        if name in old:
            yield from _compare(old[name], dc, f"{name}: ")
        else:
            yield f"{name}: new datacenter"


def _compare(before: Datacenter | Federation, after: Datacenter | Federation, scope: str) -> Iterator[str]:
    for key in (field.name for field in fields(after) if field.name not in LOCAL):
        old = getattr(before, key)
        new = getattr(after, key)
        if old != new:
            what = VALUES.get(key) or f"{key.replace('_', ' ')}: {_format(new)} instead of {_format(old)}"
            yield f"{scope}{what}{' changed' if key in VALUES else ''}"


def _format(value: object) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, tuple | list):
        return ", ".join(map(str, value)) or "none"
    if isinstance(value, Mapping):
        return ", ".join(f"{key} ({_format(each)})" if each else str(key) for key, each in value.items()) or "none"
    return "none" if value in ("", None) else str(value)
