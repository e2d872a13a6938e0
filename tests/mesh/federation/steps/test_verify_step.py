"""Test the step that sends requests between all datacenters."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from fakes.workloads import Rollout
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.federation_state import FederationState
from meshkit.base.model.problems import Problem
from meshkit.mesh.checks import link_checks
from meshkit.mesh.federation import mesh_request, temporary_intentions
from meshkit.mesh.federation.steps import verify_step

KIND = "service-intentions"
AKS, EKS = "mesh-probe-aks", "mesh-probe-eks"


def read_entries(mesh: FakeFederation) -> dict[str, list[tuple[str, str]]]:
    """Return the sources and actions of all intentions in the primary, by destination."""
    found = mesh.context().consul("aks").config_entries(KIND)
    return {e["Name"]: [(s["Name"], s.get("Action", "permissions")) for s in e["Sources"]] for e in found}


def write_entry(mesh: FakeFederation, destination: str, *sources: dict[str, Any]) -> None:
    """Write an intention as a user."""
    mesh.context().consul("aks").write_config_entry({"Kind": KIND, "Name": destination, "Sources": list(sources)})


DENY_ALL = {"*": [("*", "deny")]}


def test_act_removes_temporary_intentions(mesh: FakeFederation) -> None:
    verify_step.act(mesh.context())
    assert read_entries(mesh) == DENY_ALL


def test_plan_always_includes_requests(mesh: FakeFederation) -> None:
    (change,) = verify_step.plan(mesh.context())
    assert change.action == "verify"
    assert change.what == "requests between all datacenters, with and without an intention that allows them"


def set_uptime(cluster: FakeCluster, uptime_s: float) -> None:
    """Set how long the cluster's Consul server has been running."""
    state = {"running": {"startedAt": (cluster.time - timedelta(seconds=uptime_s)).isoformat()}}
    changes = {"containerStatuses": [{"name": "consul", "ready": True, "state": state}]}
    cluster.rollouts["StatefulSet", "consul", "consul-server"] = Rollout(changes=changes)


