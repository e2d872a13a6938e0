"""Create the commands for a DNS server that meshkit can't configure through the Kubernetes API."""

from __future__ import annotations

import hashlib
import json
import shlex

from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import parse_context
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import configuration
from meshkit.mesh.federation.dns.configuration import PLACEHOLDER, Configuration
from meshkit.mesh.federation.dns.zone import CONSUL, EXPORT_ZONES, Zone, create_block, edit_corefile
from meshkit.probes.control import regions

VALUES = "{values}"
"""The placeholder for a whole Corefile."""


def create_commands(context: Context, dc: Datacenter, found: Configuration, *, enabled: bool) -> str:
    """Return the commands that add or remove a zone, or an empty string if none are needed."""
    commands = found.setting.enable if enabled else found.setting.disable
    is_enabled_now = found.state in ("enabled", "user-defined") and not found.needs_tcp
    if not commands or (is_enabled_now if enabled else not found.has_entry):
        return ""
    commands = fill_placeholders(commands, context, dc, found)
    if VALUES not in commands:
        return commands
    text = _update_other_zones(context, dc, found.enabled if enabled else found.disabled, found.zone)
    return commands.replace(VALUES, shlex.quote(json.dumps({"corefile": text})))


def is_left_to_exports(context: Context, dc: Datacenter) -> bool:
    """Return whether ``federate`` later prints a whole Corefile for exports, which also has the zone consul."""
    zone = _get_export_zone(context)
    if not zone:
        return False
    found = configuration.read(context.kube[dc.name], dc, zone)
    return VALUES in found.setting.enable and found.state in ("disabled", "outdated")


def fill_placeholders(commands: str, context: Context, dc: Datacenter, found: Configuration) -> str:
    """Return commands from ``platforms.yaml`` with the names of a cluster and a zone."""
    names = parse_context(dc.context)
    digest = hashlib.sha256(f"{context.federation.name}/{dc.name}".encode()).hexdigest()
    fields = {
        "context": shlex.quote(dc.context),
        "namespace": found.zone.namespace or dc.namespace,
        "zone": found.zone.domain,
        "zone_name": found.zone.domain.replace(".", "-"),
        "suffix": f"{dc.name[:32]}-{digest[:6]}",  # Cloud DNS allows 63 characters in a zone's name
        "service": found.zone.service,
        "port": str(found.zone.port),
        "cluster": shlex.quote(names.get("name", "CLUSTER")),
        "project": shlex.quote(names.get("project", "PROJECT")),
        "region": shlex.quote(regions.detect_region(context, dc) or names.get("location", "REGION")),
        "address": found.address or PLACEHOLDER,
        "block": create_block(found.address or PLACEHOLDER, zone=found.zone),
    }
    for name, text in fields.items():
        commands = commands.replace(f"{{{name}}}", text)
    return commands


def _get_export_zone(context: Context) -> Zone | None:
    return EXPORT_ZONES.get(context.federation.zone) if context.federation.service_exports else None


def _update_other_zones(context: Context, dc: Datacenter, text: str, changed: Zone) -> str:
    """Return a Corefile in which meshkit's other zones are up to date, so that it doesn't undo an earlier command."""
    for zone in (each for each in (CONSUL, *EXPORT_ZONES.values()) if each != changed):
        other = configuration.read(context.kube[dc.name], dc, zone)
        is_wanted = zone in (CONSUL, _get_export_zone(context)) and not other.user_object
        if not (is_wanted and other.state == "enabled"):
            text = edit_corefile(text, other.address if is_wanted else "", text, zone) or ""
    return text
