"""Keep two runs from changing a release at the same time."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.lease import Lease
from meshkit.deploy import outcomes
from meshkit.deploy.records import Record


class ReleaseLease(Lease):
    """The Lease of a release in one cluster. Each cluster has one, because operators can select different clusters."""

    duration = timedelta(seconds=30)

    @classmethod
    def is_active(cls, kube: Kube, record: Record) -> bool:
        """Return whether a run is changing a release."""
        found = kube.get(replace(record.ref, kind="Lease"))
        return found is not None and cls.is_held(found["spec"], kube.clock())

    def acquire(self) -> None:
        """Acquire the lease.

        Wait for a killed run's lease to expire, but raise MeshkitError when its holder renews it.
        """
        renewals = set()

        def pending() -> str:
            spec = (self._kube.get(self._ref) or {}).get("spec", {})
            renewals.add(spec.get("renewTime"))
            if len(renewals) > 1 or not spec.get("holderIdentity") or not self.is_held(spec, self._kube.clock()):
                return ""
            return f"lease of {spec['holderIdentity'].partition('/')[0]} not expired yet"

        self._session.wait(outcomes.TASK, self._cluster.name, pending, timeout_s=2 * self.duration.total_seconds())
        self.require()
