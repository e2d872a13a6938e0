"""Let only one run at a time change a federation, and only through its current primary.

A run holds a file lock on this machine. Before its first write, it also acquires a Lease in the primary's cluster, so
a run that finds nothing to do writes nothing. With the lease, it checks that the state that it has read is still the
newest, and that no cluster names another primary.

Changes of intentions and failover take no lease. They only guard against a promotion, which would lose them.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.lease import Lease
from meshkit.clusters.wrappers.composition import guard_consul
from meshkit.mesh.federation import markers, mesh_manifests, shared_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_directory import create_conflict_error
from meshkit.probes.control import command_records


def require_no_promotion(federation: Federation) -> None:
    """Raise MeshkitError during a promotion, which would lose a change in the old primary."""
    if promotion := federation.promotion:
        raise MeshkitError(
            f"can't change federation {federation.name} during the promotion {promotion}",
            hint=f"wait until the promotion has finished. If it was interrupted, continue it: {promotion.command}",
            code="federation_locked",
        )


def require_same_primary(context: Context, ignored: Collection[str] = ()) -> None:
    """Raise MeshkitError if a reachable cluster names another primary.

    If a primary returns after a forced promotion, it still offers its lease and its state to outdated machines.
    """
    identity = context.state.identity()
    if identity is None or not identity.generation:
        return
    primary = context.federation.primary.name
    promotion = context.federation.promotion
    expected = {"", primary, *((promotion.old, promotion.new, *promotion.lost) if promotion else ())}

    def read(dc: Datacenter) -> markers.Marker | None:
        return markers.read_marker(context.kube[dc.name], dc.namespace)

    calls = {dc.name: partial(read, dc) for dc in context.federation.secondaries if dc.name not in ignored}
    found, _ = call_all(calls, shared_state.TIMEOUT_S)
    for name, marker in found.items():
        if marker and marker.federation_id == identity.id and marker.primary not in expected:
            raise markers.create_primary_error(name, named=marker.primary, expected=primary)


@contextmanager
def change_without_lock(context: Context) -> Iterator[None]:
    """Guard a change of Consul's data that takes no lease.

    Compare the primaries only afterwards, so that no slow or hostile cluster can delay a denial.
    """
    require_no_promotion(context.federation)
    yield
    require_same_primary(context)


RECORD_S = 120.0


@contextmanager
def held(
    context: Context,
    command: str = "",
    *,
    with_lease: bool = True,
    during_promotion: bool = False,
    leaving: Collection[str] = (),
) -> Iterator[Context]:
    """Lock the federation. Yield a context that acquires the lease before its first write.

    Writes raise MeshkitError if another run holds the lease, or changed the federation after this run read it.
    ``with_lease`` is False if the primary's cluster is unreachable. Outages list the ``command`` if it writes.
    The datacenters in ``leaving`` can't prevent their removal by naming another primary.
    """
    if not during_promotion:
        require_no_promotion(context.federation)
    with context.state.locked():
        if not with_lease:
            require_same_primary(context, leaving)
            yield context
            return
        lease = FederationLease(context, command, leaving)
        is_first_run = context.state.identity() is None
        try:
            yield replace(
                lease.guard_session(context),
                consul=lambda name: guard_consul(context.consul(name), lease.require),
                server=lambda name, pod: guard_consul(context.server(name, pod), lease.require),
                acquire_lease=lease.require,
            )
        except MeshkitError:
            if is_first_run:  # preflight reports the objects of a faster first run as problems
                lease.check_free()
            raise
        finally:
            lease.release()


class FederationLease(Lease):
    """The federation's Lease in the primary's cluster."""

    code = "federation_locked"

    def __init__(self, context: Context, command: str = "", leaving: Collection[str] = ()) -> None:
        super().__init__(
            context, context.federation.primary, mesh_manifests.LEASE, f"federation {context.federation.name}"
        )
        self._state = context.state
        self._check_primary = partial(require_same_primary, context, leaving)
        # A run of this state directory that still holds the lease was killed, because this run has the file lock.
        self._last_holder = context.state.lease_holder()
        self._command = command
        self._recording = threading.Lock()
        self._recorded_at = -math.inf

    def require(self) -> None:
        """Acquire or check the lease, and record the command before its first write and then from time to time."""
        super().require()
        with self._recording:
            now = self._session.clock.monotonic()
            if self._command and now - self._recorded_at >= RECORD_S:
                self._recorded_at = now
                command_records.record_command(self._session, self._command)

    def _record_holder(self) -> None:
        super()._record_holder()
        self._state.save_lease_holder(self._holder)

    def _check_subject(self) -> None:
        found = shared_state.read(self._kube, self._ref.namespace)
        seen = self._state.identity()
        if not self._state.is_confirmed or (found and (seen is None or found.identity.generation > seen.generation)):
            raise create_conflict_error()
        self._check_primary()

    def _create_conflict_error(self) -> MeshkitError:
        return create_conflict_error()
