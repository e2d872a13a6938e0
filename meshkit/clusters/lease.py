"""Let only one run at a time change something, with a Lease in a cluster.

A run acquires the lease before its first write, so that a run which finds problems or changes nothing doesn't need it.
The lease's times come from the API server, because the clocks of operators' machines can differ.
"""

from __future__ import annotations

import getpass
import os
import socket
import threading
import uuid
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import TypeVar

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError
from meshkit.base.kubernetes import MANAGED, create_namespace
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.clusters.wrappers import shared_reads
from meshkit.clusters.wrappers.composition import GuardedHelms, GuardedKubes, Guards

DURATION = timedelta(seconds=60)
"""The time after which another run can take over the lease of a killed run."""

RENEW_S = 10.0
TIME = "%Y-%m-%dT%H:%M:%S.%fZ"
S = TypeVar("S", bound=AnySession)


class Lease:
    """A Lease in a cluster's namespace. ``subject`` names what it protects, for messages. Thread-safe."""

    code = ""
    """The code of the error for a lease that another run holds."""
    duration = DURATION

    def __init__(self, session: AnySession, cluster: Cluster, name: str, subject: str) -> None:
        self._session = session
        self._cluster = cluster
        self._subject = subject
        self._ref = Ref("Lease", name, cluster.namespace)
        self._last_holder = ""
        self._holder = f"{get_operator()}/{uuid.uuid4().hex[:8]}"
        self._confirmed: datetime | None = None
        self._lock = threading.Lock()
        self._ended = threading.Event()

    @classmethod
    def is_held(cls, spec: Manifest, now: datetime) -> bool:
        """Return whether the spec of a Lease names a run that has renewed it in time."""
        return bool(spec.get("holderIdentity")) and now < datetime.fromisoformat(spec["renewTime"]) + cls.duration

    def guard_session(self, session: S) -> S:
        """Return a session whose Kubernetes and Helm clients need the lease, in addition to its approvals."""
        guards = Guards(leases=(self.require,))
        kube = GuardedKubes(session.kube, guards)
        return replace(session, kube=kube, helm=GuardedHelms(session.helm, kube, guards))

    def require(self) -> None:
        """Acquire the lease, or check that this run still holds it."""
        with self._lock, shared_reads.unshared():
            now = self._session.clock.now()
            # The clock also shows the time in which the machine was suspended.
            if self._confirmed and abs(now - self._confirmed).total_seconds() < 2 * RENEW_S:
                return
            self._write()
            if self._confirmed is None:
                self._check_subject()
                threading.Thread(target=self._keep, name="lease", daemon=True).start()
            self._confirmed = now

    def check_free(self) -> None:
        """Raise MeshkitError if another run holds the lease, which this run hasn't acquired. Change nothing."""
        if self._confirmed:
            return
        try:
            found = self._kube.get(self._ref)
            now = self._kube.clock()
        except MeshkitError:
            return
        if found:
            self._check_holder(found["spec"], now)

    def release(self) -> None:
        """Release the lease, so that other runs can acquire it."""
        self._ended.set()
        if self._last_holder != self._holder:
            return
        with self._lock, suppress(MeshkitError):
            found = self._kube.get(self._ref)
            if found and found["spec"].get("holderIdentity") == self._holder:
                self._kube.patch(self._ref, _create_change(found, {"holderIdentity": ""}))

    @property
    def _kube(self) -> Kube:
        return self._session.kube[self._cluster.name]

    def _keep(self) -> None:
        """Renew the lease until the run ends. If the renewal fails, the next write reports the reason."""
        while not self._ended.wait(RENEW_S):
            with self._lock, suppress(MeshkitError):
                self._write()
                self._confirmed = self._session.clock.now()

    def _write(self) -> None:
        """Write this run and the API server's time to the lease. Raise MeshkitError if another run holds it."""
        found = self._kube.get(self._ref)
        now = self._kube.clock()
        if found is None and self._confirmed:
            return  # this run has deleted it with its subject
        if found:
            self._check_holder(found["spec"], now)
        spec: Manifest = {"holderIdentity": self._holder, "renewTime": now.strftime(TIME)}
        if not self._confirmed:
            spec |= {"acquireTime": now.strftime(TIME), "leaseDurationSeconds": int(self.duration.total_seconds())}
            self._record_holder()
        try:
            if found:
                self._kube.patch(self._ref, _create_change(found, spec))
            else:
                self._create(spec)
        except ConflictError:
            self._write()  # another run wrote it at the same time

    def _check_holder(self, spec: Manifest, now: datetime) -> None:
        holder = spec.get("holderIdentity") or ""
        is_free = holder == self._last_holder or not self.is_held(spec, now)
        if holder == self._holder or (is_free and not self._confirmed):
            return
        if not holder:
            raise self._create_conflict_error()
        user, _, machine = holder.partition("/")[0].rpartition("@")
        since = f"{spec['acquireTime'][:16].replace('T', ' ')} UTC"
        raise MeshkitError(
            f"{user} has been changing {self._subject} on machine {machine} since {since}",
            hint=f"wait until that run ends, or {self.duration.total_seconds():g} s if it was killed",
            code=self.code,
        )

    def _create(self, spec: Manifest) -> None:
        """Create the lease, and its namespace if that is missing."""
        is_missing = False
        with suppress(ForbiddenError):  # a team may have rights only within the namespace
            is_missing = self._kube.get(Ref("Namespace", self._ref.namespace)) is None
        if is_missing:
            self._kube.create(create_namespace(self._ref.namespace))
        metadata = {"name": self._ref.name, "namespace": self._ref.namespace, "labels": dict(MANAGED)}
        self._kube.create({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec})

    def _record_holder(self) -> None:
        """Record that this run may hold the lease, even if the next write reports an error."""
        self._last_holder = self._holder

    def _check_subject(self) -> None:
        """Raise MeshkitError if another run changed the subject before this run acquired the lease."""

    def _create_conflict_error(self) -> MeshkitError:
        return MeshkitError(f"another run changed {self._subject} in the meantime", hint="run the command again")


def get_operator() -> str:
    """Return ``USER@MACHINE`` for this process."""
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a container's user can have no name
        user = f"uid {os.getuid()}"
    return f"{user}@{socket.gethostname()}"


def _create_change(found: Manifest, spec: Manifest) -> Manifest:
    """Return a patch that fails if the lease changed after it was read."""
    return {"metadata": {"resourceVersion": found["metadata"]["resourceVersion"]}, "spec": spec}
