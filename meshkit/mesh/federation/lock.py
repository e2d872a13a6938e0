"""Let only one run at a time change a federation, with a file lock on this machine and a Lease in the primary."""

from __future__ import annotations

import math
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.clusters.lease import Lease
from meshkit.clusters.wrappers.composition import guard_consul
from meshkit.mesh.federation import manifests, shared_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.primary_guards import require_no_promotion, require_same_primary
from meshkit.mesh.federation.state.state_directory import create_conflict_error
from meshkit.probes.control import recorded_changes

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
        super().__init__(context, context.federation.primary, manifests.LEASE, f"federation {context.federation.name}")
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
                recorded_changes.record_command(self._session, self._command)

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
