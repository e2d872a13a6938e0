"""``meshkit check``: run health checks on the federation, or test it with real traffic."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from meshkit.base.errors import UnreachableError, UsageError
from meshkit.cli import console, exit_codes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import Timeout, Yes
from meshkit.cli.status import Clusters

if TYPE_CHECKING:
    from collections.abc import Sequence

    from meshkit.base.model.federation_state import CheckResult
    from meshkit.diagnosis.trace.issues import DoctorReport

app = App()


@dataclass(frozen=True)
class ConnectivityOptions:
    """The option ``--connectivity``, and the options that need it."""

    connectivity: Annotated[
        bool, typer.Option("--connectivity", help="Test real traffic between all clusters, in a scratch namespace.")
    ] = False
    datacenters: Annotated[
        list[str],
        typer.Option(
            "--datacenter", metavar="NAME", help="Datacenter to include in the test (default: all). Repeatable."
        ),
    ] = field(default_factory=list)
    file: Annotated[
        Path | None,
        typer.Option(
            "--write",
            "-w",
            metavar="FILE",
            help="Path of the test's report (default: meshkit-connectivity-NAME-TIME.json).",
        ),
    ] = None
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the changes without making them.")] = False
    yes: Yes = False
    timeout: Timeout = "5m"


@app.command()
def check(
    *,
    deep: Annotated[
        bool, typer.Option("--deep", help="Also trace all network paths and check every service (up to a minute).")
    ] = False,
    test: ConnectivityOptions,
    clusters: Clusters,
    output: Annotated[Literal["table", "json", "junit"], typer.Option("--output", "-o", help="Output format.")] = (
        "table"
    ),
) -> None:
    """Run health checks on the federation. Only --connectivity changes anything.

    --connectivity tests an exposure, a large download, a probe, a trace and a denied caller in each direction. It then
    deletes its scratch namespace, and writes a report without secrets.

    The exit code is 3 if a cluster or server is unreachable. Otherwise, it is 1 if a check fails, or else 3 if other
    data can't be read. Warnings don't change the exit code.

    \b
    Examples:
      meshkit check
      meshkit check --deep
      meshkit check --connectivity
      meshkit check --output junit > checks.xml
      meshkit check --context prod --no-mesh     # scheduled probes in a cluster without a federation
    """
    _check_options(clusters, test, output, deep=deep)
    if test.connectivity:
        _test_connectivity(clusters, test, output)
    elif clusters.tags or clusters.no_mesh:
        _show_checks(clusters.read_status().checks, output)
    else:
        found = clusters.mesh().check(deep=deep)
        if found.deep:
            _show_deep(found.deep, output)
        else:
            _show_checks(found.checks, output)


def _check_options(clusters: Clusters, test: ConnectivityOptions, output: str, *, deep: bool) -> None:
    if deep and output == "junit":
        raise UsageError("--deep can't write JUnit", hint="use --output json")
    if deep and test.connectivity:
        raise UsageError("--deep can't be combined with --connectivity", hint="run one after the other")
    if (deep or test.connectivity) and (clusters.tags or clusters.no_mesh):
        option = "--deep" if deep else "--connectivity"
        raise UsageError(f"{option} needs a federation", hint="remove --tag and --no-mesh")
    if not test.connectivity and test != ConnectivityOptions():
        text = "--datacenter, --write, --dry-run, --yes and --timeout apply only to a connectivity test"
        raise UsageError(text, hint="remove them, or add --connectivity")


def _test_connectivity(clusters: Clusters, test: ConnectivityOptions, output: str) -> None:
    from meshkit.report import check_output, connectivity_output

    mesh = clusters.mesh(yes=test.yes, timeout=test.timeout)
    found = mesh.check_connectivity(*test.datacenters, file=test.file or ".", dry_run=test.dry_run)
    if output == "json":
        console.print_json(connectivity_output.as_json(found))
    elif output == "junit":
        console.print_text(check_output.as_junit(connectivity_output.as_checks(found)))
    else:
        console.print_text(
            connectivity_output.plan_as_text(found) if test.dry_run else connectivity_output.as_text(found)
        )
    if not test.dry_run:
        failed = {each.code for each in found.steps if each.verdict == "fail"}
        exit_codes.exit_unless_healthy(
            has_failed=bool(failed),
            is_unreachable=bool(failed & {UnreachableError.code, *exit_codes.UNREACHABLE}),
            is_incomplete=not found.passed,
        )


def _show_checks(results: Sequence[CheckResult], output: str) -> None:
    from meshkit.report import check_output

    if output == "json":
        console.print_json(check_output.as_json(results))
    else:
        console.print_text(check_output.as_junit(results) if output == "junit" else check_output.as_text(results))
    exit_codes.exit_unless_passed(results)


def _show_deep(found: DoctorReport, output: str) -> None:
    from meshkit.report import trace_output

    if output == "json":
        console.print_json(trace_output.issues_as_json(found))
    else:
        console.print_text(trace_output.issues_as_text(found))
    exit_codes.exit_unless_healthy(
        has_failed=bool(found.errors),
        is_unreachable=any(issue.code in exit_codes.UNREACHABLE for issue in found.issues),
        is_incomplete=not found.is_complete,
    )
