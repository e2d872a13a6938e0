"""Warn if the mesh gateways still have the limits of an older release, which one busy exposure can exhaust."""

from __future__ import annotations

from meshkit.base.events import Note
from meshkit.base.process import invocation
from meshkit.mesh.consul import config_entries
from meshkit.mesh.federation.context import Context


def warn_if_outdated(context: Context) -> None:
    """Add a note unless ``federate`` has written the gateways' limits, which it does when it resizes their pods."""
    entries = context.consul(context.federation.primary.name).config_entries(config_entries.SERVICE_DEFAULTS)
    found = next((each for each in entries if each["Name"] == config_entries.GATEWAY_NAME), None)
    if config_entries.with_gateway_limits(found) is not found:
        text = (
            "the mesh gateways allow only 1,024 connections and little memory, so a busy exposure can cut off the "
            "others and Consul's servers. Update the gateways: meshkit federate"
        )
        context.observe(Note(invocation.complete_hint(text)))
