"""Create the evidence of a request to a service that fails over from aks to eks."""

from __future__ import annotations

from fakes import evidence as seen
from fakes.evidence import FAR, healthy
from meshkit.diagnosis.trace.common.consul_catalog import Chain, ChainTarget
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.mesh.consul.envoy_admin import EnvoyCluster

AKS = ChainTarget("backend", "", "aks", passing=1)
EKS = ChainTarget("backend", "", "eks", failover=True, passing=1)
FIRST, SECOND = f"failover-target~0~{FAR}", f"failover-target~1~{FAR}"
WITHOUT_NUMBERS = (f"failover-target~{FAR}", f"failover-target~{FAR.replace('.aks.', '.eks.')}")
"""The names of the same clusters with Consul 1.14."""


def answered_by(place: int, *targets: ChainTarget, reason: str = "", names=(FIRST, SECOND)) -> Evidence:
    """Return the evidence of a request that the first (0) or second (1) target answered.

    ``reason`` is why Envoy doesn't use the first target.
    """
    clusters = {
        FAR: EnvoyCluster(FAR),
        names[0]: EnvoyCluster(names[0], (("10.43.1.1", 443, reason),)),
        names[1]: EnvoyCluster(names[1], (("10.42.1.8", 20000, ""),)),
    }
    counters = seen.counted(names[place])
    found = seen.with_proxy(healthy(), "source sidecar", clusters=clusters, counters=counters)
    return seen.with_views(found, {"chain": Chain(targets=targets or (AKS, EKS))}, {})
