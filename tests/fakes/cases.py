"""Define the test cases in tests/diagnosis/trace. Each case changes a healthy path and expects a diagnosis."""

from __future__ import annotations

from dataclasses import dataclass

from fakes.changes import Change
from fakes.evidence import FAR, healthy
from meshkit.diagnosis.trace.common.consul_catalog import ChainTarget
from meshkit.diagnosis.trace.common.shared_evidence import Pod
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement
from meshkit.mesh.consul.envoy_admin import EnvoyCluster


@dataclass(frozen=True)
class Case:
    """A change to a healthy path and the expected diagnosis."""

    code: str
    hop: str
    change: Change
    verdict: str = "broken"

    def __str__(self) -> str:
        """Return the ID of the parametrized test."""
        return f"{self.code} at {self.hop}"

    def holds(self) -> None:
        """Make the change and check the diagnosis."""
        found = diagnose(self.change(healthy()))

        assert found.cause, [finding.code for finding in found.other_findings]
        assert (found.cause.code, found.first_broken, found.verdict) == (self.code, self.hop, self.verdict)
        assert "{" not in found.cause.fix
        assert found.cause.text


DEAD = Pod(
    "backend",
    "shop",
    "10.42.0.5",
    ready=False,
    not_ready_reasons=("envoy: CrashLoopBackOff",),
    unready_containers=("envoy",),
)
SUBSET = ChainTarget("backend", "v2", "aks", filter='Service.Meta.version == "v2"', passing=0)
HEAVY = Measurement("timeout_connect", sent=40, failed=5, resent=20)
NO_REPLY = {"ended": "timeout", "status": 0, "head": "", "took_s": 3.0}
UNCONFIGURED = {"configured": False, "clusters": {}, "counters": {}, "state": "INITIALIZING"}
NO_ENDPOINT = EnvoyCluster(FAR)
ON_POD = EnvoyCluster("local_app", (("10.42.0.5", 8080, ""),))
APP = {"cluster.local_app.upstream_cx_total": 1, "cluster.local_app.upstream_cx_connect_fail": 1}
