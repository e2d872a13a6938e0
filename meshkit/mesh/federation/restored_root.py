"""Restart the servers of secondaries that don't follow the root CA of a restored primary.

A secondary's leader watches the primary's roots with a query that waits for a higher index, for up to 10 minutes.
``mesh_ca.announce_roots`` ends that wait only if the primary has kept its Raft log. With new volumes, the log continues
at the backup's index, which can be far below the watched one. A new leader reads the roots without waiting.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import mesh_components, temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.rotation import mesh_ca

TASK = "roots"
PATIENCE_S = 35.0
"""Covers a pause of 32 s after the primary's restart (``retryLoopBackoff`` in Consul's leader_connect.go)."""

PAUSE_S = 1.0


def _plan(context: Context) -> tuple[Change, ...]:
    lagging = [dc for dc in context.federation.secondaries if _find_lag(context, dc)]
    return tuple(Change("await", "the primary's root CA", dc.name, "the servers may restart") for dc in lagging)


def _act(context: Context) -> None:
    try:
        for datacenter in context.federation.secondaries:
            _follow_primary(context, datacenter)
    except BaseException:
        with suppress(MeshkitError):  # the step "proxies" has created them for the step "verify"
            temporary_intentions.remove(context, temporary_intentions.VERIFICATION)
        raise


def _follow_primary(context: Context, datacenter: Datacenter) -> None:
    """Wait until a secondary uses the primary's root CA. Restart its servers if that takes too long."""
    find_lag = partial(_find_lag, context, datacenter)
    deadline = context.clock.monotonic() + PATIENCE_S
    while find_lag() and context.clock.monotonic() < deadline:
        context.clock.sleep(PAUSE_S)
    if not find_lag():
        return
    # A new leader can't sign certificates until it has reached the primary.
    context.wait(TASK, datacenter.name, partial(_require_primary, context, datacenter))
    context.observe(Progress(TASK, "restarting the servers, which still use another root CA", datacenter.name))
    reason = f"restored root CA at {context.clock.now().isoformat()}"
    mesh_workloads.restart(context, TASK, datacenter, mesh_components.SERVERS, reason)
    context.wait(TASK, datacenter.name, find_lag)


def _require_primary(context: Context, datacenter: Datacenter) -> str:
    """Raise UnreachableError if a secondary can't reach the primary."""
    context.consul(datacenter.name).services(context.federation.primary.name)
    return ""


def _find_lag(context: Context, datacenter: Datacenter) -> str:
    wanted = mesh_ca.get_active_root(context, context.federation.primary.name)
    found = mesh_ca.get_active_root(context, datacenter.name)
    return "" if found["ID"] == wanted["ID"] else "root CA of the primary not active yet"


STEP = Step(TASK, "secondaries use the primary's root CA", _plan, _act, expected_s=1, is_independent=True)
