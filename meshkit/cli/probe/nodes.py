"""Run the probe commands with ``--by``, and print their report."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from meshkit.cli import console, exit_codes
from meshkit.cli.any_clusters import AnyClusters
from meshkit.cli.probe.probe_options import AgentOptions, Form, ReportOptions

if TYPE_CHECKING:
    from meshkit.api.node_probes import NodeRun
    from meshkit.probes.nodes.node_report import NodeReport

By = Annotated[
    Literal["node", "zone"] | None,
    typer.Option(
        "--by",
        metavar="UNIT",
        help="Unit of the results of probes from every node: node or zone (default: one pod probes for its cluster).",
    ),
]


def probe(run: NodeRun, clusters: AnyClusters, agents: AgentOptions) -> NodeReport:
    """Probe from the nodes of a federation or of plain clusters."""
    from meshkit.api import node_probes

    choice = clusters.find_plain(run.clusters)
    if not choice:
        agents.require_defaults()
    with agents.attend() as caller:
        if choice:
            return node_probes.probe_plain(caller, choice, run, agents.settings)
        return node_probes.probe_mesh(caller, clusters.choice, run)


def show(outcome: NodeReport, report: ReportOptions, *, details: bool = False) -> None:
    """Print or write the report. Exit with code 1 after failures, and with code 3 if results are missing."""
    from meshkit.cli.probe import probe_output
    from meshkit.report.probes import node_formats

    probe_output.write(_render(outcome, report.output, details=details), report.file)
    if report.output != "table" or report.file is not None:
        for line in node_formats.list_remarks(outcome):
            if line.startswith(("✘", "?")):
                console.say(line)
    exit_codes.exit_unless_healthy(
        has_failed=outcome.has_failures, is_unreachable=bool(outcome.missing), is_incomplete=not outcome.is_complete
    )


def _render(outcome: NodeReport, form: Form, *, details: bool) -> str:
    from meshkit.report.html.node_page import as_html
    from meshkit.report.probes import node_formats

    if form == "json":
        return json.dumps(node_formats.as_json(outcome), indent=2, ensure_ascii=False)
    if form == "table":
        return node_formats.as_text(outcome, details=details)
    return {"junit": node_formats.as_junit, "csv": node_formats.as_csv, "html": as_html}[form](outcome)
