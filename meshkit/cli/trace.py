"""``meshkit trace``: find the broken hop between a workload and its destination."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from meshkit.base.errors import MeshkitError
from meshkit.cli import completion, console, exit_codes, terminal
from meshkit.cli.command_classes import App, Command
from meshkit.cli.shared_options import ExistingFederation, Yes

if TYPE_CHECKING:
    from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
    from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions

app = App()

URL_WITH_SECRETS = re.compile(r"([^/@?]*://).*[@?;].*", re.DOTALL)
HEADER_OPTIONS = ("-H", "--header")

Source = Annotated[
    str,
    typer.Argument(
        metavar="SOURCE",
        help="Workload or pod that connects, as NAME, KIND/NAME, NAMESPACE/NAME or CONTEXT/NAMESPACE/NAME. "
        "In a federation also DATACENTER/SERVICE, or CLUSTER/NAMESPACE for the caller of an exposed Service.",
        autocompletion=completion.parties,
    ),
]
Destination = Annotated[
    str,
    typer.Argument(
        metavar="DESTINATION",
        help="URL, HOST:PORT[/PATH], pod/NAME[:PORT], or a Service with an optional :PORT, as NAME, svc/NAME, "
        "NAMESPACE/NAME or CONTEXT/NAMESPACE/NAME. In a federation also DATACENTER/SERVICE.",
        autocompletion=completion.parties,
    ),
]
Headers = Annotated[
    list[str] | None,
    typer.Option(
        "--header",
        "-H",
        metavar="HEADER",
        help="Request header as 'NAME: VALUE', or @FILE with one header on each line (@- for stdin). "
        "'NAME:' removes a default header. Repeatable.",
    ),
]
ByName = Annotated[
    bool, typer.Option("--by-name", help="Also check that the source can resolve the destination with DNS.")
]
Output = Annotated[Literal["table", "json", "html"], typer.Option("--output", "-o", help="Output format.")]


class TraceCommand(Command):
    """A command whose errors can't quote the password of a URL, wherever the user put the URL."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments with placeholders for such URLs, and then restore only the destination."""
        hidden = []
        for before, argument in zip(("", *args), args, strict=False):
            is_header = before in HEADER_OPTIONS or argument.startswith(HEADER_OPTIONS)
            url = None if is_header else URL_WITH_SECRETS.fullmatch(argument)
            hidden.append(f"{url[1]}..." if url else argument)
        originals = dict(zip(hidden, args, strict=True))
        rest = super().parse_args(ctx, hidden)
        if destination := originals.get(ctx.params.get("destination")):
            ctx.params["destination"] = destination
        return list(rest)


@dataclass(frozen=True)
class Clusters(ExistingFederation):
    """Options that select a federation, or the clusters to search for the destination."""

    contexts: Annotated[
        list[str],
        typer.Option(
            "--context",
            metavar="CONTEXT",
            help="Cluster of a source without a context (default: the current context), another cluster to search "
            "for the destination, or a cluster of the federation. Repeatable.",
            autocompletion=completion.contexts,
        ),
    ] = field(default_factory=list)
    namespace: Annotated[
        str,
        typer.Option(
            "--namespace",
            "-n",
            "--consul-namespace",
            metavar="NAMESPACE",
            help="Namespace of arguments such as deploy/NAME and svc/NAME (default: the context's namespace). "
            "In a federation, Consul's namespace, if you use --context (default: consul).",
        ),
    ] = ""


