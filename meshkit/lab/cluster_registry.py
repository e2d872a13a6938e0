"""Store the list of the lab's clusters in a file, and lock clusters while a command changes them.

A cluster is added before its start and removed after its deletion, so that a later run can clean up after a killed run.
Commands for different clusters run at the same time. They take turns only for the parts that clusters share, such as
this list and the emulated WAN.
"""

from __future__ import annotations

import fcntl
import json
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note, Observer
from meshkit.base.files import formats
from meshkit.lab import topology
from meshkit.lab.topology import MAX_CLUSTERS, MAX_NODES, Cluster, lab_folder

FORMAT_WITHOUT_ZONES = 1
"""Format of a list in which each cluster has one node. Older releases can still use such a lab."""


def list_clusters() -> tuple[Cluster, ...]:
    """Return all clusters, including clusters that are still starting, oldest first."""
    path = _file()
    with suppress(FileNotFoundError):
        formats.LAB.check(_format_file().read_bytes(), str(path))
    try:
        entries = json.loads(path.read_bytes())
        clusters = tuple(
            Cluster(name, *(entry if isinstance(entry, list) else [entry])) for name, entry in entries.items()
        )
        if all(1 <= c.index <= MAX_CLUSTERS and c.node_count in range(1, MAX_NODES + 1) for c in clusters):
            return clusters
    except FileNotFoundError:
        return ()
    except (ValueError, TypeError, AttributeError, RecursionError):
        pass
    raise MeshkitError(
        f"{path} is damaged", hint='correct the file, which maps each cluster to its number: {"aks": 1, "eks": 2}'
    )


def find(name: str, hint: str = "") -> Cluster:
    """Return the cluster with this name. Raise UsageError if the cluster does not exist."""
    clusters = {c.name: c for c in list_clusters()}
    if name not in clusters:
        existing = f", only {', '.join(clusters)}" if clusters else ""
        hint = hint or f"start the cluster: meshkit lab up {name}"
        raise UsageError(f"the lab has no cluster {name!r}{existing}", hint=hint)
    return clusters[name]


def choose(names: Sequence[str], hint: str = "") -> tuple[Cluster, ...]:
    """Return the clusters with these names (default: all). Raise UsageError if a cluster does not exist."""
    return tuple(find(name, hint) for name in dict.fromkeys(names)) or list_clusters()


def allocate(names: Sequence[str], creator: str = "", node_count: int | None = None) -> tuple[Cluster, ...]:
    """Return the clusters with these names, and add missing clusters and nodes to the list.

    Each new cluster gets the lowest free index. Raise UsageError if the lab already has MAX_CLUSTERS clusters.
    """
    clusters = {c.name: c for c in list_clusters()}
    for name in names:
        if name not in clusters:
            used = {c.index for c in clusters.values()}
            free = next((i for i in range(1, MAX_CLUSTERS + 1) if i not in used), None)
            if free is None:
                raise UsageError(
                    f"the lab already has {MAX_CLUSTERS} clusters", hint="remove a cluster: meshkit lab down NAME"
                )
            clusters[name] = Cluster(name, free, creator, node_count or 1)
        elif node_count:
            clusters[name] = _resize(clusters[name], node_count)
    _check_names(tuple(clusters.values()))
    _save(tuple(clusters.values()))
    return tuple(clusters[name] for name in names)


def _resize(cluster: Cluster, node_count: int) -> Cluster:
    """Return a cluster with more nodes. Raise UsageError if the change would delete or replace a node."""
    if node_count != cluster.node_count and (node_count < cluster.node_count or not cluster.has_zones):
        raise UsageError(
            f"can't change the number of nodes from {cluster.node_count} to {node_count}: "
            "the lab only adds nodes, and only to clusters that have several",
            hint=f"delete the cluster with its data, then run the command again: meshkit lab down {cluster.name}",
            scope=cluster.name,
        )
    return replace(cluster, node_count=node_count)


def _check_names(clusters: Sequence[Cluster]) -> None:
    """Raise UsageError if a cluster has the name of another cluster's node or zone."""
    counts = Counter(place.name for place in topology.list_places(clusters))
    for name, count in counts.items():
        if count > 1:
            raise UsageError(
                f"{name} can't be both a cluster and a node or zone of {name.rpartition('-')[0]}",
                hint="choose another name for the new cluster",
            )


def remove(clusters: Sequence[Cluster]) -> tuple[Cluster, ...]:
    """Remove clusters from the list and return the remaining clusters."""
    names = {c.name for c in clusters}
    left = tuple(c for c in list_clusters() if c.name not in names)
    _save(left)
    return left


def _save(clusters: Sequence[Cluster]) -> None:
    """Write the list of clusters to its file. Delete the file if there are no clusters."""
    path = _file()
    if not clusters:
        path.unlink(missing_ok=True)
        _format_file().unlink(missing_ok=True)
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    entries = {c.name: _create_entry(c) for c in clusters}
    version = formats.LAB.version if any(c.has_zones for c in clusters) else FORMAT_WITHOUT_ZONES
    for file, content in ((_format_file(), version), (path, entries)):
        partial = path.with_suffix(".partial")
        partial.write_text(json.dumps(content))
        partial.replace(file)


def _create_entry(cluster: Cluster) -> object:
    if cluster.has_zones:
        return [cluster.index, cluster.creator, cluster.node_count]
    return [cluster.index, cluster.creator] if cluster.creator else cluster.index


def _format_file() -> Path:
    """Return the file with the format's version. In the list itself, older releases would take it for a cluster."""
    return _file().with_suffix(".format")


def _file() -> Path:
    return lab_folder() / "clusters.json"


LOCK = Path("/run/meshkit-lab.lock")
"""Lock file that all labs on a machine share, because the labs use the same addresses and interface names."""


@contextmanager
def locked(names: Sequence[str], observe: Observer) -> Iterator[Callable[[], AbstractContextManager[None]]]:
    """Prevent other commands from changing clusters. Yield a function that locks the parts that all clusters share.

    For each cluster, lock one byte of the lock file. A checksum of the cluster's name selects the byte.
    """
    with LOCK.open("w") as file:
        for byte in sorted({zlib.crc32(name.encode()) for name in names}):
            try:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, byte)
            except OSError:
                observe(Note("waiting for another lab command that changes the same cluster"))
                fcntl.lockf(file, fcntl.LOCK_EX, 1, byte)

        @contextmanager
        def shared_parts() -> Iterator[None]:
            fcntl.flock(file, fcntl.LOCK_EX)
            try:
                yield
            finally:
                fcntl.flock(file, fcntl.LOCK_UN)

        yield shared_parts
