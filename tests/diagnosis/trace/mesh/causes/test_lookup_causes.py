"""Test traces to services with failover."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.failover import AKS, EKS, WITHOUT_NUMBERS, answered_by
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence


def find(evidence: Evidence) -> dict[str, Finding]:
    """Return the findings about failover."""
    diagnosis = diagnose(evidence)
    found = (diagnosis.cause, *diagnosis.other_findings)
    return {finding.code: finding for finding in found if finding and finding.code.startswith("failover")}


def test_first_target_answers() -> None:
    assert diagnose(answered_by(0)).verdict == "healthy"
    assert find(answered_by(0)) == {}


@pytest.mark.parametrize(
    ("reason", "why"),
    [
        ("failed_outlier_check", "connections to aks failed"),
        ("pending_dynamic_removal", "Envoy reports for aks: pending_dynamic_removal"),
        ("", "aks did not respond"),
    ],
)
def test_second_target_answers(reason: str, why: str) -> None:
    found = find(answered_by(1, reason=reason))
    assert found["failover_active"].text == f"requests for aks/backend go to eks/backend, because {why}"


@pytest.mark.parametrize(("place", "reason"), [(0, ""), (1, "failed_outlier_check")])
def test_targets_without_numbers_give_same_diagnosis(place, reason):
    numbered = answered_by(place, reason=reason)
    named = answered_by(place, reason=reason, names=WITHOUT_NUMBERS)

    assert find(named) == find(numbered)
    assert [hop.verdict for hop in diagnose(named).hops] == [hop.verdict for hop in diagnose(numbered).hops]


def test_hops_to_the_first_target_are_not_reached() -> None:
    verdicts = [hop.verdict for hop in diagnose(answered_by(1)).hops]
    assert verdicts == ["degraded", "passes", *["not reached"] * 5]


def test_first_target_without_instances_is_the_reason() -> None:
    found = find(answered_by(1, replace(AKS, passing=0), EKS))
    assert found["failover_active"].text.endswith("because aks has no healthy instance")


def test_failover_target_without_instances_is_a_warning() -> None:
    found = find(answered_by(0, AKS, replace(EKS, datacenter="gke", passing=0)))
    assert found["failover_target_missing"].text == "the failover target gke/backend has no healthy instance"


def test_intentions_of_other_service_are_checked() -> None:
    denied = replace(EKS, allowed=False)
    found = find(answered_by(0, AKS, replace(denied, service="spare")))
    assert found["failover_denied"].fix == "allow the requests: meshkit allow frontend spare"
    assert find(answered_by(0, AKS, denied)) == {}


def test_failover_is_the_only_finding_if_the_destination_is_gone() -> None:
    seen = answered_by(1, replace(AKS, passing=0), EKS, reason="failed_outlier_check")
    assert seen.destination.consul
    empty = replace(seen.destination.consul, instances=(), sidecars=())
    found = diagnose(replace(seen, destination=replace(seen.destination, consul=empty)))

    assert found.cause
    assert found.cause.code == "failover_active"
    assert not {"no_endpoint", "endpoint_ejected"} & {each.code for each in found.other_findings}
    assert found.hops[-1].detail == "a failover target received the request"
