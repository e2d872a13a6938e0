"""``meshkit traffic``: show the traffic of exposed Services, its estimated cost, and the requests that fail.

The command measures all traffic for a while. With ``--requests``, it prints the proxies' records of single requests
instead, once or repeatedly.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.base.process import invocation
from meshkit.cli import console, exit_codes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation, Output
from meshkit.report import traffic_output
from meshkit.services.expose.requests.recorded_requests import RecordedRequest
from meshkit.services.expose.requests.request_listing import RequestReport

if TYPE_CHECKING:
    from meshkit.services.expose.traffic_flows import TrafficReport

app = App()
PRICE = "US dollars for each GiB that a cluster sends, or with FROM:TO, sends to one other cluster. Repeatable."
REQUESTS = "List recent failed, abandoned and slow requests, and what they share."
TOTAL = "Show the requests, bytes and cost since the proxies started, instead of rates."
FOLLOW = "With --requests, keep printing new ones until Ctrl-C. JSON has one line for each."
SINCE = "Period that --requests covers (default: 5m)."
TAIL = "Number of past requests that --requests lists (default: 5, or all in JSON)."

DEFAULT_TAIL = 5
"""So many requests fit below the first line on a terminal with 24 lines."""


@app.command()
def traffic(
    service: Annotated[
        str,
        typer.Argument(metavar="[SERVICE]", show_default=False, help="Exposure, as [NAMESPACE/]NAME (default: all)."),
    ] = "",
    *,
    requests: Annotated[bool, typer.Option("--requests", help=REQUESTS)] = False,
    total: Annotated[bool, typer.Option("--total", help=TOTAL)] = False,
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
      meshkit traffic --total                # what the traffic has cost so far
      meshkit traffic shop/web --requests    # which requests failed, and why
      meshkit traffic shop/web --requests --follow
      meshkit traffic --requests --since 15m --output json
      meshkit traffic backend --for 1m --output json
      meshkit traffic --price eks=0.05 --price eks:aks=0.02
    """
    if requests:
        others = {"--for": duration, "--price": price or None, "--price-file": price_file or None}
        if option := _find_given(others | {"--total": total or None}):
            raise UsageError(f"{option} doesn't apply to --requests", f"remove {option}; to set a period, use --since")
        _list_requests(federation, service, "5m" if since is None else since, output, follow=follow, tail=tail)
        return
    if option := _find_given({"--follow": follow or None, "--since": since, "--tail": tail}):
        raise UsageError(f"{option} needs --requests", hint="add --requests")
    prices = price or ()
    if duration is None:
        duration = "1s" if total else "5s"
    found = federation.mesh().traffic(service, duration=duration, prices=prices, price_file=price_file)
    _print_traffic(found, service, prices, output, total=total)
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=bool(found.missing))


def _find_given(options: Mapping[str, object]) -> str:
    return next((name for name, value in options.items() if value is not None), "")


def _list_requests(
    federation: ExistingFederation, service: str, since: str, output: str, *, follow: bool, tail: int | None
) -> None:

    printer = RequestPrinter(as_json=output == "json", tail=tail)
    if follow:
        with suppress(KeyboardInterrupt):
            federation.mesh().follow_requests(service, on_report=printer.print_update, since=since)
    else:
        printer.print_report(federation.mesh().requests(service, since=since))
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=printer.is_incomplete)


