"""Reconcile one resource like the official chart's controller (ReconcileEntry in configentry_controller.go)."""

from __future__ import annotations

from dataclasses import dataclass

from fakes.wan import Store
from meshkit.base.kubernetes import get_condition
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.charts.official import entry_resources


@dataclass(frozen=True)
class Outcome:
    """The result for a resource.

    ``condition`` is the new Synced condition without its time. ``released`` is whether the controller removes its
    finalizer.
    """

    condition: Manifest | None = None
    released: bool = False


def reconcile(resource: Manifest, store: Store, datacenter: str, fails_with: str = "") -> Outcome:
    """Write or delete the resource's entry in the primary's ``store``. ``fails_with`` is Consul's error for writes."""
    entry = entry_resources.create_entry(resource)
    key = entry["Kind"], entry["Name"]
    held = store.entries.get(key)
    owner = (held or {}).get("Meta", {}).get(entry_resources.DATACENTER, "")
    ours, same = owner == datacenter, held is not None and entry_resources.is_equivalent(entry, held)
    if resource["metadata"].get("deletionTimestamp"):
        if held and ours and not fails_with:
            del store.entries[key]
        return Outcome(released=not fails_with)
    migrates = (resource["metadata"].get("annotations") or {}).get(entry_resources.MIGRATE) == "true"
    if fails_with:
        return _unsynced("ConsulAgentError", fails_with)
    if held and not same and not ours and not migrates:
        where = f'managed in different datacenter: "{owner}"' if owner else "already exists in Consul"
        return _unsynced("ExternallyManagedConfigError", f"config entry {where}")
    if held and not same and migrates:
        return _unsynced("MigrationFailedError", "migration failed: Kubernetes resource does not match")
    if held is None or not same or (migrates and not ours):
        store.put(entry | {"Meta": {"external-source": "kubernetes", entry_resources.DATACENTER: datacenter}})
    elif get_condition(resource, "Synced").get("status") == "True":
        return Outcome()
    return Outcome({"type": "Synced", "status": "True", "reason": "", "message": ""})


def _unsynced(reason: str, message: str) -> Outcome:
    return Outcome({"type": "Synced", "status": "False", "reason": reason, "message": message})
