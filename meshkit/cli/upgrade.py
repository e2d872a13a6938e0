"""``meshkit upgrade``: upgrade Consul, one datacenter after the other."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.compatibility.documents import add_old_fields
from meshkit.base.errors import UnreachableError
from meshkit.cli import console
from meshkit.cli.command import App
from meshkit.cli.options import ExecutionOptions, ExistingFederation, RolloutOptions

if TYPE_CHECKING:
    from meshkit.base.model.changes import DatacenterUpgrade
    from meshkit.base.model.federation import Federation

app = App()


@app.command()
def upgrade(
    *,
    consul_version: Annotated[str, typer.Option(metavar="VERSION", help="New Consul version, such as 1.22.7.")] = "",
    chart_version: Annotated[
        str,
        typer.Option(
            metavar="VERSION",
            help="Version of the official chart (default: the newest version that installs this Consul version).",
        ),
    ] = "",
    chart: Annotated[
        str,
        typer.Option(metavar="PATH", help="Directory or .tgz file of the official chart (default: its repository)."),
    ] = "",
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Upgrade an unhealthy federation to repair it, without a backup. Checks run only at the end.",
        ),
    ] = False,
    order: RolloutOptions,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Upgrade Consul, one datacenter after the other, starting with the primary.

    After each datacenter, the command checks its servers, the WAN, and requests in both directions. If something is
    unhealthy, the upgrade stops and the command shows how to roll back. If the command is interrupted, run it again.

    Consul supports upgrades by at most two release series at once, and no downgrades to an earlier series.

    \b
    Examples:
      meshkit upgrade --consul-version 2.0.3 --dry-run
      meshkit upgrade --consul-version 2.0.3
      meshkit upgrade --consul-version 2.0.3 --canary eks --parallel 5
      meshkit upgrade --chart-version 2.0.3 --yes
      meshkit upgrade --chart ./consul-2.0.3.tgz
    """
    result = federation.mesh(yes=execution.yes, timeout=execution.timeout).upgrade(
        consul_version=consul_version,
        chart_version=chart_version,
        chart=chart,
        force=force,
        dry_run=execution.dry_run,
        **vars(order),
    )
    _show(result.desired, result.upgrades, execution)
    if any(move.before.error for move in result.upgrades):
        raise typer.Exit(UnreachableError.exit_code)


def _show(federation: Federation, moves: Sequence[DatacenterUpgrade], execution: ExecutionOptions) -> None:
    """Print the plan after a dry run, or else the result."""
    from meshkit.report import upgrade as report

    if execution.output == "json":
        console.print_json(add_old_fields("upgrade", report.as_json(federation, moves, done=not execution.dry_run)))
    elif execution.dry_run:
        typer.echo("\n".join(report.as_text(federation, moves)))
    else:
        typer.echo(f"federation {federation.name} runs Consul {moves[0].target.consul}")
