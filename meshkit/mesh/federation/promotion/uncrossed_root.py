"""Change to a root CA that isn't cross-signed, so that all sidecars trust it at nearly the same time.

A sidecar rejects certificates of the new root until Consul has sent it that root. Two pauses would delay this by up to
two minutes: Envoy's before it reconnects to a restarted server, and Consul's after it has failed to sign.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from meshkit.base.events import Progress
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.config_entries import GLOBAL, PROXY_DEFAULTS, writable
from meshkit.mesh.federation import compare_and_set
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import mesh_ca

RECONNECT_S = 30.0
"""Envoy's longest pause before it reconnects to an xDS server (``RetryMaxDelayMs``)."""

MARKER = "meshkit_promotion"
"""A key in the ``Config`` of proxy-defaults. Consul ignores its meaning, but rebuilds each proxy's configuration."""


def wait_for_reconnection(context: Context, task: str) -> None:
    """Wait until each sidecar has had time to reconnect. Consul doesn't report which ones are connected."""
    text = f"waiting {RECONNECT_S:g} s for sidecars to reconnect to the restarted servers"
    context.observe(Progress(task, text, context.federation.name))
    context.clock.sleep(RECONNECT_S)


@contextmanager
def hurry_sidecars(context: Context, task: str) -> Iterator[None]:
    """Let the primary sign for its sidecars as soon as all secondaries trust the new root.

    The primary couldn't sign since its restart, so it now pauses up to 120 s between attempts (``backOffWait`` in
    ``agent/cache/cache.go``). It sends no root without a certificate. A change of proxy-defaults ends the pause.
    """
    context.wait(task, context.federation.name, lambda: mesh_ca.find_lagging_secondary(context))
    _set_marker(context, context.clock.now().isoformat())
    yield
    _set_marker(context, "")


def _set_marker(context: Context, value: str) -> None:
    """Write the marker, or delete it if the value is empty."""

    def change(_: str, entry: Manifest | None) -> Manifest | None:
        if entry is None:
            return None
        others = {key: each for key, each in (entry.get("Config") or {}).items() if key != MARKER}
        return writable(entry) | {"Config": others | ({MARKER: value} if value else {})}

    entries = compare_and_set.ConfigEntryStore(context.consul(context.federation.primary.name))
    compare_and_set.rewrite(entries, change, [GLOBAL], kind=PROXY_DEFAULTS)
