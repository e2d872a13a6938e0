"""Write config entries through Consul's API, because the light chart has no controller."""

from __future__ import annotations

import shlex

from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.entry_store import ConfigEntryStore


def create_store(context: Context) -> ConfigEntryStore:
    """Return a store that uses the primary's servers."""
    return ConfigEntryStore(context.consul(context.federation.primary.name))


def wait_until_writable(*_: object) -> None:
    """Do nothing, because servers with a leader accept writes."""


def describe_editing(_: Federation, destination: str) -> str:
    """Return a sentence with the commands that read and write a destination's config entry."""
    read = f"meshkit consul -- config read -kind service-intentions -name {shlex.quote(destination)}"
    return f"Change the entry, and write it with meshkit consul -- config write -. Show the entry with: {read}"


def create_manifests(*_: object) -> tuple[Manifest, ...]:
    """Return nothing, because no Kubernetes object can hold a config entry."""
    return ()
