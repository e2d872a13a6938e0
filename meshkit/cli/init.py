"""``meshkit init``: print a mesh.yaml for new clusters or for an existing federation."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.cli import completion, console, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation

app = App()

EXAMPLE_CLUSTERS = ("aks", "eks")


@app.command()
def init(
    clusters: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[CLUSTER...]",
            help="Clusters, as for federate: CONTEXT or NAME=CONTEXT. The first cluster becomes the primary.",
            autocompletion=completion.contexts,
        ),
    ] = None,
    *,
    federation: ExistingFederation,
) -> None:
    """Print a mesh.yaml with comments for new clusters.

    Without clusters, print the mesh.yaml of the existing federation. It contains your Helm values. If you have no
    federation, print a template with the example clusters aks and eks.

    \b
    Examples:
      meshkit init aks eks > mesh.yaml
      meshkit init > mesh.yaml      # an existing federation
      meshkit federate -f mesh.yaml
    """
    from meshkit.clusters.context_names import find_context
    from meshkit.mesh.federation.desired import federation_lookup
    from meshkit.mesh.federation.mesh_yaml.mesh_template import dump, template

    note = "to print a template instead, name its clusters: meshkit init aks eks"
    if clusters:
        typer.echo(template(clusters, find_context), nl=False)
    elif federation.name or federation.contexts or federation_lookup.find_everywhere("", note=note):
        with terminal.attend() as caller:
            found, state = federation.choice.find_for_reading(caller)
        state.require_complete()  # the file needs all Helm values
        typer.echo(dump(found), nl=False)
    else:
        typer.echo(template(EXAMPLE_CLUSTERS), nl=False)
        console.say("found no federation, so this is a template. Replace aks and eks with your kubeconfig contexts")
