"""Define options that several commands share.

A single option is an annotated type. Options that belong together are a class, such as those that select a
federation. ``AnyClusters`` is for the commands that work on a federation and on plain clusters.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from meshkit.cli import completion, terminal

if TYPE_CHECKING:
    from meshkit.api.mesh import Mesh
    from meshkit.api.plain_clusters import AnyChoice, ClusterChoice
    from meshkit.base.model.federation import Federation
    from meshkit.mesh.federation.context import Context
    from meshkit.mesh.federation.desired.federation_lookup import FederationChoice
    from meshkit.mesh.federation.state_directory import State

Output = Annotated[Literal["table", "json"], typer.Option("--output", "-o", help="Output format.")]
Tags = Annotated[
    list[str] | None,
    typer.Option(
        "--tag",
        metavar="NAME=VALUE",
        help="Tag that the clusters must have, such as env=prod. Repeatable.",
        autocompletion=completion.tags,
    ),
]
PassphraseFile = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE",
        help="File with the CA key's passphrase (default: $MESHKIT_CA_PASSPHRASE, or no passphrase).",
    ),
]
BackupPassphraseFile = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="File with the backup's passphrase (default: $MESHKIT_CA_PASSPHRASE, or ask)."),
]
Timeout = Annotated[str, typer.Option(metavar="TIME", help="Timeout for each wait, such as 90s or 10m.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Show the changes without making them.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Skip the confirmation.")]
Skip = Annotated[
    list[str] | None,
    typer.Option(
        "--skip",
        metavar="NAME",
        help="Datacenter whose cluster stays untouched, even if it is reachable. Repeatable.",
        autocompletion=completion.datacenters,
    ),
]
SkipUnreachable = Annotated[
    bool, typer.Option("--skip-unreachable", help="Continue without unreachable clusters, which stay as they are.")
]
Source = Annotated[
    str,
    typer.Argument(
        metavar="SOURCE", help="Caller as CLUSTER/NAMESPACE, a site, a service with a sidecar, or '*' for all."
    ),
]
Destination = Annotated[
    str,
    typer.Argument(
        metavar="DESTINATION", help="Service as [CLUSTER/]NAMESPACE/NAME, a service with a sidecar, or '*' for all."
    ),
]


@dataclass(frozen=True)
class ExistingFederation:
    """Options that select a federation by name or by the contexts of its clusters."""

    name: Annotated[
        str,
        typer.Option("--federation", metavar="NAME", help="Name of the federation (default: your only federation)."),
    ] = ""
    contexts: Annotated[
        list[str],
        typer.Option(
            "--context",
            metavar="CONTEXT",
            help="Kubeconfig context of a cluster in the federation (default: all clusters). Repeatable.",
            autocompletion=completion.contexts,
        ),
    ] = field(default_factory=list)
    namespace: Annotated[
        str,
        typer.Option(
            "--consul-namespace",
            metavar="NAMESPACE",
            help="Consul's namespace, if you use --context (default: consul).",
        ),
    ] = ""

    def mesh(self, **options: Any) -> Mesh:
        """Return the federation as in the Python API. ``options`` are those of ``terminal.attend``."""
        return terminal.TerminalFleet(**options).mesh(self.name, contexts=self.contexts, namespace=self.namespace)

    def find(self, *, partial: bool = False) -> tuple[Federation, State]:
        """Return the federation and its state. ``partial`` leaves out datacenters without a context."""
        with terminal.attend() as caller:
            return self.choice.find(caller, partial=partial)

    @contextmanager
    def open(self, *, timeout_s: float = 60.0, partial: bool = False) -> Iterator[Context]:
        """Find the federation and connect to it, for operations that the Python API doesn't offer."""
        with (
            terminal.attend(timeout=timeout_s) as caller,
            caller.connect(*self.choice.find(caller, partial=partial)) as context,
        ):
            yield context

    @contextmanager
    def read(self) -> Iterator[Context]:
        """Connect to the federation for a command that changes nothing."""
        with terminal.attend() as caller, self.choice.read(caller) as context:
            yield context

    @property
    def choice(self) -> FederationChoice:
        """Return the options for the search for the federation."""
        from meshkit.mesh.federation.desired.federation_lookup import FederationChoice

        return FederationChoice(self.name, self.contexts, self.namespace)


