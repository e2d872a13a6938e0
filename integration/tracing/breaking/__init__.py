"""Import all modules that break a path, so that they add their breakages to the list ``BREAKAGES``."""

from tracing.breaking import (
    access,
    catalog,
    clocks,
    dns,
    gateways,
    network,
    replies,
    service,
    sidecars,
    timeouts,
    tokens,
)

# Tests that stop Consul's servers come last, because Envoys then wait longer before they connect again.
from tracing.breaking import servers  # isort: skip
from tracing.breaking.breakage import BREAKAGES, Breakage

MODULES = (access, catalog, clocks, dns, gateways, network, replies, service, sidecars, timeouts, tokens, servers)

__all__ = ["BREAKAGES", "MODULES", "Breakage", "access", "catalog", "gateways", "tokens"]
