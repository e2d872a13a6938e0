"""Define the options for probes without a federation, and find the clusters of a run."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import terminal
from meshkit.cli.any_clusters import AnyClusters
from meshkit.cli.shared_options import Yes

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AbstractContextManager

    from meshkit.api.plain_probes import PlainRun
    from meshkit.mesh.federation.caller import Caller
    from meshkit.probes.plain.settings import AgentSettings
    from meshkit.probes.specs.request import Pace, ProbeRequest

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
        from meshkit.probes.plain.settings import AgentSettings

        return AgentSettings(self.via, self.image, self.source_ranges)

    def attend(self) -> AbstractContextManager[Caller]:
        """Return the caller of an operation on plain clusters."""
        return terminal.attend(yes=self.yes, timeout=TIMEOUT)

    def require_defaults(self) -> None:
        """Raise UsageError for options that a federation would ignore."""
        refuse_in_federation(via=self.via != "auto", image=self.image, source_range=self.source_ranges)

    def find_run(
        self, clusters: AnyClusters, wanted: ProbeRequest, timing: Pace, expect: Sequence[str] = ()
    ) -> PlainRun | None:
        """Return a run on plain clusters, or None if a federation or only this machine sends the probes."""
        from meshkit.api.plain_probes import PlainRun

        is_local = wanted.is_local and not (clusters.contexts or clusters.tags)
        if not is_local and (choice := clusters.find_plain(wanted.places)):
            return PlainRun(choice, wanted, timing, self.settings, expect)
        self.require_defaults()
        return None


def refuse_in_federation(**options: object) -> None:
    """Raise UsageError if one of these options is set."""
    for option in (f"--{name.replace('_', '-')}" for name, value in options.items() if value):
        hint = f"remove {option}, or ignore the federation with --no-mesh and --context"
        raise UsageError(f"{option} applies only to clusters without a federation", hint=hint)
