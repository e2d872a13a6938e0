"""``meshkit check``: run health checks on the federation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal

import typer

from meshkit.base.compatibility.documents import add_old_fields
from meshkit.base.errors import UsageError
from meshkit.cli import console, exit_codes
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.issues import DoctorReport

app = App()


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

    The exit code is 3 if a cluster or server is unreachable. Otherwise, it is 1 if a check fails, or else 3 if other
    data can't be read. Warnings don't change the exit code.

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
    exit_codes.exit_unless_passed(results)


def _show_deep(found: DoctorReport, output: str) -> None:
    from meshkit.report import doctor as report

    if output == "json":
        console.print_json(add_old_fields("check --deep", report.as_json(found)))
    else:
        console.print_text(report.as_text(found))
    exit_codes.exit_unless_healthy(
        has_failed=bool(found.errors),
        is_unreachable=any(issue.code in exit_codes.UNREACHABLE for issue in found.issues),
        is_incomplete=not found.is_complete,
    )
