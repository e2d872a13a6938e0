"""Print what a command has changed, or in a dry run would change, as text or as JSON."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import typer

from meshkit.cli import console
from meshkit.cli.shared_options import ChangeOptions

if TYPE_CHECKING:
    from meshkit.api.operation_results import Result


def print_outcome(options: ChangeOptions, text: str, *, changed: bool, **fields: object) -> None:
    """Print the text, or a JSON object with the fields. A dry run has the same fields as a real run."""
    if options.output == "json":
        console.print_json({"dry_run": options.dry_run, "changed": changed, **fields})
    else:
        typer.echo(text)


def print_changes(options: ChangeOptions, text: str, result: Result) -> None:
    """Print the outcome of a command that has a plan. In a dry run, the plan replaces the text."""
    from meshkit.report import plan_output

    if options.dry_run:
        text = plan_output.as_text(result.desired, [(step.name, step.changes) for step in result.steps])
    print_outcome(
        options,
        text,
        changed=bool(result.changes),
        federation=result.federation,
        datacenters=result.datacenters,
        changes=[asdict(each) for each in result.changes],
    )


def print_deletion(options: ChangeOptions, what: str, otherwise: str, *, existed: bool, **fields: object) -> None:
    """Print the outcome of a command that deletes one thing. ``otherwise`` is the text if that did not exist."""
    verb = "would delete" if options.dry_run else "deleted"
    print_outcome(options, f"{verb} {what}" if existed else otherwise, changed=existed, **fields)
