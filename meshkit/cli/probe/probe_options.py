"""Define the options that several probe commands share.

Each dataclass is a group of options, which a command takes as one parameter. ``AgentOptions`` apply only to clusters
without a federation, where meshkit starts the agents itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import completion, terminal
from meshkit.cli.shared_options import Yes

if TYPE_CHECKING:
    from contextlib import AbstractContextManager

    from meshkit.mesh.federation.caller import Caller
    from meshkit.probes.plain.plain_settings import AgentSettings

Form = Literal["table", "json", "junit", "html", "csv"]
By = Annotated[
    Literal["node", "zone"] | None,
    typer.Option(
        "--by",
        metavar="UNIT",
        help="Unit of the results of probes from every node: node or zone (default: one pod probes for its cluster).",
    ),
]
Rate = Annotated[float | None, typer.Option(metavar="N", help="Probes of each kind per second, instead of --interval.")]
Retries = Annotated[
    int, typer.Option(metavar="N", help="Further attempts of a failed probe. A later success still counts as loss.")
]
Details = Annotated[bool, typer.Option("--details", help="Also show the table with all figures of each probe.")]


@dataclass(frozen=True)
class DatacenterOptions:
    """Options that select pairs of datacenters."""

    sources: Annotated[
        list[str],
        typer.Option(
            "--from",
            metavar="DATACENTER",
            help="Source of the probes (default: all datacenters). Repeatable.",
            autocompletion=completion.sources,
        ),
    ] = field(default_factory=list)
    destinations: Annotated[
        list[str],
        typer.Option(
            "--to",
            metavar="DATACENTER",
            help="Destination of the probes (default: all datacenters). Repeatable.",
            autocompletion=completion.datacenters,
        ),
    ] = field(default_factory=list)


@dataclass(frozen=True)
class Selection(DatacenterOptions):
    """Arguments and options that select probes."""

    source: Annotated[
        str,
        typer.Argument(
            metavar="[SOURCE]",
            help="Source: a datacenter (aks), a service (aks/frontend), a namespace that calls an exposure "
            "(aks/shop), or local for this machine (default: all datacenters).",
            autocompletion=completion.sources,
        ),
    ] = ""
    destination: Annotated[
        str,
        typer.Argument(
            metavar="[DESTINATION]",
            help="Destination: a datacenter (eks), a service (eks/backend), an exposure or export (eks/shop/web), "
            "host:port or a URL (default: all datacenters).",
            autocompletion=completion.datacenters,
        ),
    ] = ""
    mechanism: Annotated[
        str,
        typer.Option(
            metavar="NAME",
            help="Probe mechanism: tcp, tls, http, grpc, postgres, mysql, redis, dns, udp, icmp or path "
            "(default: depends on the destination).",
            autocompletion=completion.mechanisms,
        ),
    ] = ""
    target: Annotated[
        list[str],
        typer.Option(
            metavar="KEY=VALUE", help="Field of the mechanism, such as port=5432 or auth.bearer.env=TOKEN. Repeatable."
        ),
    ] = field(default_factory=list)
    path: Annotated[
        str, typer.Option("--path", metavar="PATH", help="Path of HTTP requests to an exposure or export (default: /).")
    ] = ""
    layers: Annotated[
        list[str],
        typer.Option(
            "--layer",
            metavar="LAYER",
            help="Layer to probe: network, gateway, rpc or mesh (default: all). Repeatable.",
            autocompletion=completion.layers,
        ),
    ] = field(default_factory=list)
    identity: Annotated[
        str,
        typer.Option(
            "--identity",
            metavar="SERVICE",
            help="Service whose identity the probe uses (default: the source service or mesh probe).",
        ),
    ] = ""

    @property
    def ends(self) -> tuple[Sequence[str], Sequence[str]]:
        """Return the sources and the destinations, from the arguments or the options."""
        sources = _get_either(self.source, self.sources, "SOURCE", "--from")
        return sources, _get_either(self.destination, self.destinations, "DESTINATION", "--to")

    @property
    def settings(self) -> dict[str, Any]:
        """Return the other options by name."""
        if self.path and not any("/" in each and "://" not in each for each in self.ends[1]):
            raise UsageError("--path applies only to exposures and exports", hint="use a URL as the destination")
        mechanism = self.mechanism or ("http" if self.path else "")
        target = [*self.target, f"url={self.path}"] if self.path else self.target
        return {"mechanism": mechanism, "target": target, "layers": self.layers, "identity": self.identity}


@dataclass(frozen=True)
class PaceOptions:
    """Options for the interval, the timeout and the end of a run. Some defaults depend on the mechanism."""

    count: Annotated[
        int | None,
        typer.Option(metavar="N", help="Number of probes of each kind (default: 20, or 5 for all layers of a mesh)."),
    ] = None
    interval: Annotated[str, typer.Option(metavar="TIME", help="Time between two probes (default: 200ms).")] = ""
    duration: Annotated[
        str, typer.Option("--for", metavar="TIME", help="Duration of the run, such as 60s or 5m, instead of --count.")
    ] = ""
    rate: Rate = None
    timeout: Annotated[str, typer.Option(metavar="TIME", help="Timeout of a probe (default: 3s).")] = ""
    retries: Retries = 0


@dataclass(frozen=True)
class ReportOptions:
    """Options for the report of a run."""

    expect: Annotated[
        list[str],
        typer.Option(
            metavar="CONDITIONS",
            help="Conditions for the results, such as 'p99<120ms, loss<0.1%'. If a condition isn't met, the exit code "
            "is 1. Repeatable.",
        ),
    ] = field(default_factory=list)
    output: Annotated[Form, typer.Option("--output", "-o", help="Output format.")] = "table"
    file: Annotated[
        Path | None, typer.Option("--write", "-w", metavar="FILE", help="File for the output (default: stdout).")
    ] = None


def _get_either(argument: str, option: Sequence[str], name: str, flag: str) -> Sequence[str]:
    if argument and option:
        raise UsageError(f"{name} can't be combined with {flag}", hint=f"remove {name} or {flag}")
    return (argument,) if argument else option


TIMEOUT = "5m"
"""Timeout for pulling an image, and for creating a load balancer."""


@dataclass(frozen=True)
class AgentOptions:
    """Options for the agents that meshkit starts in clusters without a federation."""

    via: Annotated[
        Literal["auto", "pods", "internal", "public"],
        typer.Option(
            metavar="ROUTE",
            help="Route between clusters without a federation: pods for pod addresses, internal or public for load "
            "balancers, or auto, which creates no public one.",
        ),
    ] = "auto"
    source_ranges: Annotated[
        list[str],
        typer.Option(
            "--source-range",
            metavar="CIDR",
            help="CIDR that may connect to the agents' load balancers (default: any). Repeatable.",
        ),
    ] = field(default_factory=list)
    image: Annotated[
        str,
        typer.Option(
            "--image",
            metavar="IMAGE",
            help="Image with Python 3.11 or later, for agents without a federation "
            "(default: python:3.13.17-slim-trixie).",
        ),
    ] = ""
    yes: Yes = False

    @property
    def settings(self) -> AgentSettings:
        """Return the checked options."""
        from meshkit.probes.plain.plain_settings import AgentSettings

        return AgentSettings(self.via, self.image, self.source_ranges)

    def attend(self) -> AbstractContextManager[Caller]:
        """Return the caller of an operation that may start pods."""
        return terminal.attend(yes=self.yes, timeout=TIMEOUT)
