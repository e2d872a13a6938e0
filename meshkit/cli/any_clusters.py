"""Define the options of commands that work on a federation and on plain clusters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import completion
from meshkit.cli.shared_options import ExistingFederation, Tags

if TYPE_CHECKING:
    from meshkit.api.plain_clusters import ClusterChoice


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

    def find_plain(self, named: Sequence[str] = (), *, partial: bool = False) -> ClusterChoice | None:
        """Return the choice of plain clusters, or None for a federation.

        ``named`` are the clusters in the command's arguments. They count as contexts if there is no federation.
        """
        from meshkit.api.plain_clusters import ClusterChoice
        from meshkit.mesh.federation.desired import federation_lookup

        if self.tags or self.no_mesh:
            if self.name:
                raise UsageError("--federation can't be combined with --tag or --no-mesh", hint="remove --federation")
            return ClusterChoice(self.contexts or (() if self.tags else named), self.tags or (), self.namespace)
        if self.name:
            return None
        if self.contexts:
            choice = ClusterChoice(self.contexts, (), self.namespace)
            return None if choice.is_federation(partial=partial) else choice
        if named:
            return None if federation_lookup.find("") else ClusterChoice(named, (), self.namespace)
        if federation_lookup.find_everywhere(
            "", note="without a federation, select any clusters with --context or --tag"
        ):
            return None
        hint = "select any clusters with --context or --tag. To list your clusters, run: meshkit discover"
        raise UsageError("found no federation, and no clusters are selected", hint=hint)
