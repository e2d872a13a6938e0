"""``meshkit upgrade``: upgrade Consul, one datacenter after the other."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UnreachableError
from meshkit.cli import console
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation, RolloutOptions

if TYPE_CHECKING:
    from meshkit.api.operation_results import Result

app = App()


@app.command()
def upgrade(
    *,
    consul_version: Annotated[str, typer.Option(metavar="VERSION", help="New Consul version, such as 2.1.1.")] = "",
    chart_version: Annotated[
        str,
        typer.Option(
            metavar="VERSION",
            help="Version of the official chart (default: the newest version that can run this Consul version).",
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

    Consul can't skip each release series, so the command passes those in between. It refuses downgrades to an earlier
    series. If the old version has a vulnerability that leaks secrets, the command replaces these secrets afterwards.

    \b
    Examples:
      meshkit upgrade --consul-version 2.1.1 --dry-run
      meshkit upgrade --consul-version 2.1.1
      meshkit upgrade --consul-version 2.1.1 --canary eks --parallel 5
      meshkit upgrade --consul-version 2.1.1 --chart ./consul-2.1.0.tgz
      meshkit upgrade --chart-version 2.1.0 --yes
    """
    result = federation.mesh(yes=execution.yes, timeout=execution.timeout).upgrade(
        consul_version=consul_version,
        chart_version=chart_version,
        chart=chart,
        force=force,
        dry_run=execution.dry_run,
        **vars(order),
    )
    _show(result, execution)
    if any(move.before.error for move in result.upgrades):
        raise typer.Exit(UnreachableError.exit_code)


def _show(result: Result, execution: ExecutionOptions) -> None:
    """Print the plan after a dry run, or else the result."""
    from meshkit.api.consul_upgrades import ROTATIONS
    from meshkit.report import plan_output

    federation = result.desired
    moves = result.upgrades
    rotations = [change for step in result.steps if step.name == ROTATIONS for change in step.changes]
    if execution.output == "json":
        found = plan_output.upgrade_as_json(federation, moves, rotations, done=not execution.dry_run)
        console.print_json(found)
    elif execution.dry_run:
        typer.echo("\n".join(plan_output.upgrade_as_text(federation, moves, rotations)))
    else:
        typer.echo(f"federation {federation.name} runs Consul {moves[0].target.consul}")
