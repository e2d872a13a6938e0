"""Enable or disable names under ``.consul`` in all clusters."""

from __future__ import annotations

import difflib
from dataclasses import dataclass
from functools import partial
from typing import Any

import yaml

from meshkit.base.model.federation import Datacenter
from meshkit.mesh.federation import federation_lock
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding


@dataclass(frozen=True)
class DnsChange:
    """The change of a datacenter's DNS server. The user must run ``commands`` if meshkit can't apply ``diff``."""

    datacenter: str
    diff: str
    commands: str


def change(context: Context, *, enabled: bool, dry_run: bool) -> list[DnsChange]:
    """Enable or disable the forwarding, and return the change in each datacenter."""

    def plan(dc: Datacenter) -> DnsChange:
        found = dns_configuration.read(context.kube[dc.name], dc)
        diff = _format_diff(found.current, found.enabled if enabled else found.disabled, f"{dc.name} {found.name}")
        return DnsChange(dc.name, diff, dns_forwarding.create_commands(context, dc, found, enabled=enabled))

    def apply(locked: Context, dc: Datacenter) -> DnsChange:
        before = dns_configuration.read(locked.kube[dc.name], dc)
        commands = (dns_forwarding.enable if enabled else dns_forwarding.disable)(locked, dc)
        after = dns_configuration.read(locked.kube[dc.name], dc)
        return DnsChange(dc.name, _format_diff(before.current, after.current, f"{dc.name} {after.name}"), commands)

    if dry_run:
        return list(context.each(plan).values())
    with federation_lock.held(context, "dns") as locked:
        return list(locked.each(partial(apply, locked)).values())


def _format_diff(before: Any, after: Any, name: str) -> str:
    """Return a unified diff of two values. Convert values that are not strings to YAML."""

    def split(value: Any) -> list[str]:
        if isinstance(value, str):
            return value.splitlines()
        return yaml.safe_dump(value).splitlines() if value else []

    return "\n".join(difflib.unified_diff(split(before), split(after), name, name, lineterm=""))
