"""``meshkit deploy``: roll out Helm charts to many clusters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from meshkit.cli import completion, console, terminal
from meshkit.cli.command_classes import App, DefaultGroup
from meshkit.cli.shared_options import ExecutionOptions, Output, SkipUnreachable, Tags
from meshkit.report import release_output

if TYPE_CHECKING:
    from meshkit import Rollout
    from meshkit.api.release_access import ReleaseChoice

app = App(cls=DefaultGroup)
Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the release.")]
AnyName = Annotated[str, typer.Argument(metavar="[NAME]", help="Name of the release (default: all releases).")]
Parallel = Annotated[int, typer.Option(metavar="NUMBER", min=1, help="Number of clusters to change at the same time.")]


@dataclass(frozen=True)
class ClusterOptions:
    """Options that select clusters and a namespace."""

    namespace: Annotated[
        str,
        typer.Option(
            "--namespace",
            "-n",
            metavar="NAMESPACE",
            help="Namespace of the release (default: default for a chart, otherwise all).",
        ),
    ] = ""
    contexts: Annotated[
        list[str],
        typer.Option(
            "--context",
            metavar="CONTEXT",
            help="Kubeconfig context of a cluster. Repeatable.",
            autocompletion=completion.contexts,
        ),
    ] = field(default_factory=list)
    tags: Tags = None

    def choose(self, name: str, **more: Any) -> ReleaseChoice:
        """Return the options as operations take them."""
        from meshkit.api.release_access import ReleaseChoice

        return ReleaseChoice(name, self.namespace, self.contexts, self.tags or (), **more)


@dataclass(frozen=True)
class ChartOptions:
    """Options for the chart, its values and the order of the clusters."""

    file: Annotated[
        str, typer.Option("--file", "-f", metavar="FILE", help="app.yaml with releases, or - for stdin.")
    ] = ""
    repo: Annotated[str, typer.Option(metavar="URL", help="Repository of the chart, https:// or oci://.")] = ""
    version: Annotated[
        str,
        typer.Option("--version", metavar="VERSION", help="Version of the chart to download (default: the newest)."),
    ] = ""
    values: Annotated[list[Path], typer.Option(metavar="FILE", help="File with Helm values. Repeatable.")] = field(
        default_factory=list
    )
    settings: Annotated[
        list[str], typer.Option("--set", metavar="KEY=VALUE", help="Helm value, such as image.tag=1.2. Repeatable.")
    ] = field(default_factory=list)
    text_settings: Annotated[
        list[str], typer.Option("--set-string", metavar="KEY=VALUE", help="Helm value that stays a text. Repeatable.")
    ] = field(default_factory=list)
    no_placeholders: Annotated[
        bool, typer.Option("--no-placeholders", help="Keep texts such as ${env.NAME} in values, as Helm does.")
    ] = False
    new_revision: Annotated[
        bool, typer.Option("--new-revision", help="Upgrade even if the chart and the values are unchanged.")
    ] = False
    wait: Annotated[
        Literal["pods", "helm", "none"] | None,
        typer.Option(help="Wait for all pods to be ready, for helm --wait, or only for hooks (default: pods)."),
    ] = None
    canary: Annotated[str, typer.Option(metavar="CLUSTER", help="Cluster to change first, on its own.")] = ""
    parallel: Annotated[
        int | None, typer.Option(metavar="NUMBER", min=1, help="Number of clusters in each wave (default: 1).")
    ] = None
    on_failure: Annotated[
        Literal["stop", "rollback", "continue"] | None,
        typer.Option(help="Reaction to a failed cluster (default: stop, or rollback for an exposed release)."),
    ] = None
    adopt: Annotated[
        bool,
        typer.Option("--adopt", help="Take over a Helm release that meshkit did not install, and replace its values."),
    ] = False
    heal: Annotated[bool, typer.Option("--heal", help="Undo changes by hand. Works without a chart or file too.")] = (
        False
    )
    heal_secrets: Annotated[
        bool, typer.Option("--heal-secrets", help="Like --heal, but also discard keys and values in Secrets.")
    ] = False


@app.callback()
def deploy() -> None:
    """Roll out Helm charts to many clusters. In a federation, keep requests away from bad releases.

    \b
    Examples:
      meshkit deploy ./chart --name backend -n shop --tag env=prod
      meshkit deploy -f app.yaml --dry-run     # for the options: meshkit deploy apply --help
      meshkit deploy status backend
      meshkit deploy rollback backend
    """


@app.command()
def apply(
    chart: Annotated[
        str,
        typer.Argument(
            metavar="[CHART]", help="Directory, .tgz file, REPOSITORY/CHART, oci:// URL, or name in --repo."
        ),
    ] = "",
    *,
    name: Annotated[
        str,
        typer.Option("--name", metavar="NAME", help="Name of the release. With --file, the only release to deploy."),
    ] = "",
    clusters: ClusterOptions,
    options: ChartOptions,
    skip_unreachable: SkipUnreachable = False,
    federation: Annotated[
        str, typer.Option(metavar="NAME", help="Federation for exposed Services (default: your only federation).")
    ] = "",
    execution: ExecutionOptions,
) -> None:
    """Install or upgrade releases, one wave of clusters after the other. You can leave out the word apply.

    meshkit first renders the chart for each cluster. A wave is done when its pods are ready and its checks pass. After
    a failure or an interruption, run the command again on any machine to continue.

    \b
    Examples:
      meshkit deploy ./chart --name backend -n shop --context aks --context eks
      meshkit deploy oci://registry.example/backend --version 1.2.0 --name backend --tag env=prod --parallel 5
      meshkit deploy -f app.yaml --set image.tag=1.3 --canary aks --yes
      meshkit deploy --heal --name backend -n shop
    """
    from meshkit.api import deployments

    request = deployments.DeployRequest(chart=chart, **{key: value for key, value in vars(options).items() if value})
    with terminal.attend(yes=execution.yes, timeout=execution.timeout) as caller:
        choice = clusters.choose(name, federation=federation, skip_unreachable=skip_unreachable)
        found = deployments.deploy(caller, choice, request, dry_run=execution.dry_run)
    _print(found, execution)


@app.command()
def status(name: AnyName = "", *, clusters: ClusterOptions, output: Output = "table") -> None:
    """Show the version and the state of releases in each cluster, and objects that were changed by hand.

    The exit code is 1 if a release is behind, failed, drifted or not ready, and else 3 if a cluster is unreachable.

    Example: meshkit deploy status backend -n shop
    """
    from meshkit.api import installed_releases

    with terminal.attend() as caller:
        found = installed_releases.read_status(caller, clusters.choose(name))
    if output == "json":
        console.print_json([asdict(each) for each in found])
    else:
        console.print_text(release_output.format_status(found) if found else release_output.NO_RELEASE)
    if unhealthy := [each for each in found if not each.healthy]:
        console.print_hint(release_output.suggest_fix(unhealthy, clusters.choose(name).options))
        raise typer.Exit(min(each.exit_code for each in unhealthy))


@app.command()
def history(name: AnyName = "", *, clusters: ClusterOptions, output: Output = "table") -> None:
    """Show who deployed which version where and when, and with which result.

    Example: meshkit deploy history backend -n shop
    """
    from meshkit.api import installed_releases

    with terminal.attend() as caller:
        found = installed_releases.read_history(caller, clusters.choose(name))
    if output == "json":
        console.print_json([asdict(each) for each in found])
    else:
        typer.echo(release_output.format_history(found) if found else release_output.NO_RELEASE)


@app.command()
def rollback(
    name: Name,
    *,
    clusters: ClusterOptions,
    parallel: Parallel = 1,
    skip_unreachable: SkipUnreachable = False,
    execution: ExecutionOptions,
) -> None:
    """Return the clusters that the last rollout changed to their earlier revisions.

    A cluster that didn't have the release before loses it. A second rollback changes nothing.

    Example: meshkit deploy rollback backend -n shop --dry-run
    """
    from meshkit.api import installed_releases

    with terminal.attend(yes=execution.yes, timeout=execution.timeout) as caller:
        found = installed_releases.roll_back(
            caller,
            clusters.choose(name, skip_unreachable=skip_unreachable),
            parallel=parallel,
            dry_run=execution.dry_run,
        )
    _print([found], execution)


@app.command()
def delete(
    name: Name,
    *,
    clusters: ClusterOptions,
    parallel: Parallel = 1,
    skip_unreachable: SkipUnreachable = False,
    keep_history: Annotated[
        bool, typer.Option("--keep-history", help="Keep the entries of meshkit deploy history.")
    ] = False,
    execution: ExecutionOptions,
) -> None:
    """Uninstall a release from all or some of its clusters. Its namespace stays.

    Example: meshkit deploy delete backend -n shop --context gke
    """
    from meshkit.api import installed_releases

    with terminal.attend(yes=execution.yes, timeout=execution.timeout) as caller:
        found = installed_releases.delete(
            caller,
            clusters.choose(name, skip_unreachable=skip_unreachable),
            parallel=parallel,
            keep_history=keep_history,
            dry_run=execution.dry_run,
        )
    _print([found], execution)


def _print(found: Sequence[Rollout], execution: ExecutionOptions) -> None:
    if execution.output == "json":
        console.print_json([asdict(each) for each in found])
    else:
        typer.echo(
            "\n".join(map(release_output.format_plan if execution.dry_run else release_output.format_result, found))
            or release_output.NO_RELEASE
        )
