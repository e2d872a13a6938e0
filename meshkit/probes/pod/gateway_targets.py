"""Send scheduled probes to the current addresses of mesh gateways. A schedule has the addresses of its first day."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from meshkit.base.pod.keeper_addresses import Address
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe


def is_for_gateway(probe: Probe) -> bool:
    """Return whether meshkit has chosen the gateway of a probe's destination as its host, and not the user."""
    series = probe.series
    if isinstance(probe.target, TcpTarget):
        is_from_nodes = not series.probe and bool(probe.target.host)  # these entries can't have a cluster's name
        return series.probe == NETWORK or is_from_nodes
    is_users_entry = series.probe == TlsTarget.mechanism and probe.id.startswith(f"{series.service}/")
    return isinstance(probe.target, TlsTarget) and bool(series.probe) and not is_users_entry


def update_address(probe: Probe, addresses: Mapping[str, Address]) -> Probe:
    """Return a probe with its gateway's current address. ``addresses`` are by datacenter."""
    address = addresses.get(probe.series.destination)
    if address and isinstance(probe.target, TcpTarget | TlsTarget) and is_for_gateway(probe):
        return replace(probe, target=replace(probe.target, host=address.host, port=address.port))
    return probe
