"""Let a cluster's DNS server forward the names of exported Services."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding
from meshkit.mesh.federation.dns.dns_configuration import Configuration
from meshkit.mesh.federation.dns.dns_zones import EXPORT_ZONES


def read(context: Context, dc: Datacenter, domain: str) -> Configuration:
    """Return the DNS server's setting for one of the zones."""
    return dns_configuration.read(context.kube[dc.name], dc, EXPORT_ZONES[domain])


def find_outdated(context: Context, dc: Datacenter, wanted: str) -> Iterator[Configuration]:
    """Yield the settings that must change, so that only the zone ``wanted`` is forwarded. It may be ``none``."""
    for domain in EXPORT_ZONES:
        found = read(context, dc, domain)
        if found.state in ("outdated", "disabled" if domain == wanted else "enabled"):
            yield found


def forward(context: Context, dc: Datacenter, wanted: str) -> None:
    """Forward only the zone ``wanted``, where the Kubernetes API can configure the DNS server."""
    for found in find_outdated(context, dc, wanted):
        is_wanted = found.zone.domain == wanted
        if is_wanted and not found.setting.enable:
            dns_forwarding.add_entry(context, dc, found)
        elif not found.setting.enable:
            dns_configuration.write(context.kube[dc.name], dc, enabled=False, zone=found.zone)
        elif not is_wanted:
            report_commands(context, dc, found, enabled=False)


def report_commands(context: Context, dc: Datacenter, found: Configuration, *, enabled: bool) -> bool:
    """Show the commands for a DNS server that meshkit can't configure. Return whether there are any."""
    commands = dns_forwarding.create_commands(context, dc, found, enabled=enabled)
    if commands:
        aim = "resolve" if enabled else "stop forwarding"
        context.observe(Note(f"to {aim} names under {found.zone.domain}, run these commands:\n{commands}", dc.name))
    return bool(commands)
