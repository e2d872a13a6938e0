"""Find the Consul servers whose volumes are full.

Consul's API doesn't report this, and its log shows failed writes but no recovery. On a full volume, small writes can
still succeed in the free pages of Raft's database, so a quiet log doesn't prove that the volume has room.
"""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial
from time import monotonic

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import DatacenterState, FullVolume
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.node_states import get_lost_node
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation.context import Context

CONTAINER = "consul"
DATA = "/consul/data"
NO_SPACE = ("no space left on device", "disk quota exceeded")
WRITERS = ("raft", "snapshot", DATA)
"""Words that tell a failed write from the limit of inotify, which has the same error."""

HISTORY_S = 900.0
CURRENT_S = 60.0
"""A server that can't write at all logs an error at each election, every 2 s in a measurement with Consul 1.14."""

FULL_PERCENT = 95
EXEC_TIMEOUT_S = 3.0


def read(context: Context, dc: Datacenter) -> tuple[FullVolume, ...] | MeshkitError:
    """Return a datacenter's full volumes, or why they are unknown."""
    try:
        return find_full(context.kube[dc.name], dc.namespace)
    except MeshkitError as error:
        return error


def add(dc: DatacenterState, found: tuple[FullVolume, ...] | MeshkitError) -> DatacenterState:
    """Return a datacenter's state with the result of ``read``, unless its whole cluster can't be read."""
    if dc.error:
        return dc
    return replace(dc, volumes_error=found.text) if isinstance(found, MeshkitError) else replace(dc, full_volumes=found)


def find_full(kube: Kube, namespace: str) -> tuple[FullVolume, ...]:
    """Return the full volumes of a cluster's servers. Raise MeshkitError if their logs can't be read."""
    pods = [pod for pod in kube.list("Pod", namespace, selector=SERVER_SELECTOR) if not get_lost_node(pod)]
    return tuple(filter(None, call_each(partial(_examine, kube, namespace), pods)))


def _examine(kube: Kube, namespace: str, pod: Manifest) -> FullVolume | None:
    name = get_name(pod)
    if not _has_failed_write(kube.history(name, namespace, CONTAINER, HISTORY_S)):
        return None
    claims = (get_value(each, "persistentVolumeClaim.claimName") for each in get_value(pod, "spec.volumes") or ())
    volume = FullVolume(name, claim=next(filter(None, claims), ""))
    if _has_failed_write(kube.history(name, namespace, CONTAINER, CURRENT_S)):
        return volume
    used = _read_used_percent(kube, namespace, name)
    if used is None:  # a server that exits at its start logs nothing until its next start
        return replace(volume, is_certain=not is_ready(pod))
    return volume if used >= FULL_PERCENT else None


def _has_failed_write(log: str) -> bool:
    errors = (line for line in log.splitlines() if any(text in line for text in NO_SPACE))
    return any(word in line for line in errors for word in WRITERS)


def _read_used_percent(kube: Kube, namespace: str, pod: str) -> int | None:
    """Return how full the volume is, or None if the user or the container can't run df."""
    try:
        with kube.exec(pod, namespace, CONTAINER, ("df", "-P", DATA)) as execution:
            output = b" ".join(execution.lines(monotonic() + EXEC_TIMEOUT_S, lambda: False))
    except MeshkitError:
        return None
    found = re.search(rb" (\d{1,3})% ", output)
    return int(found[1]) if found else None
