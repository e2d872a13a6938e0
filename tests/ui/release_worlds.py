"""Add releases to simulated clusters."""

from __future__ import annotations

from meshkit.deploy.release_records import Entry, Outcome, Record, Sighting
from meshkit.ui.world import Part, World


def create_record(installed: str, result: Outcome, stage: str = "") -> Record:
    """Return a cluster's part in the rollout of version 2.0.0 of shop/backend."""
    entry = Entry("deploy", "2.0.0", installed, 1, 2, result, stage, "2026-01-31T12:00:00+00:00", "ci@runner")
    return Record("backend", "shop", (entry,))


def set_rollout(world: World, done: int, *, is_active: bool = True) -> None:
    """Store a rollout that has finished a number of clusters, and shifts traffic to the next one."""
    first = [*[create_record("2.0.0", "done")] * done, create_record("2.0.0", "running", "traffic 10%")]
    for place, name in enumerate(world.clusters):
        record = first[place] if place <= done else create_record("1.0.0", "waiting")
        world.update(name, releases=Part([Sighting(record, is_active and place >= done)], world.now()))