@pytest.fixture
def outdated(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> FakeFederation:
    """Return a federation in which aks has a new server, and never accepts the address of the server in eks."""

    def detect(state: FederationState) -> list[Problem]:
        return [Problem(f"aks has the old address of {each.name}", "aks") for each in state.datacenters[1].servers]

    monkeypatch.setattr(link_checks, "SERVER_ADDRESSES", replace(link_checks.SERVER_ADDRESSES, detect=detect))
    set_uptime(mesh.clusters["aks"], 0)
    return mesh


@pytest.mark.parametrize(
    ("uptime_s", "skew_s", "timeout_s", "expected_s"),
    [
        pytest.param(0, 0, 600, 180, id="new server"),
        pytest.param(100, 0, 600, 80, id="recent server"),
        pytest.param(3600, 0, 600, 0, id="old server"),
        pytest.param(100, 0, 60, 30, id="short timeout"),
        pytest.param(100, -50, 600, 80, id="cluster's clock is behind"),
        pytest.param(-3600, 0, 600, 180, id="node's clock is ahead"),
    ],
)
def test_outdated_address_delays_requests_only_after_start_of_server(
    outdated: FakeFederation, uptime_s: float, skew_s: float, timeout_s: float, expected_s: float
) -> None:
    """Serf may never accept the new address of a server that was replaced quickly, but requests don't use it."""
    outdated.clusters["eks"].skew_s = skew_s
    set_uptime(outdated.clusters["eks"], uptime_s)
    begin = outdated.clock.monotonic()

    verify_step.act(outdated.context(timeout_s=timeout_s))

    assert outdated.clock.monotonic() - begin == pytest.approx(expected_s, abs=10)
    assert read_entries(outdated) == DENY_ALL


def test_failing_request_is_an_error(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
    with pytest.raises(
        DeadlineError, match=r"^eks to aks: timed out after 60 s: request still fails although an intention allows it$"
    ) as raised:
        verify_step.act(mesh.context())
    assert raised.value.hint == "find the cause: meshkit check --deep"
    assert read_entries(mesh) == DENY_ALL


@pytest.mark.parametrize(
    "body",
    [
        pytest.param("", id="an empty body"),
        pytest.param("<html>welcome</html>", id="a web page"),
        pytest.param('{"service": "mesh-probe-eks"}', id="response of the source's probe"),
        pytest.param("[]", id="JSON list"),
    ],
)
def test_only_response_of_target_probe_counts(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, body: str) -> None:
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (200, body))
    with pytest.raises(DeadlineError, match="eks to aks"):
        verify_step.act(mesh.context())


def test_request_that_passes_without_intention_is_an_error(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mesh.clusters["aks"], "answer", lambda *_: (200, f'{{"service": "{EKS}"}}'))
    with pytest.raises(DeadlineError, match=r"aks to eks: .* request still succeeds although no intention allows it"):
        verify_step.act(mesh.context())


def test_failed_health_check_is_in_error(mesh: FakeFederation) -> None:
    mesh.wan.cut("aks", "eks")
    with pytest.raises(DeadlineError, match=r"^mesh: timed out after 60 s: check .* does not pass yet: ") as raised:
        verify_step.act(mesh.context())
    assert raised.value.hint == "run all health checks: meshkit check"
    assert read_entries(mesh) == DENY_ALL


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("place", [1, 2, 3, 4])
def test_next_run_removes_intentions_of_interrupted_run(mesh: FakeFederation, moment: Any, place: int) -> None:
    with pytest.raises(Killed):
        verify_step.act(mesh.context(killer=Killer(place, moment)))
    verify_step.act(mesh.context())
    assert read_entries(mesh) == DENY_ALL


def test_interrupted_run_leaves_intentions(mesh: FakeFederation) -> None:
    # A run that is killed can't delete its temporary intentions.
    with pytest.raises(Killed):
        verify_step.act(mesh.context(killer=Killer(2, "after")))
    assert {AKS, EKS} <= read_entries(mesh).keys()


@pytest.mark.parametrize(
    ("destination", "source"),
    [
        pytest.param(EKS, {"Name": AKS, "Action": "allow", "Description": "ours"}, id="an exact allow"),
        pytest.param(EKS, {"Name": AKS, "Action": "deny"}, id="an exact deny"),
        pytest.param(EKS, {"Name": "*", "Action": "allow"}, id="an allow for every source"),
        pytest.param("*", {"Name": AKS, "Action": "allow"}, id="an allow to every destination"),
    ],
)
def test_intention_of_user_is_expected_and_kept(mesh: FakeFederation, destination: str, source: dict[str, Any]) -> None:
    others = [{"Name": "*", "Action": "deny"}] if destination == "*" else []
    write_entry(mesh, destination, source, *others)
    before = mesh.context().consul("aks").config_entries(KIND)
    verify_step.act(mesh.context())
    assert mesh.context().consul("aks").config_entries(KIND)[0]["Sources"] == before[0]["Sources"]
    assert read_entries(mesh)[destination][0] == (source["Name"], source["Action"])
    notes = [event for event in mesh.events if isinstance(event, Note)]
    assert notes == [Note("a user-defined intention applies; checking that requests match it", "aks to eks")]


def test_allowed_request_of_user_must_pass(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    write_entry(mesh, EKS, {"Name": AKS, "Action": "allow"})
    monkeypatch.setattr(mesh.clusters["aks"], "answer", lambda *_: (503, ""))
    with pytest.raises(DeadlineError, match=r"aks to eks: .* request still fails although an intention allows it"):
        verify_step.act(mesh.context())
    assert read_entries(mesh)[EKS] == [(AKS, "allow")]


def test_intention_with_permissions_is_kept(mesh: FakeFederation) -> None:
    permissions = [{"Action": "allow", "HTTP": {"PathPrefix": "/health"}}]
    write_entry(mesh, EKS, {"Name": AKS, "Permissions": permissions})
    verify_step.act(mesh.context())
    (found,) = [e for e in mesh.context().consul("aks").config_entries(KIND) if e["Name"] == EKS]
    assert found["Sources"][0]["Permissions"] == permissions


def test_intentions_of_other_services_are_not_written(mesh: FakeFederation) -> None:
    write_entry(mesh, "api", {"Name": "web", "Action": "allow"})
    (before,) = [e for e in mesh.context().consul("aks").config_entries(KIND) if e["Name"] == "api"]
    verify_step.act(mesh.context())
    (after,) = [e for e in mesh.context().consul("aks").config_entries(KIND) if e["Name"] == "api"]
    assert after == before


def test_failed_write_removes_earlier_intentions(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = FakeConsul.write_config_entry

    def fails_for_aks(self: FakeConsul, entry: dict[str, Any], **options: Any) -> bool:
        if entry["Name"] == AKS:
            raise MeshkitError("consul: no", scope="aks")
        return plain(self, entry, **options)

    monkeypatch.setattr(FakeConsul, "write_config_entry", fails_for_aks)
    with pytest.raises(MeshkitError, match="aks: consul: no"):
        verify_step.act(mesh.context())
    assert read_entries(mesh) == DENY_ALL


def test_intentions_of_concurrent_run_are_kept(mesh: FakeFederation) -> None:
    context = mesh.context()
    (pair, _) = context.federation.pairs
    with temporary_intentions.allow_temporarily(
        context, [pair], temporary_intentions.create_run_owner(context, float("inf"))
    ):
        verify_step.act(mesh.context())
        assert read_entries(mesh) == DENY_ALL | {EKS: [(AKS, "allow")]}
    assert read_entries(mesh) == DENY_ALL
    (note,) = [event for event in mesh.events if isinstance(event, Note)]
    assert (note.scope, note.text) == (
        "aks to eks",
        "another run currently allows these requests; not checking that they fail without an intention",
    )


def test_probe_run_that_starts_during_the_requests_causes_no_error(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    context = mesh.context()
    (pair, _) = context.federation.pairs
    owner = temporary_intentions.create_run_owner(context, float("inf"))
    find_difference = mesh_request.find_difference

    def start_probe_run(sender: Any, current: Any, *, passes: bool) -> str:
        if current == pair and not passes:
            temporary_intentions.allow(context, [pair], owner)
        return find_difference(sender, current, passes=passes)

    monkeypatch.setattr(mesh_request, "find_difference", start_probe_run)

    verify_step.act(mesh.context())

    assert read_entries(mesh) == DENY_ALL | {EKS: [(AKS, "allow")]}
    assert [event.scope for event in mesh.events if isinstance(event, Note)] == ["aks to eks"]
