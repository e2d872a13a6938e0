"""Run reads and the actions of the page's buttons in the background, so that views don't wait for clusters.

A job has a key, such as the kind and the ends of a trace. A view finds the last job by that key, and shows its
progress, its result or its error. Only ``Actions.apply_rule`` changes the clusters.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.health.federation_issues import create_route
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.follow_ups.sidecar_follow_ups import conclude
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import Trace
from meshkit.mesh.consul.config_entries import Action, Intention
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.probes.control import agent_runs
from meshkit.probes.evaluation.connection_layers import GATEWAY, NETWORK, RPC
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.services.access import access_changes
from meshkit.ui.cluster_readers import collect_notes, update_exposures
from meshkit.ui.world import World

MAX_KEPT = 50

T = TypeVar("T")

Key = tuple[str, ...]
"""A job's kind and arguments, such as a service's name. A new job replaces the last job with the same key."""

PROBE_COUNT = 10
PROBE_INTERVAL_S = 0.2


@dataclass(frozen=True)
class Job:
    """A job with its last result or error. Times are Unix seconds, and ``ended`` is 0 while the job runs."""

    began: float
    ended: float = 0.0
    result: Any = None
    error: MeshkitError | None = None
    last_ended: float = 0.0
    """The time of the result or the error, which stay while the job runs again."""


class Jobs:
    """Runs jobs and stores the last job for each key. ``concurrent`` jobs can run, and ``waiting`` more can wait."""

    def __init__(self, world: World, concurrent: int, waiting: int) -> None:
        self._world = world
        self._most = concurrent + waiting
        self._jobs: dict[Key, Job] = {}
        self._lock = threading.Lock()
        self._free = threading.BoundedSemaphore(concurrent)

    def start(self, key: Key, work: Callable[[], Any]) -> None:
        """Start a job, unless it is running already. Raise MeshkitError if too many jobs are waiting."""
        with self._lock:
            last = self._jobs.get(key)
            if last and not last.ended:
                return
            ended = sorted((job.ended, each) for each, job in self._jobs.items() if job.ended)
            if len(self._jobs) - len(ended) >= self._most:
                raise MeshkitError("too many requests to the clusters are waiting", hint="try again in a minute")
            for _, old in ended[:-MAX_KEPT]:
                del self._jobs[old]
            self._jobs[key] = job = replace(last or Job(0.0), began=self._world.now(), ended=0.0)
        self._world.touch()
        threading.Thread(target=self._run, args=(key, job, work), name=" ".join(key), daemon=True).start()

    def get(self, *key: str) -> Job | None:
        """Return the last job with this key."""
        with self._lock:
            return self._jobs.get(key)

    def _run(self, key: Key, job: Job, work: Callable[[], Any]) -> None:
        with self._free:
            try:
                done = replace(job, result=work(), error=None)
            except MeshkitError as error:
                done = replace(job, error=error)
            except Exception as error:  # noqa: BLE001, a bug must not leave the job running
                done = replace(job, error=MeshkitError(f"internal error: {type(error).__name__}"))
        now = self._world.now()
        with self._lock:
            self._jobs[key] = replace(done, ended=now, last_ended=now)
        self._world.touch()


@dataclass(frozen=True)
class PathResult(Generic[T]):
    """A trace or a measurement of a path. ``was_down`` is whether the path's scheduled probes failed at its start."""

    value: T
    was_down: bool


@dataclass(frozen=True)
class AppliedRule:
    """A rule that the page has applied, with the text and the notes that ``allow`` or ``deny`` would print."""

    wanted: Intention
    text: str
    notes: Sequence[str] = ()


class Actions:
    """Actions that users can start on the page."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def trace(self, source: str, destination: str) -> Diagnosis:
        """Trace the path between the mesh probes of two datacenters. This sends a request."""
        ends = (find_datacenter(self._context, name) for name in (source, destination))
        return conclude(self._context, Trace(self._context, create_route(*ends))())

    def measure(self, source: str, destination: str) -> ProbeReport:
        """Probe the path between two datacenters on the layers that need no intention."""
        layers = (NETWORK, GATEWAY, RPC)
        spec = ProbeSpec(
            "once", sources=(source,), destinations=(destination,), layers=layers, every_s=PROBE_INTERVAL_S
        )
        plan = mesh_runs.resolve_probes(self._context, (spec,))
        return mesh_runs.prepare_run(self._context, plan).run(agent_runs.RunLength(count=PROBE_COUNT))

    def apply_rule(self, wanted: Intention) -> AppliedRule:
        """Do what ``allow`` or ``deny`` does, and wait until all datacenters apply it."""
        notes: list[str] = []
        context = replace(update_exposures(self._context), observe=collect_notes(notes))
        action: Action = "allow" if wanted.action == "allow" else "deny"
        result = access_changes.change(context, wanted.source, wanted.destination, action, dry_run=False)
        return AppliedRule(wanted, result.text, notes)
