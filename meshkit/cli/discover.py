"""``meshkit discover``: list the clusters in all kubeconfigs."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.cli import console, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import Output, Tags

app = App()


@app.command()
def discover(
    *,
    tag: Tags = None,
    namespace: Annotated[
        str, typer.Option("--consul-namespace", metavar="NAMESPACE", help="Consul's namespace.")
    ] = DEFAULT_NAMESPACE,
    timeout: Annotated[str, typer.Option(metavar="TIME", help="Timeout for each cluster.")] = "20s",
    output: Output = "table",
) -> None:
    """List the clusters in your kubeconfigs and show which ones can join a federation.

    The command changes nothing and starts no interactive login.

    Tags are cloud and region, the labels that all nodes of a cluster share, and the labels of its namespace
    kube-system. To add tags on this machine only, write lines such as "prod-eu: {env: prod}" into
    ~/.config/meshkit/tags.yaml.

    \b
    Examples:
      meshkit discover
      meshkit discover --tag env=prod --tag region=eu-west-1
      meshkit discover --output json | jq -r '.[] | select(.can_join).context'
      kubectl label namespace kube-system env=prod     # add a tag
      KUBECONFIG=~/.kube/aks:~/.kube/eks meshkit discover
    """
    from meshkit.report import discovery_output

    found = terminal.TerminalFleet().discover(tags=tag or (), namespace=namespace, timeout=timeout)
    if output == "json":
        console.print_json(discovery_output.as_json(found))
        return
    console.print_table(*discovery_output.as_table(found))
    for line in discovery_output.remarks(found):
        typer.echo(line)
