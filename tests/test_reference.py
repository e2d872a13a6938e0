"""Test that generated parts of the documentation match the code.

``MESHKIT_UPDATE_GOLDEN=1`` updates these parts. A part is between the comments ``<!-- generated: NAME -->`` and ``<!--
end -->``, and NAME is a key of GENERATORS.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Container, Iterator, Mapping
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest
import typer
from pydantic.fields import FieldInfo
from typer.testing import CliRunner

import meshkit
from compatibility.python_methods import METHODS, WITHOUT_METHOD
from fakes import evidence
from meshkit.base.config import units
from meshkit.base.config.schema_base import SchemaModel
from meshkit.base.errors import PAGES as ERRORS
from meshkit.cli.app import app
from meshkit.diagnosis.health.health_evaluator import CHECKS
from meshkit.diagnosis.trace.common.consul_catalog import Rule
from meshkit.diagnosis.trace.engine.cause import FAMILIES, PAGE_NAMES, Cause, fill_placeholders
from meshkit.diagnosis.trace.engine.hops import DESCRIPTIONS, PLAIN_HOPS
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.consul.capabilities import CAPABILITIES
from meshkit.mesh.federation.charts.official import chart_versions
from meshkit.mesh.federation.mesh_yaml import mesh_schema
from meshkit.mesh.federation.mesh_yaml.mesh_template import template
from meshkit.probes.specs import probe_schema
from meshkit.report.trace_output import as_text

ROOT = Path(__file__).parent.parent
UPDATE = "MESHKIT_UPDATE_GOLDEN"
PART = re.compile(r"(<!-- generated: ([\w-]+) -->\n)(.*?)(<!-- end -->)", re.DOTALL)
PAGES = [path for path in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")) if PART.search(path.read_text("utf-8"))]
MISSING = "(description missing)"
PIPE = r"\|"
COMMAND = re.compile(r"(?:(?<=: )|^)((?:kubectl|meshkit|helm) .*)$")


def _render_trace_example(_: str) -> str:
    rule = {"rule": Rule("deny", "frontend", "backend")}
    diagnosis = diagnose(evidence.closed(evidence.with_views(evidence.healthy(), rule, rule)))
    return f"```text\n{as_text(diagnosis).replace(' (0.0 s)', '')}\n```\n"


def _render_commands(_: str) -> str:
    return "".join(_render_command(typer.main.get_command(app), ()))


def _render_command(command: Any, path: tuple[str, ...]) -> Iterator[str]:
    """Yield the help of a command and its subcommands, as on a terminal with 80 columns."""
    shown = CliRunner().invoke(app, [*path, "--help"], prog_name="meshkit", env={"COLUMNS": "80", "NO_COLOR": "1"})
    assert shown.exit_code == 0, shown.output
    yield f"{'#' * min(len(path) + 2, 4)} {' '.join(('meshkit', *path))}\n\n```text\n{shown.output.strip()}\n```\n\n"
    if hasattr(command, "list_commands"):
        context = command.context_class(command)
        for name in command.list_commands(context):
            yield from _render_command(command.get_command(context, name), (*path, name))


def _render_methods(_: str) -> str:
    lines = ["| Command | Method | Without a federation | Returns |", "|---|---|---|---|"]
    for command, (method, *others) in METHODS.items():
        returned = attrgetter(method)(meshkit).__annotations__["return"]
        lines.append(f"| `{command}` | `{method}` | {', '.join(f'`{name}`' for name in others)} | `{returned}` |")
    without = ", ".join(f"`{command}`" for command in WITHOUT_METHOD)
    return "\n".join([*lines, "", f"These commands have no method: {without}.", ""])


def _render_causes(_: str) -> str:
    parts = ["## Families\n\nA fault can have another code on each kind of path.\n\n| Fault | Codes |\n|---|---|\n"]
    for family, codes in FAMILIES.items():
        parts.append(f"| {_capitalize(family)} | {', '.join(f'[{code}](#{code})' for code in codes)} |\n")
    parts.append("\n")
    for hop, description in DESCRIPTIONS.items():
        parts += [f"## {_capitalize(hop)}\n\n{_capitalize(description)}.\n\n"]
        parts += [_render_cause(cause) for cause in MESH_CAUSES if cause.hop == hop]
    parts += ["## Exposed Services\n\nPaths through the proxies of `meshkit expose`.\n\n"]
    parts += map(_render_cause, EXPOSURE_CAUSES)
    for hop, description in PLAIN_HOPS.items():
        parts += [f"## Without a federation: {hop}\n\n{_capitalize(description)}.\n\n"]
        parts += [_render_cause(cause) for cause in PLAIN_CAUSES if cause.hop == hop]
    return "".join(parts)


def _render_cause(cause: Cause[Any]) -> str:
    return (
        f"### {cause.code}\n\n{_escape(_capitalize(cause.fact))}.\n\n"
        f"- **Severity:** {cause.severity}\n- **Symptom:** {_escape(cause.symptom)}\n"
        f"- **Evidence:** {_escape(cause.evidence)}\n- **Fix:** {_render_fix(cause.fix)}\n\n"
    )


def _render_fix(text: str) -> str:
    """Fill in the placeholders and format a command at the end as code."""
    return COMMAND.sub(r"`\1`", _escape(fill_placeholders(text, PAGE_NAMES)))


def _render_checks(_: str) -> str:
    lines = ["| Code | Healthy if | Fix |", "|---|---|---|"]
    lines += [f"| `{c.code}` | {_escape(c.fact)} | {_render_fix(c.fix).replace('|', PIPE)} |" for c in CHECKS]
    return "\n".join(lines) + "\n"


def _render_capabilities(_: str) -> str:
    lines = ["| Before | Consul lacks | Effect |", "|---|---|---|"]
    lines += [f"| {each.since} | {_capitalize(each.name)} | {each.without} |" for each in CAPABILITIES]
    return "\n".join(lines) + "\n"


def _render_consul_series(_: str) -> str:
    lines = ["| Consul | Newest patch | Support ends | Direct upgrade from | Envoy |", "|---|---|---|---|---|"]
    for name, series in versions.CONSUL.items():
        end = series.support_ends or "With the next series"
        start = "" if series.upgrades_from == name else f"{series.upgrades_from} or later"
        lines.append(f"| {name} | {series.latest} | {end} | {start} | {versions.ENVOY[series.envoy].latest} |")
    return "\n".join(lines) + "\n"


def _render_chart_series(_: str) -> str:
    lines = ["| Chart | Consul | Kubernetes |", "|---|---|---|"]
    for name, (oldest, newest) in versions.CHART_KUBERNETES.items():
        chart = [each for each in chart_versions.VERSIONS if each.startswith(f"{name}.")][-1]
        lines.append(f"| {chart} | {chart_versions.consul_version(chart)} | {oldest} to {newest} |")
    accepted = f"meshkit accepts the versions {chart_versions.format_versions()}, and later patch releases."
    return "\n".join([accepted, "", *lines]) + "\n"


def _render_vulnerabilities(_: str) -> str:
    lines = ["| Vulnerability | Effect | Fixed in | `status` |", "|---|---|---|---|"]
    for subject, known in (("Consul", versions.CONSUL_VULNERABILITIES), ("Chart", versions.CHART_VULNERABILITIES)):
        for each in known:
            severity = "**Error**" if each.leaks else "Warning"
            lines.append(f"| {each.id} | {_capitalize(each.effect)} | {subject} {each.fixed_in} | {severity} |")
    return "\n".join(lines) + "\n"


def _render_envoy_series(_: str) -> str:
    lines = ["| Envoy | Newest patch | Support ends |", "|---|---|---|"]
    lines += [f"| {name} | {series.latest} | {series.support_ends} |" for name, series in versions.ENVOY.items()]
    lines += ["", "| Vulnerability | Effect | Fixed in |", "|---|---|---|"]
    for each in versions.ENVOY_VULNERABILITIES:
        lines.append(f"| {each.id} | {_capitalize(each.effect)} | {', '.join(each.fixed_in)} |")
    return "\n".join([f"The proxies of exposures get `{mesh_images.PROXY_ENVOY}`.", "", *lines]) + "\n"


def _render_errors(_: str) -> str:
    lines = ["| Code | Meaning | Fix |", "|---|---|---|"]
    lines += [f"| `{code}` | {_capitalize(meaning)} | {_render_fix(fix)} |" for code, (meaning, fix) in ERRORS.items()]
    return "\n".join(lines) + "\n"


def _capitalize(text: str) -> str:
    return text[:1].upper() + text[1:]


def _escape(text: str) -> str:
    return text.replace("<", "&lt;").replace("*", r"\*")


def _render_keys(model: type[SchemaModel], old: str, *, without: Container[str] = ()) -> str:
    """Return a table of a schema's keys, with the descriptions of the old table."""
    descriptions = dict(re.findall(r"^\| `([^`]+)` \| (.*?) \|", old, re.MULTILINE))
    lines = ["| Key | Description | Value | Default |", "|---|---|---|---|"]
    for name, field in model.model_fields.items():
        key = field.alias or name
        if key in without:
            continue
        default = "required" if field.is_required() else _show_default(key, field)
        lines.append(f"| `{key}` | {descriptions.get(key, MISSING)} | {field.description} | {default} |")
    return "\n".join(lines) + "\n"


