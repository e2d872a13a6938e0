"""``meshkit drain``: send the requests of exposed Services to other clusters."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.cli import completion
from meshkit.cli.command_classes import App
from meshkit.cli.expose import print_result
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation

app = App()
Cluster = Annotated[str, typer.Argument(metavar="CLUSTER", help="Datacenter.", autocompletion=completion.datacenters)]
Service = Annotated[
    str, typer.Argument(metavar="[SERVICE]", help="Exposure, as [NAMESPACE/]NAME (default: all, also later ones).")
]


@app.command()
def drain(
    cluster: Cluster,
    service: Service = "",
    *,
    force: Annotated[
        bool,
        typer.Option("--force", help="Also drain the last healthy cluster of a service, so that its requests fail."),
    ] = False,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Send new requests for exposed Services to other clusters, and wait until the open ones have ended.

    The command also works while the primary or the drained cluster is unreachable. It doesn't close TCP connections or
    streams, and doesn't affect pods that call the original Service directly.

    \b
    Examples:
      meshkit drain eks
      meshkit drain eks backend --timeout 2m
      meshkit undrain eks
    """
    result = federation.mesh(timeout=execution.timeout).drain(cluster, service, force=force, dry_run=execution.dry_run)
    print_result(result, execution, f"drained {service or 'all exposed Services'} in {cluster}")
