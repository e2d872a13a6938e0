"""Define the options of commands that work on a federation and on plain clusters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.cli import completion
from meshkit.cli.shared_options import ExistingFederation, Tags

if TYPE_CHECKING:
    from meshkit.api.plain_clusters import AnyChoice, ClusterChoice


@dataclass(frozen=True)
class AnyClusters(ExistingFederation):
    """Options that select a federation, or clusters without one."""

    contexts: Annotated[
        list[str],
        typer.Option(
            "--context",
            metavar="CONTEXT",
            help="Kubeconfig context of a cluster, which needs no federation (default: your federation). Repeatable.",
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
            help="Namespace of the probe agents (default: consul in a federation, otherwise meshkit-probes for "
            "schedules and default for temporary pods).",
        ),
    ] = ""
    tags: Tags = None
    no_mesh: Annotated[
        bool, typer.Option("--no-mesh", help="Ignore that the clusters are in a federation. --tag implies this.")
    ] = False

    @property
    def any_choice(self) -> AnyChoice:
        """Return the options as the package ``api`` takes them."""
        from meshkit.api.plain_clusters import AnyChoice

        return AnyChoice(self.name, self.contexts, self.tags or (), self.namespace, self.no_mesh)

    def find_plain(self, named: Sequence[str] = (), *, partial: bool = False) -> ClusterChoice | None:
        """Return the choice of plain clusters, or None for a federation."""
        return self.any_choice.find_plain(named, partial=partial)
