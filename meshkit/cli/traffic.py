"""``meshkit traffic``: show the traffic of exposed Services, its estimated cost, and the requests that fail."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.base.process import hints
from meshkit.cli import console, exit_codes
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation, Output

if TYPE_CHECKING:
    from meshkit.services.expose.flows import TrafficReport

app = App()
PRICE = "US dollars for each GiB that a cluster sends, or with FROM:TO, sends to one other cluster. Repeatable."
REQUESTS = "List recent failed, abandoned and slow requests, and what they share."
FOLLOW = "With --requests, keep printing new ones until Ctrl-C. JSON has one line for each."
SINCE = "Period that --requests covers (default: 5m)."
TAIL = "Number of past requests that --requests lists (default: 5, or all in JSON)."


@app.command()
def traffic(
    service: Annotated[
        str,
        typer.Argument(metavar="[SERVICE]", show_default=False, help="Exposure, as [NAMESPACE/]NAME (default: all)."),
    ] = "",
    *,
    requests: Annotated[bool, typer.Option("--requests", help=REQUESTS)] = False,
    follow: Annotated[bool, typer.Option("--follow", help=FOLLOW)] = False,
    since: Annotated[str | None, typer.Option(metavar="DURATION", show_default=False, help=SINCE)] = None,
    tail: Annotated[int | None, typer.Option(metavar="NUMBER", min=0, show_default=False, help=TAIL)] = None,
    duration: Annotated[
        str | None, typer.Option("--for", metavar="DURATION", show_default=False, help="Time to measure (default: 5s).")
    ] = None,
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
      meshkit traffic shop/web --requests    # which requests failed, and why
      meshkit traffic shop/web --requests --follow
      meshkit traffic --requests --since 15m --output json
      meshkit traffic backend --for 1m --output json
      meshkit traffic --price eks=0.05 --price eks:aks=0.02
    """
    if requests:
        if option := _find_given({"--for": duration, "--price": price or None, "--price-file": price_file or None}):
            raise UsageError(f"{option} doesn't apply to --requests", f"remove {option}; to set a period, use --since")
        _list_requests(federation, service, "5m" if since is None else since, output, follow=follow, tail=tail)
        return
    if option := _find_given({"--follow": follow or None, "--since": since, "--tail": tail}):
        raise UsageError(f"{option} needs --requests", hint="add --requests")
    prices = price or ()
    duration = "5s" if duration is None else duration
    found = federation.mesh().traffic(service, duration=duration, prices=prices, price_file=price_file)
    _print_traffic(found, service, prices, output)
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=bool(found.missing))


def _find_given(options: Mapping[str, object]) -> str:
    return next((name for name, value in options.items() if value is not None), "")


def _list_requests(
    federation: ExistingFederation, service: str, since: str, output: str, *, follow: bool, tail: int | None
) -> None:
    from meshkit.cli.traffic_requests import RequestPrinter

    printer = RequestPrinter(as_json=output == "json", tail=tail)
    if follow:
        with suppress(KeyboardInterrupt):
            federation.mesh().follow_requests(service, on_report=printer.print_update, since=since)
    else:
        printer.print_report(federation.mesh().requests(service, since=since))
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=printer.is_incomplete)


def _print_traffic(found: TrafficReport, service: str, prices: Sequence[str], output: str) -> None:
    from meshkit.report import traffic_output

    if output == "json":
        console.print_json(traffic_output.as_json(found))
    elif found.flows:
        console.print_table(*traffic_output.as_table(found))
        console.print_text("\n".join(["", *traffic_output.describe_resets(found), traffic_output.describe_cost(found)]))
        if found.unpriced:
            options = [*prices, *(f"{name}=0.09" for name in found.unpriced)]
            console.say(hints.complete(f"set US dollars per GiB: meshkit traffic --price {' --price '.join(options)}"))
        if any(flow.window.lost for flow in found.flows):
            command = " ".join(filter(None, ["meshkit traffic", service, "--requests"]))
            console.say(hints.complete(f"see which requests fail, and why: {command}"))
    elif service and not found.missing:
        console.say(f"no proxy imports {service}, so there is no traffic to count")
    elif not found.missing:
        console.say("no Service is exposed; to expose one, read: meshkit expose --help")
    for place, reason in found.missing.items():
        console.say(f"{place}: the traffic from this namespace is not fully counted: {reason}")
