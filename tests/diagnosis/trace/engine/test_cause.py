"""Test the definitions and explanations of causes."""

from __future__ import annotations

import importlib
import pkgutil
import re
from typing import Any

import pytest

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import FAMILIES, Cause, Causes, render_page
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.exposed.exposed_findings import EXPOSED_PATH
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES


@pytest.mark.parametrize("cause", MESH_CAUSES, ids=lambda cause: cause.code)
def test_page_contains_all_texts_of_cause(cause: Cause[Evidence]) -> None:
    page = render_page(cause)

    assert page.startswith(f"{cause.code}: {cause.fact}")
    for text in (cause.symptom, cause.evidence, cause.hop):
        assert text in page
    assert not re.search(r"\{[a-z_]+\}", page)


def test_causes_keep_their_order_and_may_name_another_hop() -> None:
    causes = Causes[str]("network")

    @causes.add("slow", "fact", symptom="symptom", evidence="evidence", fix="fix", severity="warning")
    def detect_slow(evidence: str) -> Problems:
        yield Problem(evidence)

    @causes.add("down", "fact", hop="service", symptom="symptom", evidence="evidence", fix="fix")
    def detect_down(evidence: str) -> Problems:
        yield Problem(evidence)

    assert causes == [
        Cause("slow", "network", "fact", "symptom", "evidence", "fix", detect_slow, "warning"),
        Cause("down", "service", "fact", "symptom", "evidence", "fix", detect_down, "error"),
    ]


@pytest.mark.parametrize(
    ("tracer", "listed"), [("mesh", MESH_CAUSES), ("exposed", EXPOSED_PATH.causes), ("plain", PLAIN_CAUSES)]
)
def test_tracer_lists_each_defined_cause_once(tracer: str, listed: tuple[Cause[Any], ...]) -> None:
    package = importlib.import_module(f"meshkit.diagnosis.trace.{tracer}.causes")
    names = [module.name for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}.")]
    values = [value for name in names for value in vars(importlib.import_module(name)).values()]
    defined = [cause.code for value in values if isinstance(value, Causes) for cause in value]

    assert sorted(defined) == sorted(cause.code for cause in listed)


def test_families_join_existing_codes_of_several_paths():
    paths = [{cause.code for cause in causes} for causes in (MESH_CAUSES, EXPOSURE_CAUSES, PLAIN_CAUSES)]
    members = [code for codes in FAMILIES.values() for code in codes]

    assert len(members) == len(set(members))
    assert set(members) <= set().union(*paths)
    assert [name for name, codes in FAMILIES.items() if any(path.issuperset(codes) for path in paths)] == []
