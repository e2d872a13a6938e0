"""``meshkit status``: show the current state of the federation."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import console, exit_codes, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation, Output, Tags

if TYPE_CHECKING:
    from meshkit.base.model.federation_state import FederationState

app = App()


@dataclass(frozen=True)
class Clusters(ExistingFederation):
    """Options that select a federation, or clusters without one.

    Plain clusters need an option, so that a script doesn't take a destroyed federation for healthy clusters.
    """

    namespace: Annotated[
        str,
        typer.Option(
            "--namespace",
            "-n",
            "--consul-namespace",
            metavar="NAMESPACE",
            help="Consul's namespace, if you use --context (default: consul). With --no-mesh, the namespace of the "
            "probe agents (default: meshkit-probes).",
        ),
    ] = ""
    tags: Tags = None
    no_mesh: Annotated[
        bool,
        typer.Option("--no-mesh", help="Examine the clusters of --context without a federation. --tag implies this."),
    ] = False

    def read_status(self) -> FederationState:
        """Return the evaluated state of the selected clusters."""
        if not (self.tags or self.no_mesh):
            return self.mesh().status()
        if self.name:
            raise UsageError("--federation can't be combined with --tag or --no-mesh", hint="remove --federation")
        return terminal.TerminalFleet().status(contexts=self.contexts, tags=self.tags or (), namespace=self.namespace)


@app.command()
def status(*, clusters: Clusters, output: Output = "table") -> None:
    """Show the datacenters and their links, and all problems of the mesh, its exposures and scheduled probes.

    The verdict and the exit code are the same as those of meshkit check. The exit code is 3 if a cluster or server is
    unreachable. Otherwise, it is 1 if something is unhealthy, or else 3 if other data can't be read.

    \b
    Examples:
      meshkit status
      meshkit status --output json | jq .healthy
      meshkit status --context aks --context eks     # without the federation's state directory
      meshkit status --context prod --no-mesh        # scheduled probes in a cluster without a federation
    """
    from meshkit.report import status_output

    state = clusters.read_status()
    if output == "json":
        console.print_json(status_output.as_json(state))
    else:
        for table in status_output.as_tables(state):
            console.print_table(*table)
        console.print_text("\n".join(status_output.remarks(state)))
    exit_codes.exit_unless_passed(state.checks)
