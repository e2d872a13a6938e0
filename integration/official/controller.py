"""Run a controller for Consul's custom resources in a real cluster.

The controller uses the same logic as in the unit tests.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

from fakes.reconcile import reconcile
from fakes.wan import Store
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.federation.charts.official import entry_resources

TURN_S = 0.1
FINALIZER = f"finalizers.{entry_resources.GROUP}"


@contextmanager
def running(kube: Kube, store: Store, datacenter: str) -> Iterator[None]:
    """Reconcile all resources repeatedly until the context exits."""
    over = threading.Event()

    def work() -> None:
        while not over.wait(TURN_S):
            with suppress(MeshkitError):  # a conflict or a deleted CRD, so try again
                _turn(kube, store, datacenter)

    worker = threading.Thread(target=work)
    worker.start()
    try:
        yield
    finally:
        over.set()
        worker.join()


def _turn(kube: Kube, store: Store, datacenter: str) -> None:
    for kind in entry_resources.KINDS.values():
        for item in kube.list(kind):
            resource = {**item, "kind": kind}
            if not item["metadata"].get("finalizers"):
                _patch(kube, resource, {"metadata": {"finalizers": [FINALIZER]}})
            outcome = reconcile(resource, store, datacenter)
            if outcome.condition:
                now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
                status = {"conditions": [outcome.condition | {"lastTransitionTime": now}]}
                _patch(kube, resource, {"status": status}, subresource="status")
            if outcome.released:
                _patch(kube, resource, {"metadata": {"finalizers": []}})


def _patch(kube: Kube, resource: Manifest, body: Manifest, *, subresource: str = "") -> None:
    meta = resource["metadata"]
    kube.patch(Ref(resource["kind"], meta["name"], meta["namespace"]), body, subresource=subresource)
