"""Print or write a probe report and set the exit code."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import typer

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.cli import console, exit_codes
from meshkit.cli.probe.probe_options import Form, ReportOptions
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.probe_report import ProbeReport
from meshkit.report import formatting


def check_file(file: Path | None) -> None:
    """Raise UsageError if the report's file can't be written. Don't create the file."""
    if file is None:
        return
    writable = os.access(file, os.W_OK) if file.exists() else os.access(file.parent, os.W_OK | os.X_OK)
    if file.is_dir() or not writable:
        raise UsageError(
            f"--write: can't write {file}", hint="choose a file in a directory that exists and is writable"
        )


def show(outcome: ProbeReport, form: Form, file: Path | None, *, matrix: bool = False, details: bool = True) -> None:
    """Print or write the report. Exit with code 3 if a datacenter is unreachable, and with code 1 if probes failed."""
    write(render(outcome, form, matrix=matrix, details=details), file)
    if form != "table" or file is not None:
        _print_problems(outcome)
    exit_codes.exit_unless_healthy(has_failed=not outcome.succeeded, is_unreachable=bool(outcome.missing))


def write(text: str, file: Path | None) -> None:
    """Write a report to a file (default: stdout)."""
    if file is None:
        console.print_text(text, newline=not text.endswith("\n"))
    else:
        try:
            file.write_text(text, encoding="utf-8", newline="")
        except OSError as error:
            raise MeshkitError(
                f"can't write {file}: {error.strerror}", hint="choose another file with --write"
            ) from error
        console.say(f"wrote {file}")


@contextmanager
def show_if_interrupted(form: Form, file: Path | None) -> Iterator[None]:
    """Print or write the results so far after Ctrl-C. The exit code remains that of an interrupted command."""
    from meshkit.probes.control.agent_runs import RunInterrupted

    try:
        yield
    except RunInterrupted as interrupt:
        if interrupt.report:
            with suppress(typer.Exit):
                show(interrupt.report, form, file)
        raise


def render(outcome: ProbeReport, form: Form, *, matrix: bool = False, details: bool = True) -> str:
    """Return the report in an output format. A table can begin with a matrix, and leave out the table of series."""
    from meshkit.report import probes as report
    from meshkit.report.html.probe_page import as_html
    from meshkit.report.probes import outage_formats, probe_text
    from meshkit.report.probes.probe_text import as_matrix

    if form == "json":
        return json.dumps(report.as_json(outcome), indent=2, ensure_ascii=False)
    if form == "junit":
        return report.as_junit(outcome)
    if form == "html":
        return as_html(outcome)
    if form == "csv":
        return report.as_csv(outcome)
    series, *links = report.as_tables(outcome, links=True)
    lines = list(
        as_matrix(outcome, shutil.get_terminal_size((120, 0)).columns) if matrix else outage_formats.list_lines(outcome)
    )
    tables = [probe_text.as_budget_table(outcome)] if outcome.budgets else []
    if details:
        tables += [series, *links]
    elif matrix and outcome.federation:
        tables += links
    return "\n".join([*lines, *(formatting.table(*table) for table in tables), *report.remarks(outcome)])


def _print_problems(outcome: ProbeReport) -> None:
    """Print the reasons for the exit code on stderr."""
    from meshkit.report import probes as report

    for line in report.remarks(outcome):
        if line.startswith("✘"):
            console.say(line)


def show_nodes(outcome: NodeReport, report: ReportOptions, *, details: bool = False) -> None:
    """Print or write a report on nodes. Exit with code 1 after failures, and with code 3 if results are missing."""
    from meshkit.report.probes import node_formats

    write(_render_nodes(outcome, report.output, details=details), report.file)
    if report.output != "table" or report.file is not None:
        for line in node_formats.list_remarks(outcome):
            if line.startswith(("✘", "?")):
                console.say(line)
    exit_codes.exit_unless_healthy(
        has_failed=outcome.has_failures, is_unreachable=bool(outcome.missing), is_incomplete=not outcome.is_complete
    )


def _render_nodes(outcome: NodeReport, form: Form, *, details: bool) -> str:
    from meshkit.report.html.node_page import as_html
    from meshkit.report.probes import node_formats

    if form == "json":
        return json.dumps(node_formats.as_json(outcome), indent=2, ensure_ascii=False)
    if form == "table":
        return node_formats.as_text(outcome, details=details)
    return {"junit": node_formats.as_junit, "csv": node_formats.as_csv, "html": as_html}[form](outcome)
