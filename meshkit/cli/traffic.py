"""``meshkit traffic``: show the traffic of exposed Services and its estimated cost."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.base.process import hints
from meshkit.cli import console, exit_codes
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation, Output

app = App()
PRICE = "US dollars for each GiB that a cluster sends, or with FROM:TO, sends to one other cluster. Repeatable."


@app.command()
def traffic(
    service: Annotated[
        str,
        typer.Argument(metavar="[SERVICE]", show_default=False, help="Exposure, as [NAMESPACE/]NAME (default: all)."),
    ] = "",
    *,
    duration: Annotated[
        str, typer.Option("--for", metavar="DURATION", show_default=False, help="Time to measure (default: 5s).")
    ] = "5s",
    price: Annotated[list[str] | None, typer.Option(metavar="CLUSTER=PRICE", help=PRICE)] = None,
    price_file: Annotated[
        str, typer.Option(metavar="FILE", show_default=False, help="YAML file with your egress prices.")
    ] = "",
    federation: ExistingFederation,
    output: Output = "table",
) -> None:
    """Show requests, errors, latency and bytes for each exposed Service and pair of clusters.

    The monthly egress cost is an estimate from the measured rates. The exit code is 3 if some proxies can't be read.

    \b
    Examples:
      meshkit traffic
      meshkit traffic backend --for 1m --output json
      meshkit traffic --price eks=0.05 --price eks:aks=0.02
    """
    from meshkit.report import traffic as report

    found = federation.mesh().traffic(service, duration=duration, prices=price or (), price_file=price_file)
    if output == "json":
        console.print_json(report.as_json(found))
    elif found.flows:
        console.print_table(*report.as_table(found))
        console.print_text("\n".join(["", *report.describe_resets(found), report.describe_cost(found)]))
        if found.unpriced:
            options = [*(price or ()), *(f"{name}=0.09" for name in found.unpriced)]
            console.say(hints.complete(f"set US dollars per GiB: meshkit traffic --price {' --price '.join(options)}"))
    elif not found.missing:
        console.say("no Service is exposed; to expose one, read: meshkit expose --help")
    for place, reason in found.missing.items():
        console.say(f"{place}: the traffic from this namespace is not fully counted: {reason}")
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=bool(found.missing))
