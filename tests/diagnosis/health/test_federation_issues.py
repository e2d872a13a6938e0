"""Test finding the issues of a whole federation."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.shop import Shop
from meshkit.base.errors import ForbiddenError
from meshkit.diagnosis.health.federation_issues import examine
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.follow_ups.sidecar_follow_ups import STEPS
from meshkit.diagnosis.trace.issues import DoctorReport
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose


def examined(shop: Shop) -> DoctorReport:
    """Return the doctor's report."""
    return examine(shop.mesh.context())


def codes(found: DoctorReport, severity: str = "error") -> set[tuple[str, str]]:
    """Return the code and datacenter of each issue with this severity."""
    return {(issue.code, issue.datacenter) for issue in found.issues if issue.severity == severity}


def sidecar(shop: Shop, datacenter: str, service: str) -> dict[str, Any]:
    """Return a sidecar's catalog entry, which tests can change."""
    return shop.mesh.wan.store(datacenter).health[service, True][0]


def test_examine_traces_both_directions(shop: Shop) -> None:
    found = examined(shop)

    assert set(found.traced) == {
        "aks/mesh-probe-aks to eks/mesh-probe-eks",
        "eks/mesh-probe-eks to aks/mesh-probe-aks",
    }
    assert found.federation == "mesh"


def test_examine_finds_critical_service_without_a_request(shop: Shop) -> None:
    check = {"Name": "app answers", "Status": "critical", "Output": "refused"}
    shop.mesh.wan.store("aks").health["backend", False][0]["Checks"] = [check]

    assert ("health_critical", "aks") in codes(examined(shop))
    assert shop.cluster("aks").loopback.sent == []


def test_examine_finds_stale_sidecar(shop: Shop) -> None:
    sidecar(shop, "aks", "backend")["Service"]["Address"] = "10.25.0.99"

    assert ("sidecar_address_stale", "aks") in codes(examined(shop))


def test_examine_finds_upstream_without_service(shop: Shop) -> None:
    sidecar(shop, "eks", "frontend")["Service"]["Proxy"]["Upstreams"][0]["DestinationName"] = "gone"
    found = examined(shop)

    assert ("destination_not_registered", "eks") in codes(found)
    assert "eks/frontend-proxy to aks/gone" in {path for issue in found.issues for path in issue.paths}


def test_examine_finds_upstream_in_unknown_datacenter(shop: Shop) -> None:
    sidecar(shop, "eks", "frontend")["Service"]["Proxy"]["Upstreams"][0]["Datacenter"] = "akz"
    found = examined(shop)

    assert any("akz/backend of frontend-proxy names an unknown datacenter" in issue.text for issue in found.issues)


@pytest.mark.parametrize("kind", [{"DestinationPeer": "partner"}, {"DestinationType": "prepared_query"}])
def test_examine_ignores_cluster_peers_and_prepared_queries(shop: Shop, kind: dict[str, str]) -> None:
    upstreams = sidecar(shop, "eks", "frontend")["Service"]["Proxy"]["Upstreams"]
    upstreams.append({"DestinationName": "elsewhere", "LocalBindPort": 9001} | kind)

    assert [issue.text for issue in examined(shop).issues if "elsewhere" in issue.text] == []


def test_examine_reports_unreachable_cluster_once(shop: Shop) -> None:
    shop.cluster("aks").faults.unreachable = True
    found = examined(shop)

    assert ("cluster_unreachable", "aks") in codes(found, "note")
    assert "api_server_unreachable" not in {issue.code for issue in found.issues}
    assert any("API server" in why for _, why in found.unavailable)
    assert len(found.traced) == 2


@pytest.mark.parametrize("part", ["health_reader.read_and_test", "_trace", "registered_services.find_issues"])
def test_examine_is_incomplete_if_a_part_fails(shop: Shop, monkeypatch: pytest.MonkeyPatch, part: str) -> None:
    def refuse(*_: Any, **__: Any) -> None:
        raise ForbiddenError("permission denied")

    monkeypatch.setattr("meshkit.diagnosis.health.federation_issues._trace", lambda *_: (diagnose(shop.trace()), []))
    assert examined(shop).is_complete
    monkeypatch.setattr(f"meshkit.diagnosis.health.federation_issues.{part}", refuse)
    found = examined(shop)

    assert not found.is_complete
    assert not found.healthy


def test_examine_lists_skipped_checks(shop: Shop) -> None:
    shop.cluster("aks").faults.unreachable = True

    assert dict(examined(shop).unavailable)["wan_member_not_alive"] == "could not be checked in aks"


def test_examine_follows_up_issues_only_on_request(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    check = {"Name": "app answers", "Status": "critical", "Output": "refused"}
    shop.mesh.wan.store("aks").health["backend", False][0]["Checks"] = [check]
    monkeypatch.setitem(STEPS, "health_critical", [lambda subject: Conclusion("read", f"repair {subject.service}")])

    found = examine(shop.mesh.context(), follow_up=True)

    assert "repair backend" not in {each.fix for each in examined(shop).issues}
    assert [each.fix for each in found.issues if each.code == "health_critical"] == ["repair backend"]
