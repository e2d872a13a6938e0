"""Test ``meshkit trace`` and ``meshkit check --deep``."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from fakes import evidence as seen
from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.cli import completion
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.mesh.collect import sidecar_tracer
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence

Meshkit = Callable[..., Any]
ENDS = ("eks/frontend", "aks/backend")
DENY = {"rule": Rule("deny", "frontend", "backend")}


@pytest.fixture
def mesh(world: FakeFederation) -> FakeFederation:
    """Return a healthy federation."""
    saved_federations.federate(world)
    return world


@pytest.fixture
def evidence(monkeypatch: pytest.MonkeyPatch, mesh: FakeFederation) -> list[Evidence]:
    """Return a list with the evidence that every trace gets."""
    del mesh
    held = [seen.healthy()]
    monkeypatch.setattr(sidecar_tracer.Trace, "__call__", lambda _: held[0])
    return held


def test_trace_of_healthy_path(meshkit: Meshkit, evidence: list[Evidence]) -> None:
    assert evidence
    result = meshkit("trace", *ENDS)

    assert result.code == 0, result.err
    assert result.out.splitlines()[0] == "eks/frontend to aks/backend"
    assert "healthy" in result.out


@pytest.mark.parametrize("form", ["table", "json", "html"])
def test_trace_of_broken_path_exits_with_1(meshkit: Meshkit, evidence: list[Evidence], form: str) -> None:
    evidence[0] = seen.closed(seen.with_views(evidence[0], DENY, DENY))
    result = meshkit("trace", *ENDS, "--output", form)

    assert result.code == 1
    assert "intention_deny" in result.out
    if form == "json":
        assert json.loads(result.out)["first_broken"] == "destination sidecar"


def test_trace_with_warning_exits_with_0(meshkit: Meshkit, evidence: list[Evidence]) -> None:
    evidence[0] = seen.with_source(evidence[0], gateway_desired=2)
    result = meshkit("trace", *ENDS)

    assert result.code == 0
    assert "gateway_degraded" in result.out


def test_trace_with_unknown_cause_exits_with_1(meshkit: Meshkit, evidence: list[Evidence]) -> None:
    evidence[0] = replace(seen.closed(evidence[0]))
    result = meshkit("trace", *ENDS)

    assert result.code == 1
    assert "no request succeeded" in result.out


def test_trace_finds_unregistered_source(meshkit: Meshkit, mesh: FakeFederation) -> None:
    for cluster in mesh.clusters.values():
        cluster.agents.answers = lambda: iter([])
    result = meshkit("trace", *ENDS, "--output", "json")

    assert result.code == 1, result.err
    assert json.loads(result.out)["cause"]["code"] == "source_not_registered"
    assert json.loads(result.out)["cause"]["fix"]


def test_explain_needs_no_federation(meshkit: Meshkit) -> None:
    result = meshkit("explain", "intention_deny")

    assert result.code == 0
    assert result.out.startswith("intention_deny: an intention denies connections")
    assert meshkit("explain", "gateway_not_ready").out.startswith("gateway_not_ready: ")


@pytest.mark.parametrize(
    ("code", "hint"), [("intention_denied", "use intention_deny"), ("x", "list all codes: meshkit explain")]
)
def test_explain_rejects_unknown_code(meshkit: Meshkit, code: str, hint: str) -> None:
    result = meshkit("explain", code)

    assert result.code == 2
    assert f"unknown code {code}" in result.err
    assert hint in result.err


@pytest.mark.parametrize(
    ("arguments", "words", "hint"),
    [
        ((*ENDS, "--path", "healthz"), "invalid URL path 'healthz'", "/healthz"),
        ((*ENDS, "--path", "/a\r\nX: y"), "invalid URL path", "/healthz"),
        ((*ENDS, "--path", "/a b"), "invalid URL path", "/healthz"),
        (("frontend", "aks/backend"), "invalid service 'frontend'", "meshkit trace eks/frontend"),
        (("gcp/frontend", "aks/backend"), "no datacenter gcp", "aks, eks"),
    ],
)
@pytest.mark.usefixtures("mesh")
def test_trace_rejects_invalid_arguments(meshkit: Meshkit, arguments: tuple[str, ...], words: str, hint: str) -> None:
    result = meshkit("trace", *arguments)

    assert result.code == 2
    assert words in result.err
    assert hint in result.err


@pytest.mark.usefixtures("mesh")
def test_completion() -> None:
    assert completion.parties("e") == ["eks/"]
    assert completion.parties("eks/m") == ["eks/mesh-probe-eks"]
    assert completion.parties("gcp/") == []
    assert completion.codes("intention_d") == ["intention_deny", "intention_deny_wildcard"]


@pytest.mark.parametrize("form", ["table", "json"])
def test_deep_check_exits_with_1_if_a_path_is_broken(meshkit: Meshkit, mesh: FakeFederation, form: str) -> None:
    for cluster in mesh.clusters.values():
        cluster.agents.answers = lambda: iter([])
    result = meshkit("check", "--deep", "--output", form)

    assert result.code == 1, result.err
    if form == "json":
        found = json.loads(result.out)
        assert found["healthy"] is False
        assert found["issues"][0]["severity"] == "error"
        assert all(issue["fix"] for issue in found["issues"])
    else:
        assert result.out.startswith("✘")
        assert "2 paths traced" in result.out


@pytest.mark.parametrize("ends", [("frontend", "aks/backend"), ("eks/frontend", "aks/../backend")])
def test_trace_validates_services_before_reading_clusters(meshkit: Meshkit, ends: tuple[str, str]) -> None:
    result = meshkit("trace", *ends)

    assert result.code == 2
    assert "expected DATACENTER/SERVICE" in result.err