@dataclass(frozen=True)
class PlainOptions:
    """Options of traces without a federation."""

    via: Annotated[
        Literal["auto", "ephemeral", "stand-in", "objects"],
        typer.Option(help="Way to test the path. auto uses the first one that the cluster allows."),
    ] = "auto"
    image: Annotated[
        str,
        typer.Option(
            "--image", metavar="IMAGE", help="Image with Python 3.11 or later (default: python:3.13.17-slim-trixie)."
        ),
    ] = ""
    ca_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="CA certificates that the application trusts, in PEM format.")
    ] = None
    timeout: Annotated[str, typer.Option(metavar="TIME", help="Time to wait for each response.")] = "5s"
    watch: Annotated[
        bool, typer.Option("--watch", help="Repeat the request until it fails or is slow, then diagnose.")
    ] = False
    duration: Annotated[str, typer.Option("--for", metavar="TIME", help="Longest time to watch (default: 24h).")] = ""
    idle: Annotated[str, typer.Option(metavar="TIME", help="Pause after which a connection must still work.")] = ""
    connections: Annotated[
        int | None, typer.Option(metavar="N", help="Connections to hold open at once, to find limits of NAT gateways.")
    ] = None

    def parse(self, path: str, headers: list[str]) -> TraceOptions:
        """Return the options of the trace, or raise UsageError."""
        from meshkit.api.traces.trace_options import parse_options

        return parse_options(
            path=path,
            headers=headers,
            via=self.via,
            image=self.image,
            ca_file=self.ca_file,
            timeout=self.timeout,
            watch=self.duration or ("24h" if self.watch else 0),
            idle=self.idle or 0,
            connections=self.connections or 0,
        )


@app.command(cls=TraceCommand)
def trace(
    source: Source,
    destination: Destination,
    *,
    path: Annotated[str, typer.Option(metavar="PATH", help="URL path of the request.")] = "/",
    headers: Headers = None,
    by_name: ByName = False,
    plain: PlainOptions,
    yes: Yes = False,
    federation: Clusters,
    output: Output = "table",
) -> None:
    """Find out why a workload can't reach a destination. Works on any cluster.

    The command sends requests from the source pod's network, and reads the objects on the path. It reports the first
    broken hop with the evidence and a fix, and lists everything that could not be checked. With --verbose, it also
    lists its measurements.

    Without a federation, it asks before it adds an ephemeral container to the pod. If you may not do that, it uses a
    temporary stand-in pod, or only reads objects. Traces through a federation change nothing. If the destination is an
    imported Service, the trace continues to the cluster that serves it.

    The exit code is 1 if the path is broken or could not be tested, or if --watch ends with a problem. It is 3 if a
    cluster is unreachable. Otherwise, warnings don't change the exit code.

    \b
    Examples:
      meshkit trace deploy/frontend svc/backend -n shop
      meshkit trace deploy/frontend postgres://app@db:5432/orders -n shop
      meshkit trace shop/frontend grpc://payments:50051 --context eks
      meshkit trace eks/shop/frontend http://backend.example:8080 --context aks
      meshkit trace eks/shop/frontend aks/shop/backend:8080
      meshkit trace eks/shop/frontend db.example:5432 --watch
      meshkit trace deploy/frontend http://backend/orders -H 'Host: shop.example'
      meshkit trace aks/shop eks/shop/backend -H @headers.txt
      meshkit trace eks/frontend aks/backend --path /healthz --output html > trace.html
    """
    from meshkit.api.traces import tracers

    options = plain.parse(path, headers or [])
    with terminal.attend(yes=yes) as user:
        caller = replace(user, confirm=partial(_confirm, yes=yes))
        diagnosis = tracers.trace_any(caller, source, destination, federation.choice, options, by_name=by_name)
    _print(diagnosis, output)
    exit_codes.exit_unless_healthy(
        has_failed=diagnosis.verdict in ("broken", "unknown")
        or bool(options.watch_s and diagnosis.verdict == "degraded"),
        is_unreachable=diagnosis.cause is not None and diagnosis.cause.code == exit_codes.CLUSTER_UNREACHABLE,
    )


def _confirm(question: str, *, yes: bool) -> None:
    """Raise MeshkitError on "no", so that a trace can continue without a container in the destination pod."""
    try:
        terminal.confirm(question, yes=yes)
    except typer.Abort:
        raise MeshkitError("canceled", hint="leave the pod unchanged with --via stand-in or --via objects") from None


def _print(diagnosis: Diagnosis, output: str) -> None:
    from meshkit.report import trace_output
    from meshkit.report.html.trace_page import as_html

    if output == "json":
        console.print_json(trace_output.as_json(diagnosis))
    elif output == "html":
        typer.echo(as_html(diagnosis))
    else:
        console.print_text(trace_output.as_text(diagnosis, verbose=console.settings.verbose))
