"""Describe what a trace between sidecars has left untested at a hop, so that the hop doesn't count as passed."""

from __future__ import annotations

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd


def describe_gap(evidence: Evidence, hop: Hop) -> str:
    """Return why a partial fault of a hop may be unnoticed, or an empty string."""
    if hop == "network":
        found = evidence.measurements.get(measurement_keys.FORWARD)
        return "" if found and not found.failed else "packet loss is not ruled out"
    side = evidence.source if hop in ("source sidecar", "source gateway") else evidence.destination
    replicas = 1 if hop == "lookup" else _count_instances(side)
    passed = 1  # the replica that got the request
    if hop in ("source gateway", "destination gateway"):
        prefix = measurement_keys.SOURCE_POD if hop == "source gateway" else measurement_keys.DESTINATION_POD
        replicas = sum(pod.ready for pod in side.gateway_pods)
        passed = max(passed, _count_passed(evidence, prefix))
    elif hop == "destination sidecar":
        passed += _count_passed(evidence, measurement_keys.OTHER_INSTANCE)
    return f"verified only {passed} of {replicas} replicas" if passed < replicas else ""


def _count_instances(side: PathEnd) -> int:
    sidecars = (side.consul.sidecars if side.consul else ()) or ()
    return len({(each.address, each.port) for each in sidecars if not each.critical})


def _count_passed(evidence: Evidence, prefix: str) -> int:
    return sum(found.ok for name, found in evidence.measurements.items() if name.startswith(prefix))
