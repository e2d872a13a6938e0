"""Wrap clients, so that a write needs the run's lease, and a deletion of data needs the approval of a plan.

Features can't forget these checks, because they get only wrapped clients. Before a delete, a write to a Secret, an
upgrade or an uninstall, a guard asks ``ProtectedObjects`` what data would be lost. It refuses unless a plan of this run
has named all of it. The leased clients call ``require`` before each write, which acquires the lease or raises an error.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import MANAGED_SELECTOR, kubectl
from meshkit.base.model.changes import Approvals
from meshkit.clusters.backends.client_protocols import Consul, Helm, Kube, Manifest, Ref
from meshkit.clusters.protected_objects import RESERVED_SECRETS, ProtectedObjects
from meshkit.clusters.wrappers.wrapper_bases import ConsulWrapper, HelmWrapper, KubeWrapper, T


class GuardedKube(KubeWrapper):
    """A Kubernetes client that checks deletions, and writes to Secrets. ``cluster`` is the cluster's name in plans."""

    def __init__(self, inner: Kube, cluster: str, approvals: Approvals) -> None:
        super().__init__(inner)
        self._cluster = cluster
        self._approvals = approvals

    @property
    def unguarded(self) -> Kube:
        """Return the client inside, for a new guard with other approvals."""
        return self._inner

    def delete(self, ref: Ref, *, version: str = "") -> bool:
        """Delete an object if that loses no data without approval."""
        self._approvals.require(ProtectedObjects(self._cluster, self._inner).find_for_delete(ref))
        return super().delete(ref, version=version)

    def patch(self, ref: Ref, body: Manifest, *, subresource: str = "") -> Manifest:
        """Patch an object if that loses no data without approval."""
        self._check_write(ref, body, is_apply=False)
        return super().patch(ref, body, subresource=subresource)

    def apply(self, manifest: Manifest) -> Manifest:
        """Apply an object if that loses no data without approval."""
        metadata = manifest["metadata"]
        ref = Ref(manifest["kind"], metadata["name"], metadata.get("namespace", ""))
        self._check_write(ref, manifest, is_apply=True)
        return super().apply(manifest)

    def _check_write(self, ref: Ref, body: Manifest, *, is_apply: bool) -> None:
        lost = ProtectedObjects(self._cluster, self._inner).find_for_write(ref, body, is_apply=is_apply)
        if RESERVED_SECRETS.fullmatch(ref.name) and any(each not in self._approvals for each in lost):
            command = f"{kubectl(self.context, ref.namespace)} label --overwrite {ref} {MANAGED_SELECTOR}"
            raise MeshkitError(
                f"refusing to overwrite {ref} in namespace {ref.namespace}, which meshkit did not create",
                hint=f"copy the Secret if you need its content, then let meshkit overwrite it: {command}",
                scope=self._cluster,
            )
        self._approvals.require(lost)


class GuardedHelm(HelmWrapper):
    """A Helm client that checks uninstalls, and upgrades that remove objects. ``open_kube`` reads its cluster."""

    def __init__(self, inner: Helm, cluster: str, approvals: Approvals, open_kube: Callable[[], Kube]) -> None:
        super().__init__(inner)
        self._cluster = cluster
        self._approvals = approvals
        self._open_kube = open_kube

    @property
    def unguarded(self) -> Helm:
        """Return the client inside, for a new guard with other approvals."""
        return self._inner

    def install(  # noqa: PLR0913 - as in the protocol
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = 60.0,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:
        """Install or upgrade a release if that loses no data without approval."""
        protected = ProtectedObjects(self._cluster, self._open_kube())
        if removable := protected.list_removable(name, namespace):
            rendered = self.template(name, namespace, chart, values)
            dropped = protected.find_for_upgrade(name, removable, rendered)
            # A first install deletes nothing, also if an earlier release has left objects.
            if dropped and self.release(name, namespace):
                self._approvals.require(dropped)
        super().install(name, namespace, chart, values, description, timeout_s=timeout_s, stop=stop, confirm=confirm)

    def uninstall(self, name: str, namespace: str, *, hooks: bool = True) -> None:
        """Uninstall a release if that loses no data without approval."""
        if self.release(name, namespace):
            protected = ProtectedObjects(self._cluster, self._open_kube())
            self._approvals.require(protected.find_for_uninstall(name, namespace))
            super().uninstall(name, namespace, hooks=hooks)


class LeasedKube(KubeWrapper):
    """A Kubernetes client whose writes need a lease."""

    def __init__(self, inner: Kube, require: Callable[[], None]) -> None:
        super().__init__(inner)
        self._require = require

    def _before_write(self) -> None:
        self._require()


class LeasedHelm(HelmWrapper):
    """A Helm client whose writes need a lease.

    Helm reads a release before it changes it, and the machine may be suspended meanwhile. So ``confirm`` checks again.
    """

    def __init__(self, inner: Helm, require: Callable[[], None]) -> None:
        super().__init__(inner)
        self._require = require

    def repair(self, name: str, namespace: str, *, confirm: Callable[[], None] = lambda: None) -> None:
        """Recover a pending release while this run holds the lease."""
        super().repair(name, namespace, confirm=self._add_lease(confirm))

    def install(  # noqa: PLR0913 - as in the protocol
        self,
        name: str,
        namespace: str,
        chart: Path | str,
        values: Mapping[str, Any],
        description: str,
        *,
        timeout_s: float = 60.0,
        stop: threading.Event | None = None,
        confirm: Callable[[], None] = lambda: None,
    ) -> None:
        """Install or upgrade a release while this run holds the lease."""
        confirm = self._add_lease(confirm)
        super().install(name, namespace, chart, values, description, timeout_s=timeout_s, stop=stop, confirm=confirm)

    def _before_write(self) -> None:
        self._require()

    def _add_lease(self, confirm: Callable[[], None]) -> Callable[[], None]:
        def confirm_with_lease() -> None:
            confirm()
            self._require()

        return confirm_with_lease


class LeasedConsul(ConsulWrapper):
    """A Consul client whose writes need a lease."""

    def __init__(self, inner: Consul, require: Callable[[], None]) -> None:
        self._inner = inner
        self._require = require

    def _read(self, request: Callable[[Consul], T]) -> T:
        return request(self._inner)

    def _write(self, request: Callable[[Consul], T]) -> T:
        self._require()
        return request(self._inner)
