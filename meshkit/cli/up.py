"""``meshkit up``: create the clusters of a mesh.yaml, join them and install its applications."""

from __future__ import annotations

import shlex
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.process import invocation
from meshkit.cli import console, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExecutionOptions, PassphraseFile

if TYPE_CHECKING:
    from meshkit.api.infrastructure import ProvisionResult

app = App()
File = Annotated[str, typer.Option("--file", "-f", metavar="FILE", help="File with the datacenters, or - for stdin.")]
Force = Annotated[
    bool,
    typer.Option(
        "--force",
        help="Delete a cluster even if it is unreachable, leaves resources, or takes retained volumes with it.",
    ),
]


@app.command()
def up(
    *,
    file: File = "mesh.yaml",
    allow_delete: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Datacenter whose cluster may be replaced or deleted. Repeatable."),
    ] = None,
    clusters_only: Annotated[
        bool, typer.Option("--clusters-only", help="Create the clusters and their contexts, but install nothing.")
    ] = False,
    force: Force = False,
    skip_quota_check: Annotated[
        bool, typer.Option("--skip-quota-check", help="Create nodes even if a quota seems too low for them.")
    ] = False,
    ca_passphrase_file: PassphraseFile = None,
    execution: ExecutionOptions,
) -> None:
    """Create the clusters of a mesh.yaml, join them and install its applications.

    Datacenters with the key cloud get a new cluster in aws, azure or gcp, or in the lab on this machine. Clouds need
    OpenTofu or Terraform. The command checks your logins, regions and quotas, and shows the deletions and the cost
    before it asks for confirmation. Run it again to apply a changed file, or to continue after an interruption.

    \b
    A complete mesh.yaml:
      datacenters:
        aks: {cloud: azure, region: swedencentral}
        eks: {cloud: aws, region: eu-west-1, nodes: 3}
      applications: [digits]

    \b
    Examples:
      meshkit up -f mesh.yaml --dry-run
      meshkit up -f mesh.yaml
      meshkit up -f mesh.yaml --allow-delete eks   # after a change of its region
    """
    from meshkit.report import plan_output

    fleet = terminal.TerminalFleet(yes=execution.yes, timeout=execution.timeout, passphrase_file=ca_passphrase_file)
    result = fleet.provision(
        file,
        allow_delete=allow_delete or (),
        clusters_only=clusters_only,
        force=force,
        skip_quota_check=skip_quota_check,
        dry_run=execution.dry_run,
    )
    lines = ["the clusters are ready" if clusters_only else f"federation {result.federation} is ready"]
    for each in result.clusters:
        if each.action != "delete":
            outbound = "".join(f", outbound address {address}" for address in each.outbound_addresses)
            lines.append(f"  context {each.datacenter}: {each.cloud} cluster {each.name}{outbound}")
    lines += [*(f"  verified: {line}" for line in result.verified), plan_output.format_cost(result.clusters)]
    lines.append("" if clusters_only else invocation.complete_hint("next: meshkit status; meshkit ui"))
    lines.append(invocation.complete_hint(f"to delete everything: meshkit down -f {shlex.quote(file)}"))
    print_result(result, execution, "\n".join(filter(None, lines)))


def print_result(result: ProvisionResult, execution: ExecutionOptions, summary: str) -> None:
    """Print JSON, the plan of a dry run, or else the summary."""
    from meshkit.report import plan_output

    if execution.output == "json":
        console.print_json({**asdict(result), "usd_per_hour": result.usd_per_hour})
    elif execution.dry_run:
        plan = plan_output.provisioning_as_text(
            result.clusters, result.deletions, result.changes, with_new_resources=True
        )
        typer.echo(plan or "nothing to change")
    else:
        typer.echo(summary)
