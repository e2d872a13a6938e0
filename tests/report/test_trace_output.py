"""Test the output of diagnoses as text, JSON and HTML."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.evidence import CRITICAL, healthy
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.report import trace_output
from meshkit.report.html.trace_page import as_html
from report.html.structure import Structure

Golden = Callable[[str, str], None]
DENY = {"rule": Rule("deny", "frontend", "backend")}


def broken() -> Diagnosis:
    """Return the diagnosis of a denied request, with an unrelated gateway problem."""
    evidence = seen.closed(seen.with_views(healthy(), DENY, DENY))
    return diagnose(seen.with_source(evidence, gateway_desired=2))


def unknown() -> Diagnosis:
    """Return the diagnosis of a request that failed for an unknown reason."""
    return diagnose(replace(seen.closed(healthy()), unavailable=changes.no_answer("destination sidecar")))


DIAGNOSES = {"healthy": lambda: diagnose(healthy()), "broken": broken, "unknown": unknown}


@pytest.mark.parametrize("name", DIAGNOSES)
def test_as_text_matches_golden_file(golden: Golden, name: str) -> None:
    golden(f"trace-{name}.txt", trace_output.as_text(DIAGNOSES[name]()) + "\n")


def test_healthy_trace_shows_observations_only_with_verbose() -> None:
    diagnosis = diagnose(healthy())

    assert "observations" not in trace_output.as_text(diagnosis)
    assert all(line in trace_output.as_text(diagnosis, verbose=True) for line in diagnosis.observations)
    assert trace_output.as_json(diagnosis)["observations"] == list(diagnosis.observations) != []


def test_as_text_marks_broken_hop() -> None:
    lines = trace_output.as_text(broken()).splitlines()

    assert [line.strip()[0] for line in lines[1:8]] == ["✔"] * 5 + ["✘", "·"]


def test_as_json() -> None:
    found = json.loads(json.dumps(trace_output.as_json(broken())))

    assert (found["verdict"], found["first_broken"]) == ("broken", "destination sidecar")
    assert found["cause"]["code"] == "intention_deny"
    assert found["cause"]["fix"] == "allow the connection: meshkit allow frontend backend"
    assert [hop["verdict"] for hop in found["hops"]][-2:] == ["broken", "not reached"]
    assert [each["code"] for each in found["other_findings"]] == ["gateway_degraded"]
    assert trace_output.as_json(diagnose(healthy()))["cause"] is None


@pytest.mark.parametrize("name", DIAGNOSES)
def test_page_contains_diagnosis(name: str) -> None:
    diagnosis = DIAGNOSES[name]()
    text = " ".join(Structure(as_html(diagnosis)).text)

    assert all(hop.hop in text and hop.detail in text for hop in diagnosis.hops)
    assert all(line in text for line in diagnosis.observations)
    for finding in filter(None, (diagnosis.cause, *diagnosis.other_findings)):
        assert finding.fact in text
        assert finding.fix in text


def test_page_escapes_foreign_text() -> None:
    output = "<script>alert(1)</script>"
    view = healthy().destination.consul
    assert view
    assert view.instances
    entry = replace(view.instances[0], checks=(replace(CRITICAL[0], output=output),))
    page = as_html(diagnose(seen.closed(seen.with_views(healthy(), {}, {"instances": (entry,)}))))

    assert output not in page
    assert "&lt;script&gt;alert(1)" in page