@dataclass(frozen=True)
class FederationSettings:
    """Options with the desired state of a federation."""

    file: Annotated[
        str,
        typer.Option("--file", "-f", metavar="FILE", help="mesh.yaml that describes the federation, or - for stdin."),
    ] = ""
    federation: Annotated[
        str,
        typer.Option(
            metavar="NAME",
            help="Name of the federation (default: the federation of the named clusters, your only federation if "
            "you name no clusters, or else mesh).",
        ),
    ] = ""
    primary: Annotated[str, typer.Option(metavar="NAME", help="Primary datacenter (default: the first cluster).")] = ""
    namespace: Annotated[
        str,
        typer.Option(
            "--consul-namespace",
            metavar="NAMESPACE",
            help="Kubernetes namespace for Consul (default: consul).",
        ),
    ] = ""
    chart: Annotated[
        str,
        typer.Option(
            metavar="light|official|PATH",
            help="Consul chart: light (meshkit's own), official or hashicorp (with sidecar injection), or the path of "
            "a directory or .tgz file. You can't change it later (default: light).",
        ),
    ] = ""
    chart_version: Annotated[
        str,
        typer.Option(
            metavar="VERSION", help="Version of the official chart in a new federation (default: the newest)."
        ),
    ] = ""
    chart_repo: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="Repository of the official chart, https:// or oci:// (default: HashiCorp's repository).",
        ),
    ] = ""
    image_registry: Annotated[
        str,
        typer.Option(metavar="HOST[/PATH]", help="Registry mirror for all images (default: the images' registries)."),
    ] = ""
    servers: Annotated[
        int | None,
        typer.Option(
            metavar="N",
            help="Consul servers in each datacenter: 1, 3 or 5 (default: 3 in new clusters with 3 or more nodes, "
            "otherwise 1).",
        ),
    ] = None
    gateways: Annotated[
        int | None,
        typer.Option(
            metavar="N",
            help="Mesh gateways in each datacenter, up to 20 (default: 2 in new clusters with 2 or more nodes, "
            "otherwise 1).",
        ),
    ] = None
    gateway_internal: Annotated[
        bool | None,
        typer.Option(
            "--internal-gateways/--public-gateways",
            help="Private or public load balancers for mesh gateways (default: as in the federation, at first public). "
            "Private load balancers work only if the clouds' networks are connected.",
            show_default=False,
        ),
    ] = None
    gateway_source_ranges: Annotated[
        list[str],
        typer.Option(
            "--gateway-source-range",
            metavar="CIDR",
            help="CIDR that may connect to the gateways' load balancers (default: as in the federation, at first any). "
            "Repeatable.",
        ),
    ] = field(default_factory=list)
    admit_all_pods: Annotated[
        bool | None,
        typer.Option(
            "--admit-all-pods/--no-admit-all-pods",
            help="Access to exposed and exported Services for all pods of a cluster that doesn't enforce "
            "NetworkPolicies (default: as before, at first off).",
            show_default=False,
        ),
    ] = None
    ca_passphrase_file: PassphraseFile = None

    @property
    def given(self) -> dict[str, Any]:
        """Return the settings that the user passed, by field name in ``Datacenter`` or ``Federation``."""
        other = {"file", "federation", "ca_passphrase_file"}
        values = {name: tuple(value) if isinstance(value, list) else value for name, value in vars(self).items()}
        return {name: value for name, value in values.items() if name not in other and value not in (None, "", ())}


@dataclass(frozen=True)
class ChangeOptions:
    """Options of every command that changes a cluster."""

    dry_run: DryRun = False
    output: Output = "table"


@dataclass(frozen=True)
class ExecutionOptions(ChangeOptions):
    """Options of commands that change clusters step by step."""

    yes: Yes = False
    timeout: Timeout = "10m"


@dataclass(frozen=True)
class RolloutOptions:
    """Options for the order in which a command changes datacenters."""

    canary: Annotated[str, typer.Option(metavar="NAME", help="Datacenter to change first (default: the primary).")] = ""
    parallel: Annotated[
        int,
        typer.Option(metavar="NUMBER", min=1, help="Number of secondary datacenters to change at the same time."),
    ] = 1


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
