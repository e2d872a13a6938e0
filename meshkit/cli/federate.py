"""``meshkit federate``: join clusters into a federation, or show what that would change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import DEFAULT_FEDERATION
from meshkit.cli import completion, console, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExecutionOptions, FederationSettings, RolloutOptions, Tags
from meshkit.cli.terminal import ask_passphrase
from meshkit.report import formatting

if TYPE_CHECKING:
    from meshkit.api.adoption import Comparison
    from meshkit.api.operation_results import Result

app = App()

Clusters = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[CLUSTER...]",
        help="Clusters, as CONTEXT or NAME=CONTEXT with a name for the datacenter. CONTEXT is a kubeconfig "
        "context. Part of its name or a platform, such as eks, also works if it matches only one context "
        "(default: the clusters of the existing federation).",
        autocompletion=completion.contexts,
    ),
]


@dataclass(frozen=True)
class Modes:
    """Options that select how Consul is installed, and what else the command sets up."""

    adopt: Annotated[
        bool, typer.Option("--adopt", help="Adopt existing Consul installations of the official chart.")
    ] = False
    gitops: Annotated[
        bool, typer.Option("--gitops", help="Wait for Argo CD, Flux or Terraform to install the Helm releases.")
    ] = False
    dns: Annotated[
        bool, typer.Option("--dns", help="Resolve names under .consul in all pods, like meshkit dns enable.")
    ] = False
    service_exports: Annotated[
        bool | None,
        typer.Option(
            "--service-exports/--no-service-exports",
            help="Let teams share Services with ServiceExport objects (default: as before, at first off).",
            show_default=False,
        ),
    ] = None
    observer: Annotated[
        bool | None,
        typer.Option(
            "--observer/--no-observer",
            help="Install read-only roles for on-call engineers and teams (default: as before, at first off).",
            show_default=False,
        ),
    ] = None
    share_ca_key: Annotated[
        bool,
        typer.Option(
            "--share-ca-key",
            help="Store the encrypted CA key in the primary's cluster, for operators who know its passphrase.",
        ),
    ] = False


@app.command()
def federate(
    clusters: Clusters = None,
    *,
    tag: Tags = None,
    settings: FederationSettings,
    modes: Modes,
    order: RolloutOptions,
    execution: ExecutionOptions,
) -> None:
    """Join clusters into one Consul service mesh and verify that requests cross it.

    You can run this command again at any time, for example after an interruption or to add a cluster. It changes only
    what differs from the desired state. Existing datacenters stay in the federation, even if you don't name them.
    Options such as --gateways apply to the clusters that you name, or to all clusters if you name none.

    The command asks for confirmation if you use --tag or --adopt, if an argument is not the exact name of a context, or
    if a cluster would join a federation that was created on another machine.

    \b
    Examples:
      meshkit federate aks eks
      meshkit federate aks eks --chart official    # with sidecar injection
      meshkit federate aks prod=arn:aws:eks:eu-west-1:1234:cluster/prod --servers 3 --gateways 2
      meshkit federate aks eks --dry-run
      meshkit federate gke                         # add a cluster
      meshkit federate                             # restore the desired state
      meshkit federate --canary gke --parallel 5   # update gke first, then 5 clusters at a time
      meshkit federate --service-exports           # follow the ServiceExports of teams
      meshkit federate --tag env=prod
      meshkit federate -f mesh.yaml
      meshkit federate --adopt aks eks --dry-run
      meshkit federate --gitops aks eks            # see meshkit render
    """
    if not modes.adopt:
        _join(clusters or (), tags=tag or (), settings=settings, modes=modes, order=order, execution=execution)
        return
    others = settings.given.keys() - {"primary", "chart", "chart_version", "chart_repo"}
    if others or settings.file or tag or modes != Modes(adopt=True) or order != RolloutOptions():
        raise UsageError(
            "--adopt can't be combined with --file, --tag, --canary, --parallel or options that change the federation",
            hint="adopt the installations first, then run meshkit federate with these options",
        )
    _adopt(clusters or (), settings, execution)


def _join(
    clusters: Sequence[str],
    *,
    tags: Sequence[str],
    settings: FederationSettings,
    modes: Modes,
    order: RolloutOptions,
    execution: ExecutionOptions,
) -> None:
    file = settings.ca_passphrase_file
    result = terminal.TerminalFleet(yes=execution.yes, timeout=execution.timeout, passphrase_file=file).federate(
        *clusters,
        file=settings.file,
        name=settings.federation,
        tags=tags,
        gitops=modes.gitops,
        dns=modes.dns,
        service_exports=modes.service_exports,
        observer=modes.observer,
        share_ca_key=ask_passphrase(file, new=True) if modes.share_ca_key else None,
        canary=order.canary,
        parallel=order.parallel,
        dry_run=execution.dry_run,
        **settings.given,
    )
    (print_plan if execution.dry_run else _print_result)(result, execution.output)


def _adopt(clusters: Sequence[str], settings: FederationSettings, execution: ExecutionOptions) -> None:
    from meshkit.api import adoption
    from meshkit.report import plan_output

    def show(found: Comparison) -> None:
        if execution.output == "json" and (execution.dry_run or found.problems):
            console.print_json(
                plan_output.comparison_as_json(found.contexts, found.facts, found.problems, found.consequences)
            )
            return
        typer.echo(
            formatting.table(*plan_output.comparison_as_table(found.contexts, found.facts)), err=not execution.dry_run
        )
        if found.federation:
            for line in plan_output.comparison_as_text(found.federation, found.consequences):
                typer.echo(line, err=not execution.dry_run)

    name = settings.federation or DEFAULT_FEDERATION
    file = settings.ca_passphrase_file
    with terminal.attend(yes=execution.yes, timeout=execution.timeout, passphrase_file=file) as caller:
        result = adoption.adopt(caller, clusters, name, settings.given, show=show, dry_run=execution.dry_run)
    if result:
        _print_result(result, execution.output)


def print_plan(result: Result, output: str) -> None:
    """Print the result of a dry run."""
    from meshkit.report import plan_output

    steps = [(step.name, step.changes) for step in result.steps]
    if output == "json":
        console.print_json(plan_output.as_json(result.desired, steps))
    else:
        typer.echo(plan_output.as_text(result.desired, steps))


def _print_result(result: Result, output: str) -> None:
    from meshkit.report import plan_output

    if output == "json":
        console.print_json(plan_output.result_as_json(result.desired, result.steps, result.gateways, result.deadline))
    else:
        typer.echo(plan_output.result_as_text(result.desired, result.steps, result.gateways, result.deadline))