def _print_traffic(found: TrafficReport, service: str, prices: Sequence[str], output: str, *, total: bool) -> None:
    from meshkit.report import traffic_output

    if output == "json":
        console.print_json(traffic_output.as_json(found))
    elif found.flows and total:
        console.print_table(*traffic_output.totals_as_table(found))
        console.print_text(f"\n{traffic_output.describe_total_cost(found)}")
    elif found.flows:
        console.print_table(*traffic_output.as_table(found))
        notes = [*found.differing_pods, *traffic_output.describe_resets(found), traffic_output.describe_cost(found)]
        console.print_text("\n".join(["", *notes]))
        if found.unpriced:
            options = [*prices, *(f"{name}=0.09" for name in found.unpriced)]
            console.say(
                invocation.complete_hint(f"set US dollars per GiB: meshkit traffic --price {' --price '.join(options)}")
            )
        if found.differing_pods or any(flow.window.lost for flow in found.flows):
            command = " ".join(filter(None, ["meshkit traffic", service, "--requests"]))
            console.say(invocation.complete_hint(f"see which requests fail, and why: {command}"))
    elif service and not found.missing:
        console.say(f"no proxy imports {service}, so there is no traffic to count")
    elif not found.missing:
        console.say("no Service is exposed; to expose one, read: meshkit expose --help")
    if found.sites and output != "json":
        console.print_text("\nbetween sites and their hubs, which the cost doesn't include:")
        console.print_table(*traffic_output.sites_as_table(found, total=total))
    for place, reason in found.missing.items():
        console.say(f"{place}: the traffic from this namespace is not fully counted: {reason}")


class RequestPrinter:
    """Prints one report, or those of ``--follow``. ``tail`` limits the requests of the first one."""

    def __init__(self, *, as_json: bool, tail: int | None) -> None:
        self.is_incomplete = True
        self._as_json = as_json
        self._tail = DEFAULT_TAIL if tail is None and not as_json else tail
        self._is_first = True
        self._has_heading = False
        self._missing: set[str] = set()
        self._traits: dict[str, list[tuple[str, str]]] = {}

    def print_report(self, found: RequestReport) -> None:
        """Print what the requests share, and then the newest ones."""
        requests = traffic_output.list_requests(found)
        omitted = self._count_omitted(len(requests))
        if self._as_json:
            document = traffic_output.requests_as_json(found)
            console.print_json(document | {"requests": document["requests"][omitted:]})
        else:
            console.print_text("\n".join(traffic_output.describe_requests(found)))
            self._print_requests(requests[omitted:])
            if omitted:
                console.say(f"\nto list all {len(requests)} recorded requests, add --tail {len(requests)}")
        self._print_missing(found)

    def print_update(self, found: RequestReport) -> None:
        """Print the new requests, and a Service's summary whenever its most telling trait changes."""
        requests = traffic_output.list_requests(found)
        if self._is_first:
            requests = requests[self._count_omitted(len(requests)) :]
        if self._as_json:
            for each in requests:
                console.print_text(json.dumps(traffic_output.request_as_json(*each)))
        else:
            self._print_summaries(found)
            self._print_requests(requests)
        self._print_missing(found)
        if self._is_first and not requests:
            console.say("waiting for failed, abandoned and slow requests; press Ctrl-C to end")
        self._is_first = False

    def _count_omitted(self, number: int) -> int:
        return 0 if self._tail is None else max(number - self._tail, 0)

    def _print_summaries(self, found: RequestReport) -> None:
        for each in found.services:
            traits = [(trait.field, trait.value) for trait in each.traits[:1]]
            has_changed = bool(each.requests) and traits != self._traits.get(each.service)
            if has_changed:
                self._traits[each.service] = traits
            if has_changed or (self._is_first and len(found.services) == 1):
                console.print_text(traffic_output.describe_service(each, found.since_s))
        if self._is_first and not found.services:
            console.print_text("\n".join(traffic_output.describe_requests(found)))

    def _print_requests(self, requests: Sequence[tuple[str, RecordedRequest]]) -> None:
        if requests and not self._has_heading:
            console.print_text(f"\n{traffic_output.HEADING}")
            self._has_heading = True
        width = shutil.get_terminal_size((120, 24)).columns
        for service, request in requests:
            console.print_text(
                traffic_output.format_request(service, request, width, with_hops=console.settings.verbose)
            )

    def _print_missing(self, found: RequestReport) -> None:
        if found.missing.keys() != self._missing:
            console.say("\n".join(traffic_output.describe_missing(found)) or "all proxies can be read again")
            for hint in found.hints:
                console.print_hint(hint)
        self._missing = set(found.missing)
        self.is_incomplete = bool(found.missing)
