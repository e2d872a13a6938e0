"""``meshkit probe bandwidth``: measure the throughput between two clusters, and find what limits it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.cli import completion, console, exit_codes
from meshkit.cli.probe.probe_options import AgentOptions
from meshkit.cli.shared_options import AnyClusters, Output

if TYPE_CHECKING:
    from meshkit.probes.bandwidth.bandwidth_report import BandwidthReport

EXPECT = (
    "Conditions for each direction, such as 'rate>100mbit, single>20mbit, p99<150ms'. If a condition isn't met, the "
    "exit code is 1. Repeatable."
)
PRICE = "US dollars for each GiB that a cluster sends (default: its cloud's list price). Repeatable."


@dataclass(frozen=True)
class LoadOptions:
    """Options for the tests and their caps."""

    connections: Annotated[int, typer.Option(metavar="N", help="Connections of the second test, up to 64.")] = 8
    duration: Annotated[str, typer.Option("--for", metavar="TIME", help="Duration of each test, up to 5m.")] = "5s"
    max_bytes: Annotated[str, typer.Option(metavar="SIZE", help="Cap on the bytes of all tests together.")] = "2GB"
    one_way: Annotated[bool, typer.Option("--one-way", help="Send only from the source to the destination.")] = False


def bandwidth(
    source: Annotated[
        str, typer.Argument(metavar="SOURCE", help="Cluster that sends first.", autocompletion=completion.datacenters)
    ],
    destination: Annotated[
        str, typer.Argument(metavar="DESTINATION", help="Other cluster.", autocompletion=completion.datacenters)
    ],
    *,
    load: LoadOptions,
    expect: Annotated[list[str] | None, typer.Option(metavar="CONDITIONS", help=EXPECT)] = None,
    price: Annotated[list[str] | None, typer.Option(metavar="CLUSTER=PRICE", help=PRICE)] = None,
    price_file: Annotated[
        str, typer.Option(metavar="FILE", show_default=False, help="YAML file with your egress prices.")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the bytes and their price, and send none.")] = False,
    output: Output = "table",
    clusters: AnyClusters,
    agents: AgentOptions,
) -> None:
    """Measure the throughput in each direction, with one and with several connections, and the latency under that load.

    The result names what limits each rate: the link, the TCP window, loss or a CPU. In a federation, the data passes
    the sidecars and mesh gateways. Clusters without a federation get temporary pods.

    The tests fill the path, and clouds charge for their bytes. So the command first shows its caps and their estimated
    price, and asks for confirmation. The exit code is 1 if a direction fails or an expectation isn't met.

    \b
    Examples:
      meshkit probe bandwidth aks eks
      meshkit probe bandwidth aks eks --max-bytes 20GB --for 15s --dry-run
      meshkit probe bandwidth aks eks --no-mesh --via pods --connections 16
      meshkit probe bandwidth aks eks --expect 'rate>100mbit, p99<150ms' --yes --output json
    """
    from meshkit.api.bandwidth import BandwidthRun, measure_mesh, measure_plain
    from meshkit.probes.bandwidth.bandwidth_settings import parse_settings

    settings = parse_settings(source, destination, expect=expect or (), **vars(load))
    run = BandwidthRun(settings, price or (), price_file, dry_run=dry_run)
    choice = clusters.find_plain((source, destination))
    if not choice:
        agents.settings.require_defaults()
    with agents.attend() as caller:
        if choice:
            outcome = measure_plain(caller, choice, agents.settings, run)
        else:
            outcome = measure_mesh(caller, clusters.choice, run)
    _show(outcome, output)


def _show(outcome: BandwidthReport, output: str) -> None:
    from meshkit.report import bandwidth_output

    if output == "json":
        console.print_json(bandwidth_output.as_json(outcome))
        for line in bandwidth_output.list_problems(outcome):
            console.say(line)
    elif not outcome.is_dry_run:
        console.print_table(*bandwidth_output.as_table(outcome))
        console.print_text("\n".join(["", *bandwidth_output.list_remarks(outcome)]))
    for hint in dict.fromkeys(each.hint for each in outcome.directions if each.hint):
        console.print_hint(hint)
    exit_codes.exit_unless_healthy(has_failed=not outcome.succeeded)
