"""``meshkit check``: run health checks on the federation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal

import typer

from meshkit.base.compatibility.documents import add_old_fields
from meshkit.base.errors import UnreachableError, UsageError
from meshkit.cli import console
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.issues import DoctorReport

app = App()
UNREACHABLE = frozenset({"api_server_unreachable", "cluster_unreachable"})


@app.command()
def check(
    *,
    deep: Annotated[
        bool, typer.Option("--deep", help="Also trace all network paths and check every service (up to a minute).")
    ] = False,
    federation: ExistingFederation,
    output: Annotated[Literal["table", "json", "junit"], typer.Option("--output", "-o", help="Output format.")] = (
        "table"
    ),
) -> None:
    """Run health checks on the federation. The command changes nothing.

    The exit code is 1 if a check fails, and 3 if a cluster or server is unreachable. Warnings don't change the exit
    code.

    \b
    Examples:
      meshkit check
      meshkit check --deep
      meshkit check --output junit > checks.xml
    """
    from meshkit.report import checks as report

    if deep and output == "junit":
        raise UsageError("--deep can't write JUnit", hint="use --output json")
    found = federation.mesh().check(deep=deep)
    if found.deep:
        _show_deep(found.deep, output)
        return
    results = found.checks
    if output == "json":
        console.print_json(report.as_json(results))
    else:
        console.print_text(report.as_junit(results) if output == "junit" else report.as_text(results))
    verdicts = {result.verdict for result in results}
    if "skip" in verdicts:
        raise typer.Exit(UnreachableError.exit_code)
    if "fail" in verdicts:
        raise typer.Exit(1)


def _show_deep(found: DoctorReport, output: str) -> None:
    from meshkit.report import doctor as report

    if output == "json":
        console.print_json(add_old_fields("check --deep", report.as_json(found)))
    else:
        console.print_text(report.as_text(found))
    if UNREACHABLE & {issue.code for issue in found.issues}:
        raise typer.Exit(UnreachableError.exit_code)
    if not found.healthy:
        raise typer.Exit(1 if found.errors else UnreachableError.exit_code)
