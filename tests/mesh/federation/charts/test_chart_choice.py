"""Test that one function chooses the chart, and that other code doesn't ask which chart it has."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

import meshkit
from fakes.federation import described
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.light_chart import LIGHT
from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL

SOURCE = Path(meshkit.__file__).parent
KINDS = {"LIGHT_CHART", "OFFICIAL_CHART", "light", "hashicorp"}
IMPLEMENTATIONS = ("meshkit.mesh.federation.charts.light", "meshkit.mesh.federation.charts.official")

EXCEPTIONS = {
    "base/model/federation.py": "defines the property with which get_chart chooses",
    "mesh/federation/mesh_yaml/mesh_file.py": "validates the user's choice of a chart",
    "mesh/federation/mesh_yaml/mesh_template.py": "shows the default version as an example",
    "mesh/federation/state_files.py": "reads a stored choice",
    "mesh/federation/desired/settings_merge.py": "merges the user's version and values before a chart is chosen",
    "mesh/federation/removal/teardown.py": "looks for any Consul, which may be from the other chart",
    "api/adoption.py": "adopts only the official chart",
    "mesh/federation/desired/default_settings.py": "chooses the default chart, unless pods need the official one",
}
"""The files outside ``federation/charts`` that may name a chart, and why."""


def is_kind(node: ast.AST) -> bool:
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Constant(value=str(name)):
            return name in KINDS
    return False


def is_question(node: ast.AST) -> bool:
    """Return whether code reads ``official``, compares with a kind of chart, or imports an implementation."""
    match node:
        case ast.Attribute(attr="official") | ast.keyword(arg="official") | ast.arg(arg="official"):
            return True
        case ast.Compare() | ast.MatchValue():
            return any(map(is_kind, ast.walk(node)))
        case ast.ImportFrom(module=str(module)):
            return any(f"{module}.{alias.name}".startswith(IMPLEMENTATIONS) for alias in node.names)
        case ast.Import():
            return any(alias.name.startswith(IMPLEMENTATIONS) for alias in node.names)
    return False


def find_asking_files() -> Iterator[str]:
    for file in SOURCE.rglob("*.py"):
        text = file.read_text(encoding="utf-8")
        is_candidate = any(word in text for word in ("official", *KINDS))
        if is_candidate and any(map(is_question, ast.walk(ast.parse(text)))):
            yield file.relative_to(SOURCE).as_posix()


@pytest.mark.parametrize(("kind", "expected"), [("hashicorp", OFFICIAL), ("light", LIGHT), ("", LIGHT)])
def test_get_chart_follows_federation(kind, expected):
    assert get_chart(replace(described(), chart=kind)) is expected


def test_only_charts_and_exceptions_ask_for_chart():
    assert {name for name in find_asking_files() if not name.startswith("mesh/federation/charts/")} == set(EXCEPTIONS)


@pytest.mark.parametrize(
    "code",
    [
        "context.federation.official",
        "create(official=True)",
        "federation.chart == OFFICIAL_CHART",
        "federation.chart in ('', 'light')",
        "from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL",
        "from meshkit.mesh.federation.charts import light_chart",
    ],
)
def test_question_is_recognized(code):
    assert any(map(is_question, ast.walk(ast.parse(code))))