def _show_default(key: str, field: FieldInfo) -> str:
    value = field.get_default(call_default_factory=True)
    if key in {"every", "timeout", "resolve_after"}:
        value = units.format_duration(float(value))
    return f"`{str(value).lower() if isinstance(value, bool) else value}`" if value or value is False else ""


def _render_mechanisms(_: str) -> str:
    lines = ["| Probe | Fields |", "|---|---|"]
    for name in probe_schema.MECHANISMS:
        fields = probe_schema.create_schema(name).model_fields.items()
        lines.append(f"| `{name}` | {', '.join(f'`{key}`' + ' (required)' * f.is_required() for key, f in fields)} |")
    return "\n".join(lines) + "\n"


GENERATORS: Mapping[str, Callable[[str], str]] = {
    "trace-example": _render_trace_example,
    "commands": _render_commands,
    "python-methods": _render_methods,
    "checks": _render_checks,
    "causes": _render_causes,
    "errors": _render_errors,
    "consul-versions": _render_capabilities,
    "consul-series": _render_consul_series,
    "chart-series": _render_chart_series,
    "vulnerabilities": _render_vulnerabilities,
    "envoy-series": _render_envoy_series,
    "mesh-yaml-example": lambda _: f"```yaml\n{template(['aks', 'eks'])}```\n",
    "mesh-yaml": lambda old: _render_keys(mesh_schema.FederationSchema, old),
    "mesh-yaml-datacenter": lambda old: _render_keys(
        mesh_schema.DatacenterSchema, old, without=mesh_schema.FederationSchema.model_fields
    ),
    "probes-yaml": lambda old: _render_keys(probe_schema.ProbeSchema, old),
    "probes-yaml-outages": lambda old: _render_keys(probe_schema.ScheduleSchema, old),
    "probes-yaml-webhook": lambda old: _render_keys(probe_schema.WebhookSchema, old),
    "probes-yaml-mechanisms": _render_mechanisms,
}


