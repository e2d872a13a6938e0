"""Notice the pods of a Service that start, terminate or exit during a trace."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.causes.pod_states import describe_exit
from meshkit.diagnosis.trace.plain.collect import backends
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.path import Backend, Endpoint

SETTLING_S = 15.0
STARTING_S = 120.0
"""How long a change lasts while an endpoint is not ready. A rollout deletes an old pod when a new one is ready."""


class EndpointWatcher:
    """Reads a Service's EndpointSlices at each poll, and its pods only after a change."""

    def __init__(self, session: AnySession, backend: Backend | None) -> None:
        self.has_changed = False
        self._session = session
        self._backend = backend if backend and backend.service and backend.endpoints is not None else None
        self._slices: Sequence[Manifest] | None = None
        self._changing_until = float("-inf")

    @property
    def is_changing(self) -> bool:
        """Whether the endpoints changed recently."""
        return self._session.clock.monotonic() < self._changing_until

    def poll(self) -> list[Endpoint]:
        """Return the endpoints that were ready at the last poll, and whose pods are now deleted."""
        if not (before := self._backend):
            return []
        objects = Objects(self._session.kube[before.context], before.namespace, {})
        slices = backends.list_slices(objects, before.service)
        if slices is None or slices == self._slices:
            return []
        self._slices = slices
        self._backend = after = backends.read_backend(
            objects, before.service, before.entrance, before.port, before.transport
        )
        endpoints = set(after.endpoints or ())
        if endpoints != set(before.endpoints or ()):
            self.has_changed = True
            duration_s = SETTLING_S if all(each.is_ready for each in endpoints) else STARTING_S
            self._changing_until = self._session.clock.monotonic() + duration_s
        if after.pods is None:
            return []
        deleted = _index_staying(before.pods or ()).keys() - _index_staying(after.pods).keys()
        return [each for each in before.ready if each.pod and each.pod["metadata"]["uid"] in deleted]


def find_ended(session: AnySession, backend: Backend | None) -> tuple[list[str], dict[str, str]]:
    """Return the pods of an earlier snapshot that are now terminating or gone, and the exits in the others."""
    if not backend or not backend.spec.get("selector"):
        return [], {}
    objects = Objects(session.kube[backend.context], backend.namespace, {})
    if (pods := objects.list_pods(backend.namespace, backend.spec["selector"])) is None:
        return [], {}
    staying = _index_staying(pods)
    departed = []
    exited = {}
    for before, port in [(each.pod, each.port) for each in backend.ready if each.pod]:
        if not (after := staying.get(before["metadata"]["uid"])):
            departed.append(get_name(before))
        elif how := describe_exit(before, after, port):
            exited[get_name(before)] = how
    return departed, exited


def _index_staying(pods: Sequence[Manifest]) -> dict[str, Manifest]:
    return {pod["metadata"]["uid"]: pod for pod in pods if "deletionTimestamp" not in pod["metadata"]}
