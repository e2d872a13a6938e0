"""``meshkit shift``: split the requests of an exposed Service between clusters."""

from __future__ import annotations

import re
from typing import Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.cli.command_classes import App
from meshkit.cli.expose import print_result
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation

app = App()


@app.command()
def shift(
    service: Annotated[str, typer.Argument(metavar="SERVICE", help="Exposure, as [NAMESPACE/]NAME.")],
    weights: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CLUSTER=WEIGHT...]", help="Share of each cluster, as a whole number."),
    ] = None,
    *,
    reset: Annotated[bool, typer.Option("--reset", help="Send requests to the nearest healthy cluster again.")] = False,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Split the requests of an exposed Service between clusters. For TCP, the weights apply to new connections.

    Unhealthy clusters lose their share. Clusters without a weight get requests only if no other cluster is healthy.

    \b
    Examples:
      meshkit shift backend aks=90 eks=10
      meshkit shift backend --reset
    """
    from meshkit.services.expose.traffic_rules import format_weights

    pairs = [re.fullmatch(r"(.+)=([0-9]{1,9})%?", text) for text in weights or ()]
    parsed = {pair[1]: int(pair[2]) for pair in pairs if pair}
    if reset == bool(pairs) or len(parsed) != len(pairs):
        raise UsageError(
            "expected either --reset, or CLUSTER=WEIGHT once for each cluster",
            hint="follow this example: meshkit shift backend aks=90 eks=10",
        )
    result = federation.mesh(timeout=execution.timeout).shift(service, parsed, dry_run=execution.dry_run)
    print_result(result, execution, f"requests for {service} go to {format_weights(parsed)}")