@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.name)
def test_generated_parts_match_code(page: Path) -> None:
    text = page.read_text("utf-8")
    new = PART.sub(lambda part: f"{part[1]}{GENERATORS[part[2]](part[3])}{part[4]}", text)
    if os.environ.get(UPDATE) == "1":
        page.write_text(new, "utf-8")
        text = new
    assert text == new, f"{UPDATE}=1 pytest tests/test_reference.py updates {page.name}"
    assert MISSING not in text, f"describe the new key in {page.name}"


def _find_names(folder: str, pattern: str) -> set[str]:
    return {name for path in (ROOT / folder).rglob("*.py") for name in re.findall(pattern, path.read_text("utf-8"))}


@pytest.mark.parametrize(
    ("page", "folder", "pattern"),
    [
        (
            "metrics",
            "meshkit/probes/pod",
            (
                r"meshkit_(?!controller_|keeper_|gateway_|traffic_|proxy_|expo(?!sure_e))[a-z_]+"
                r"|probe_success|probe_duration_seconds"
            ),
        ),
        ("metrics", "meshkit/services/expose/pod", r"meshkit_(?:proxy_|export_|exposure_[^e]|traffic_state)[a-z_]*"),
        ("metrics", "meshkit/mesh/keeper/pod", r"meshkit_(?:keeper|gateway)_[a-z_]+"),
        ("metrics", "meshkit/services/exports/pod", r"meshkit_controller_[a-z_]+"),
        ("environment", "meshkit", r"MESHKIT_(?!LAB_CLUSTER)[A-Z_]+"),
    ],
)
def test_reference_lists_all_names(page: str, folder: str, pattern: str) -> None:
    text = (ROOT / f"docs/reference/{page}.md").read_text("utf-8")
    assert set(re.findall(rf"^\| `({pattern})` \|", text, re.MULTILINE)) == _find_names(folder, f'"({pattern})"')


def test_every_error_code_has_page() -> None:
    other_pages = {each.code for each in (*CHECKS, *MESH_CAUSES, *PLAIN_CAUSES)}
    assert _find_names("meshkit", r'\b(?:code|CODE|\w+_ERROR_CODE) ?= ?"(\w+)"') - other_pages == set(ERRORS)


def test_codes_are_unique() -> None:
    codes = [*ERRORS, *(check.code for check in CHECKS), *(cause.code for cause in MESH_CAUSES)]
    codes += [cause.code for cause in (*EXPOSURE_CAUSES, *PLAIN_CAUSES)]
    assert len(codes) == len(set(codes))
