"""Join Kubernetes clusters in different clouds into one Consul service mesh, and find broken paths.

``__all__`` lists the public names; start with ``Fleet``. They are imported on first use, because commands must start
fast, and because the programs for pods contain this file without most of meshkit.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__version__ = "0.5.0"
__all__ = [
    "BandwidthReport",
    "Candidate",
    "CheckReport",
    "ConnectivityReport",
    "Diagnosis",
    "Event",
    "ExposedService",
    "FederationState",
    "Fleet",
    "Grant",
    "HistoryEntry",
    "Intention",
    "Mesh",
    "MeshkitError",
    "NamespaceProxies",
    "NodeReport",
    "Outage",
    "ProbeImport",
    "ProbeReport",
    "ProvisionResult",
    "ReleaseStatus",
    "RequestReport",
    "Result",
    "Rollout",
    "RuleChange",
    "SiteState",
    "TrafficReport",
    "UnreachableError",
    "UsageError",
]

_MODULES = {
    "api.fleet": "Fleet",
    "api.infrastructure": "ProvisionResult",
    "api.mesh": "Mesh",
    "api.operation_results": "CheckReport ExposedService NamespaceProxies Result",
    "mesh.consul.config_entries": "Intention",
    "deploy.release_outcomes": "HistoryEntry ReleaseStatus Rollout",
    "base.errors": "MeshkitError UnreachableError UsageError",
    "base.events": "Event",
    "services.access.access_changes": "RuleChange",
    "base.model.grants": "Grant",
    "services.expose.traffic_flows": "TrafficReport",
    "services.expose.requests.request_listing": "RequestReport",
    "base.model.federation_state": "Candidate FederationState SiteState",
    "probes.bandwidth.bandwidth_report": "BandwidthReport",
    "probes.blackbox.blackbox_import": "ProbeImport",
    "probes.nodes.node_report": "NodeReport",
    "probes.outages.outage_records": "Outage",
    "probes.probe_report": "ProbeReport",
    "diagnosis.connectivity.connectivity_results": "ConnectivityReport",
    "diagnosis.trace.engine.trace_result": "Diagnosis",
}

if TYPE_CHECKING:
    from meshkit.api.fleet import Fleet
    from meshkit.api.infrastructure import ProvisionResult
    from meshkit.api.mesh import Mesh
    from meshkit.api.operation_results import CheckReport, ExposedService, NamespaceProxies, Result
    from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
    from meshkit.base.events import Event
    from meshkit.base.model.federation_state import Candidate, FederationState, SiteState
    from meshkit.base.model.grants import Grant
    from meshkit.deploy.release_outcomes import HistoryEntry, ReleaseStatus, Rollout
    from meshkit.diagnosis.connectivity.connectivity_results import ConnectivityReport
    from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
    from meshkit.mesh.consul.config_entries import Intention
    from meshkit.probes.bandwidth.bandwidth_report import BandwidthReport
    from meshkit.probes.blackbox.blackbox_import import ProbeImport
    from meshkit.probes.nodes.node_report import NodeReport
    from meshkit.probes.outages.outage_records import Outage
    from meshkit.probes.probe_report import ProbeReport
    from meshkit.services.access.access_changes import RuleChange
    from meshkit.services.expose.requests.request_listing import RequestReport
    from meshkit.services.expose.traffic_flows import TrafficReport
else:

    def __getattr__(name: str) -> object:
        for module, names in _MODULES.items():
            if name in names.split():
                return getattr(import_module(f"meshkit.{module}"), name)
        raise AttributeError(f"module 'meshkit' has no attribute {name!r}")


def __dir__() -> list[str]:
    return [*__all__, "__version__"]
