"""Run the actions of the page's buttons. Only ``write_intention`` changes the clusters."""

from __future__ import annotations

from meshkit.diagnosis.health.doctor import create_route
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.diagnosis.trace.mesh.collect.gather import Trace
from meshkit.diagnosis.trace.mesh.follow_ups.table import conclude
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation.config_entries import service_intentions
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.probe_targets import mesh_runs, targets
from meshkit.probes.control import runs
from meshkit.probes.evaluation.layers import GATEWAY, NETWORK, RPC
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import ProbeSpec

COUNT = 10
INTERVAL_S = 0.2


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
        spec = ProbeSpec("once", sources=(source,), destinations=(destination,), layers=layers, every_s=INTERVAL_S)
        plan = targets.resolve_probes(self._context, (spec,))
        return mesh_runs.run_probes(self._context, plan, runs.RunLength(count=COUNT))

    def write_intention(self, wanted: Intention) -> None:
        """Write an intention and wait until all datacenters have it."""
        service_intentions.write(self._context, wanted)
