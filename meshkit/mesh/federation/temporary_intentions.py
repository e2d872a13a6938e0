"""Create temporary intentions, which allow requests between probes only while the probes run.

Each intention lists its owners (``intention_owners``). So concurrent runs can share an intention, and a later
run deletes the intentions of an interrupted run. If a user's intention already applies, meshkit creates no temporary
intention.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.mesh.consul import config_entries, intention_owners
from meshkit.mesh.consul.config_entries import DEFAULT_DENY, Intention
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.consul.intention_owners import Owner
from meshkit.mesh.federation import entry_store
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_request import Pair

VERIFICATION = "verification"
"""The owner's name for ``federate``. The name never changes, so that a new run replaces an interrupted run."""

# Seconds after which other runs may delete the intentions of federate, and of probe runs without an end.
FEDERATE_S = 3600.0
ENDLESS_S = 86400.0

MARGIN_S = 600.0
"""Seconds that are added to the lifetime of intentions, for writing and deleting them and for clock differences."""


def create_federate_owner(context: Context) -> Owner:
    """Return the owner of the intentions that ``federate`` creates."""
    return _create_owner(context, VERIFICATION, FEDERATE_S)


def create_run_owner(context: Context, lasts_s: float) -> Owner:
    """Return the owner for a probe run that takes ``lasts_s`` seconds, which may be infinite."""
    return _create_owner(context, f"run {secrets.token_hex(3)}", lasts_s if math.isfinite(lasts_s) else ENDLESS_S)


def read_user_entries(consul: Consul) -> tuple[Manifest, ...]:
    """Read the service-intentions entries without the temporary intentions of runs. Keep those of schedules."""
    return get_user_entries(consul.config_entries(config_entries.INTENTIONS))


def get_user_entries(entries: Iterable[Manifest]) -> tuple[Manifest, ...]:
    """Return the entries without the temporary intentions of runs. Keep those of schedules."""
    return _remove_temporary(entries, keep_scheduled=True)


def find_undecided(entries: Sequence[Manifest], pairs: Iterable[Pair]) -> tuple[Pair, ...]:
    """Return the datacenter pairs to which no intention applies, or only the default-deny intention."""
    return tuple(
        p
        for p in pairs
        if not has_permissions(entries, p) and find_deciding_intention(entries, p) in (None, DEFAULT_DENY)
    )


def find_shared(entries: Iterable[Manifest], pairs: Iterable[Pair]) -> tuple[Pair, ...]:
    """Return the datacenter pairs between which a temporary intention of any run currently allows requests."""
    by_name = {entry["Name"]: entry for entry in entries}
    found = {
        pair: intention_owners.get_intention_owners(by_name.get(_names(pair)[1]), _names(pair)[0]) for pair in pairs
    }
    return tuple(pair for pair, owners in found.items() if owners and not intention_owners.has_schedule(owners))


def has_permissions(entries: Iterable[Manifest], pair: Pair) -> bool:
    """Return whether an intention with HTTP permissions applies between the probes of two datacenters."""
    source, destination = _names(pair)
    sources = (s for entry in entries if entry["Name"] == destination for s in entry.get("Sources") or ())
    return any(s["Name"] == source and s.get("Permissions") for s in sources)


def find_deciding_intention(entries: Sequence[Manifest], pair: Pair) -> Intention | None:
    """Return the intention that applies between the probes of two datacenters, or None for the ACL default policy."""
    return config_entries.find_matching_intention(config_entries.intentions(entries), *_names(pair))


def allow(context: Context, pairs: Iterable[Pair], owner: Owner) -> None:
    """Allow requests between these pairs of datacenters. Create missing intentions, and add the owner to each."""
    sources: dict[str, list[str]] = {}
    for source, destination in map(_names, pairs):
        sources.setdefault(destination, []).append(source)
    if sources:
        # Only writes acquire the lease by themselves. If another run has added an equal owner, this run writes nothing,
        # and the other run could delete the intentions while this run needs them.
        context.acquire_lease()
    now = context.clock.now()

    def change(destination: str, entry: Manifest | None) -> Manifest | None:
        for source in sources[destination]:
            entry = intention_owners.add_owner(entry, Intention(source, destination, "allow"), owner, now)
        return entry

    entry_store.rewrite(chart_choice.create_entry_store(context), change, sources)


@contextmanager
def allow_temporarily(context: Context, pairs: Iterable[Pair], owner: Owner) -> Iterator[None]:
    """Allow requests between these pairs of datacenters until the context manager exits."""
    try:
        allow(context, pairs, owner)
        yield
    except BaseException:
        with suppress(MeshkitError):
            remove(context, owner.name)
        raise
    remove(context, owner.name)


@contextmanager
def replace_pairs(context: Context, pairs: Iterable[Pair], owner: Owner) -> Iterator[None]:
    """Allow requests between these pairs of datacenters, and remove the owner's other pairs at the end.

    The other pairs are removed when the context manager exits without an error. So an existing schedule keeps working
    until its replacement is installed.
    """
    entries = context.consul(context.federation.primary.name).config_entries(config_entries.INTENTIONS)
    wanted = find_undecided(_remove_temporary(entries, keep_scheduled=False), pairs)
    allow(context, wanted, owner)
    yield
    remove(context, owner.name, keep=wanted)


def remove(context: Context, owner: str, *, keep: Collection[Pair] = ()) -> None:
    """Remove an owner from its intentions except for the pairs in ``keep``. Delete intentions that lose all owners."""
    kept = {_names(pair) for pair in keep}
    now = context.clock.now()

    def change(destination: str, entry: Manifest | None) -> Manifest | None:
        return entry and intention_owners.remove_owner(
            entry, lambda source: (source, destination) not in kept, owner, now
        )

    entry_store.rewrite(chart_choice.create_entry_store(context), change)


def _remove_temporary(entries: Iterable[Manifest], *, keep_scheduled: bool) -> tuple[Manifest, ...]:
    """Return the entries without temporary intentions. With ``keep_scheduled``, keep the intentions of schedules."""
    found: list[Manifest] = []
    for entry in entries:
        kept: Manifest | None = entry
        for source in entry.get("Sources") or ():
            owners = intention_owners.get_owners(source)
            if kept is not None and owners and not (keep_scheduled and intention_owners.has_schedule(owners)):
                kept = config_entries.without_intention(kept, source["Name"])
        if kept is not None:
            found.append(kept)
    return tuple(found)


def _create_owner(context: Context, name: str, lasts_s: float) -> Owner:
    until = context.clock.now() + timedelta(seconds=lasts_s + MARGIN_S)
    return Owner(name, until.replace(microsecond=0))


def _names(pair: Pair) -> tuple[str, str]:
    if pair[0] == pair[1]:
        raise MeshkitError("can't send a request through the mesh from a datacenter to itself")
    return probe_service(pair[0].name), probe_service(pair[1].name)
