"""Test the mesh.yaml that ``meshkit init`` prints."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from typer.testing import CliRunner

from fakes.federation import described
from meshkit.base.errors import UsageError
from meshkit.cli.init import app
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments, load
from meshkit.mesh.federation.mesh_yaml.mesh_template import dump, template

CLUSTERS = ["aks", "prod=arn:aws:eks:eu-west-1:1234:cluster/prod"]
CONTEXTS = st.text(min_size=1, max_size=30).filter(lambda t: t.isprintable() and t.strip() and "=" not in t)


def test_template_matches_golden_file(golden: Callable[[str, str], None]) -> None:
    golden("mesh.yaml", template(CLUSTERS))


@given(contexts=st.lists(CONTEXTS, min_size=2, max_size=4, unique=True))
def test_template_loads_for_any_context(tmp_path: Path, contexts: list[str]) -> None:
    # Context names may be YAML syntax, such as on, 1e3 and null.
    clusters = [f"dc{place}={context}" for place, context in enumerate(contexts)]
    path = tmp_path / "mesh.yaml"
    path.write_text(template(clusters), encoding="utf-8")
    assert load(path) == from_arguments(clusters)


def test_commented_example_is_valid(tmp_path: Path) -> None:
    commented = template(CLUSTERS)
    head, tail = commented.split("    # servers: 3\n")
    lines = [line.replace("# ", "", 1) for line in tail.splitlines() if not line.endswith(".")]
    path = tmp_path / "mesh.yaml"
    path.write_text(head + "    servers: 3\n" + "\n".join(lines) + "\n")
    last = load(path).datacenters[-1]
    assert last.gateway_address == "mesh.example.com"
    assert (last.servers, last.values) == (3, {"server": {"storage": "20Gi"}})
    assert last.probe == {"monitoring": {"prometheusRule": {"enabled": True}}}


def test_invalid_arguments_are_rejected() -> None:
    with pytest.raises(UsageError, match="at least two clusters"):
        template(["aks"])


def test_init_prints_only_template() -> None:
    result = CliRunner().invoke(app, CLUSTERS)
    assert (result.exit_code, result.stdout, result.stderr) == (0, template(CLUSTERS), "")


def test_dump_loads_as_the_same_federation(tmp_path: Path) -> None:
    first, second = described(
        gateways=2,
        gateway_source_ranges=("203.0.113.0/24",),
        gateway_annotations={"example.com/team": "mesh"},
        values={"server": {"storage": "20Gi", "list": [1, {"a": None}]}},
    ).datacenters
    second = replace(second, context="prod/eks", namespace="mesh", gateway_address="192.0.2.7")
    federation = replace(described(), datacenters=(first, second), image_registry="registry.example.com")
    path = tmp_path / "mesh.yaml"
    path.write_text(dump(federation))
    assert load(path) == federation
