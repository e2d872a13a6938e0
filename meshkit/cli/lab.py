"""``meshkit lab``: run local clusters with an emulated WAN between them.

The subcommands create and delete clusters, and change or break the links between them. This module has the options
for links and traffic, then the subcommands, and then the tables and the JSON that they print.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from meshkit.base.config.units import format_duration, format_rate
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import Output
from meshkit.lab.lab import ClusterStatus
from meshkit.lab.toolchain import LAB
from meshkit.lab.traffic import traffic_settings
from meshkit.lab.wan import Link
from meshkit.report.formatting import Table

if TYPE_CHECKING:
    from meshkit.lab import wan

MAX_DURATION_S = 3600.0


@dataclass(frozen=True)
class LinkOptions:
    """Options that change a network link."""

    delay: Annotated[str | None, typer.Option(metavar="TIME", help="One-way delay, such as 35ms or 0.2s.")] = None
    jitter: Annotated[
        str | None, typer.Option(metavar="TIME", help="Maximum random deviation from the delay, such as 2ms.")
    ] = None
    loss: Annotated[
        str | None, typer.Option(metavar="PERCENT", help="Packet loss in each direction, such as 0.1%.")
    ] = None
    mtu: Annotated[str | None, typer.Option(metavar="BYTES", help="Largest packet size, from 576 to 1500.")] = None
    rate: Annotated[
        str | None, typer.Option("--rate", metavar="RATE", help="Bandwidth in each direction, such as 40mbit, or off.")
    ] = None

    def parse(self) -> wan.LinkChange:
        """Return the options as a change of a link. Raise UsageError if an option is invalid."""
        from meshkit.lab import wan

        return wan.LinkChange(
            delay_s=None if self.delay is None else wan.parse_delay(self.delay),
            jitter_s=None if self.jitter is None else wan.parse_delay(self.jitter, "--jitter"),
            loss=None if self.loss is None else wan.parse_loss(self.loss),
            mtu=None if self.mtu is None else wan.parse_mtu(self.mtu),
            rate=None if self.rate is None else wan.parse_rate(self.rate),
        )


@dataclass(frozen=True)
class TrafficOptions:
    """Options that change the firewall, the load balancers, the routes, the restrictions and the API path."""

    firewall: Annotated[
        bool | None,
        typer.Option(
            "--firewall/--no-firewall", help="Firewall like a cloud's (default: off, or the cluster's current setting)."
        ),
    ] = None
    open_port: Annotated[
        list[str] | None,
        typer.Option(metavar="PORT", help="Pod port to open in the firewall, such as 8080 or 8301/udp. Repeatable."),
    ] = None
    open_api_server: Annotated[
        bool, typer.Option("--open-api-server", help="Firewall rule that lets other clusters reach the API server.")
    ] = False
    load_balancer_delay: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="Time until load balancers use a new ready pod, such as 30s. 0s is off."),
    ] = None
    routed_pods: Annotated[
        bool | None,
        typer.Option(
            "--routed-pods/--no-routed-pods",
            help="Routes to the pods of other clusters, as with a VPN (default: off, or the current setting).",
        ),
    ] = None
    strict: Annotated[
        bool | None,
        typer.Option(
            "--strict/--no-strict", help="Restrictions of managed clusters (default: off, or the current setting)."
        ),
    ] = None

    api_delay: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="One-way delay between this machine and the API server, such as 40ms."),
    ] = None
    api_drop_every: Annotated[
        int | None,
        typer.Option(
            metavar="COUNT", min=0, help="Number of new connections to the API server of which one is lost. 0 is off."
        ),
    ] = None
    api_cut_every: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="Time between resets of all connections to the API server. 0s is off."),
    ] = None

    def parse(self) -> traffic_settings.SettingsChange:
        """Return the options as a change of a cluster's settings. Raise UsageError if an option is invalid."""
        from meshkit.base.config import units
        from meshkit.lab import wan
        from meshkit.lab.traffic import traffic_settings

        openings = traffic_settings.Openings(api_server=self.open_api_server)
        for port in self.open_port or ():
            openings |= traffic_settings.parse_port(port)
        delay = self.load_balancer_delay
        delay_s = (
            None
            if delay is None
            else units.parse_duration_option("--load-balancer-delay", delay, least_s=0, most_s=MAX_DURATION_S)
        )
        cuts = self.api_cut_every
        return traffic_settings.SettingsChange(
            firewall=self.firewall,
            openings=openings,
            load_balancer_delay_s=delay_s,
            routed_pods=self.routed_pods,
            strict=self.strict,
            api_delay_s=None if self.api_delay is None else wan.parse_delay(self.api_delay, "--api-delay"),
            api_drop_every=self.api_drop_every,
            api_cut_every_s=None
            if cuts is None
            else units.parse_duration_option("--api-cut-every", cuts, least_s=0, most_s=MAX_DURATION_S),
        )


app = App(
    name="lab",
    help="Run local clusters with an emulated WAN between them. Needs Linux and root.",
)


def _clusters(incomplete: str) -> list[str]:
    """Complete the names of the lab's clusters."""
    from meshkit.lab import cluster_registry

    return [cluster.name for cluster in cluster_registry.list_clusters() if cluster.name.startswith(incomplete)]


def _places(incomplete: str) -> list[str]:
    """Complete the names of the lab's clusters, zones and nodes."""
    from meshkit.lab import cluster_registry, topology

    names = (place.name for place in topology.list_places(cluster_registry.list_clusters()))
    return [name for name in names if name.startswith(incomplete)]


First = Annotated[str, typer.Argument(metavar="NAME", help="Cluster, zone or node.", autocompletion=_places)]
Second = Annotated[
    str | None,
    typer.Argument(
        metavar="[NAME]", help="Other end (default for a zone or node: all addresses).", autocompletion=_places
    ),
]
Nodes = Annotated[
    list[str], typer.Argument(metavar="NODE...", help="Nodes, zones or whole clusters.", autocompletion=_places)
]


@app.command()
def up(
    names: Annotated[
        list[str], typer.Argument(metavar="NAME...", help="Names of the clusters and their kubeconfig contexts.")
    ],
    *,
    nodes: Annotated[
        int | None,
        typer.Option(
            metavar="COUNT", help="Nodes in each cluster, in up to three zones (default: 1, or the current number)."
        ),
    ] = None,
    options: LinkOptions,
    traffic: TrafficOptions,
) -> None:
    """Start Kubernetes clusters and connect them with an emulated WAN.

    Running clusters don't restart, and keep the settings that you don't pass. Link options apply to new links and to
    the links between the named clusters. New links have no delay and no loss by default. The first run also installs
    the tools, like meshkit lab tools.

    With --firewall, the API server reaches pods only on ports 443, 4443, 6443, 8443, 9443, 10250 and 10251. Other
    clusters can't reach the API server, and UDP between pods works only on port 53. --open-port and --open-api-server
    add rules. --firewall removes the rules that earlier commands added.

    With --strict, the clusters have restrictions of AKS, EKS and GKE. They protect kube-system, enforce Pod Security,
    and raise resource requests. They refuse wildcard tolerations, mutating webhooks and Services with equal selectors.
    Nodes have a DNS cache, and NetworkPolicies a limit on ports. Kubelets evict pods with full volumes, and update
    mounted files only once a minute. Turning this on or off restarts the API servers and the kubelets.

    The options --api-delay, --api-drop-every and --api-cut-every make the path from this machine to the API servers
    slow and unreliable, like a VPN. They also affect kubectl and Helm.

    The clusters support load balancers, volumes, jobs, exec, logs and port-forward. They enforce NetworkPolicies.
    They have no internet access, so pods can use only images that are on the node.

    \b
    Examples:
      meshkit lab up aks eks
      meshkit lab up aks eks --nodes 3
      meshkit lab up aks eks --delay 35ms --jitter 2ms --loss 0.1%
      meshkit lab up aks eks --firewall --load-balancer-delay 30s
      meshkit lab up aks eks --open-port 8080 --open-api-server
      meshkit lab up aks eks --routed-pods
      meshkit lab up aks eks --strict
      meshkit lab up aks eks --api-delay 40ms --api-drop-every 15
    """
    from meshkit.cli import console
    from meshkit.lab import lab

    change = options.parse()
    traffic_change = traffic.parse()
    with console.narrator() as observe:
        lab.up(names, change, observe, traffic=traffic_change, node_count=nodes)


@app.command()
def down(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[NAME...]", help="Clusters to remove (default: all).", autocompletion=_clusters),
    ] = None,
) -> None:
    """Remove clusters with their kubeconfig contexts and loaded images. Installed tools stay.

    \b
    Examples:
      meshkit lab down eks     # one cluster
      meshkit lab down         # all clusters
    """
    from meshkit.base.events import Note
    from meshkit.cli import console
    from meshkit.lab import lab

    with console.narrator() as observe:
        if not lab.down(names or (), observe):
            observe(Note("the lab has no clusters"))


@app.command()
def status(output: Output = "table") -> None:
    """Show the clusters with their state, settings and log folder, their nodes, and the links.

    \b
    Examples:
      meshkit lab status
      meshkit lab status --output json
    """
    from meshkit.cli import console
    from meshkit.lab import lab, wan

    clusters = lab.status()
    links = wan.links() if wan.is_running() else {}
    if output == "json":
        console.print_json(create_document(clusters, links))
        return
    console.print_table(*cluster_table(clusters))
    if (paths := _api_path_table(clusters))[1]:
        console.print_table(*paths)
    if any(len(cluster.nodes) > 1 for cluster in clusters):
        console.print_table(*_node_table(clusters))
    if links:
        console.print_table(*_link_table(links))


@app.command()
def link(
    a: First,
    b: Second = None,
    *,
    options: LinkOptions,
    output: Output = "table",
) -> None:
    """Change the link between clusters, zones or nodes in both directions. Without options, show the link.

    The other end of a zone or node can be a cluster, or a zone or node of the same cluster.

    \b
    Examples:
      meshkit lab link aks eks
      meshkit lab link aks eks --delay 80ms --loss 2% --mtu 1400
      meshkit lab link aks eks --rate 40mbit
      meshkit lab link aks-a aks-b --delay 1ms   # between two zones
      meshkit lab link aks-2 --loss 5%           # all packets of one node
    """
    from meshkit.cli import console
    from meshkit.lab import lab, wan

    change = options.parse()
    first, second = lab.pair(a, b)
    if change != lab.UNCHANGED:
        wan.set_link(first, second, change)
    changed = wan.links()
    ends = (wan.get_name(first), wan.get_name(second))
    links = {way: changed.get(way, wan.Link()) for way in (ends, (ends[1], ends[0]))}
    if output == "json":
        console.print_json(create_document((), links)["links"])
    else:
        console.print_table(*_link_table(links))
    _report_other_cuts(*ends)


@app.command()
def cut(
    a: First,
    b: Second = None,
    *,
    one_way: Annotated[
        bool, typer.Option("--one-way", help="Drop only packets from the first end to the second.")
    ] = False,
) -> None:
    """Drop all packets between clusters, zones or nodes. To undo it, run meshkit lab heal.

    \b
    Examples:
      meshkit lab cut aks eks
      meshkit lab cut aks eks --one-way
      meshkit lab cut aks-2 eks    # between a node and another cluster
      meshkit lab cut aks-b        # between a zone and everything else
    """
    from meshkit.lab import lab, wan

    wan.cut(*lab.pair(a, b), one_way=one_way)


@app.command()
def heal(a: First, b: Second = None) -> None:
    """Undo meshkit lab cut. The link's other properties stay the same.

    \b
    Examples:
      meshkit lab heal aks eks
      meshkit lab heal aks-b
    """
    from meshkit.lab import lab, wan

    first, second = lab.pair(a, b)
    wan.heal(first, second)
    _report_other_cuts(wan.get_name(first), wan.get_name(second))


def _report_other_cuts(a: str, b: str) -> None:
    from meshkit.base.events import Note
    from meshkit.cli import console
    from meshkit.lab import lab, topology

    with console.narrator() as observe:
        for pair in lab.list_other_cuts(a, b):
            ends = " ".join(name for name in pair if name != topology.EVERYTHING)
            observe(
                Note(f"another cut still drops packets between these ends. To undo it, run: meshkit lab heal {ends}")
            )


@app.command()
def stop(names: Nodes) -> None:
    """Imitate a power loss of nodes. To undo it, run meshkit lab start.

    The nodes send no further packet, and their disks stay. Load balancers notice the loss after about 10 s, and
    Kubernetes after about 50 s. The cluster must have several nodes.

    \b
    Examples:
      meshkit lab stop aks-2    # a node
      meshkit lab stop aks-b    # a zone
    """
    from meshkit.cli import console
    from meshkit.lab import lab

    with console.narrator() as observe:
        lab.stop_nodes(names, observe)


@app.command()
def start(names: Nodes) -> None:
    """Start stopped nodes, and wait until Kubernetes reports them as ready.

    \b
    Examples:
      meshkit lab start aks-2
      meshkit lab start aks      # all stopped nodes of a cluster
    """
    from meshkit.cli import console
    from meshkit.lab import lab

    with console.narrator() as observe:
        lab.start_nodes(names, observe)


@app.command()
def load(
    files: Annotated[list[Path], typer.Argument(metavar="FILE...", help="Image archives.")],
    clusters: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster",
            metavar="NAME",
            help="Cluster for the images (default: all). Repeatable.",
            autocompletion=_clusters,
        ),
    ] = None,
) -> None:
    """Load images into the clusters, which can't pull images.

    The files are archives from docker save, or tar files with an OCI image layout. Pods must use imagePullPolicy
    IfNotPresent or Never. meshkit lab down removes the images.

    \b
    Examples:
      docker save my/app:1 -o app.tar
      meshkit lab load app.tar --cluster aks
    """
    from meshkit.cli import console
    from meshkit.lab import lab

    with console.narrator() as observe:
        lab.load(files, clusters or (), observe)


@app.command()
def tools(
    download: Annotated[
        bool | None,
        typer.Option(
            "--download/--build",
            help="Only download tools, or only build tools (default: build only tools that can't be downloaded).",
        ),
    ] = None,
) -> None:
    """Install the lab's tools and images without starting a cluster, and list the tools.

    meshkit verifies the checksum of each download. To use a mirror, set MESHKIT_TOOLS_MIRROR to its URL. The mirror
    must have each file at the host and path of its official URL, for example
    https://mirror.example.com/tools/dl.k8s.io/release/...

    meshkit builds Consul 1.14.11, which its tests run, because later series need modules that aren't open source.
    Only --download installs Consul 2.1.0 instead.

    \b
    Examples:
      meshkit lab tools
      meshkit lab tools --download
    """
    from meshkit.cli import console
    from meshkit.lab import lab, toolchain

    with console.narrator() as observe:
        lab.install_tools(observe, download=download)
    console.print_table(*_tool_table(toolchain.installed()))


Links = Mapping[tuple[str, str], Link]


def cluster_table(clusters: Sequence[ClusterStatus]) -> Table:
    """Return a row for each cluster."""
    rows = [(c.name, c.address, _state(c), str(c.processes), *_settings(c.traffic), str(c.logs)) for c in clusters]
    return ("cluster", "address", "state", "processes", "firewall", "lb delay", "pods", "logs"), rows


def _api_path_table(clusters: Sequence[ClusterStatus]) -> Table:
    """Return a row for each cluster with a slow or unreliable path to its API server."""
    rows = []
    for cluster in clusters:
        path = cluster.traffic.api_path
        if path != traffic_settings.DIRECT:
            lost = f"1 of {path.drop_every}" if path.drop_every else "-"
            cut_every = format_duration(path.cut_every_s) if path.cut_every_s else "-"
            rows.append((cluster.name, _ms(path.delay_s), lost, cut_every))
    return ("api server", "delay", "lost connections", "cut every"), rows


def _node_table(clusters: Sequence[ClusterStatus]) -> Table:
    """Return a row for each node."""
    rows = [(n.name, c.name, n.zone or "-", n.address, n.state) for c in clusters for n in c.nodes]
    return ("node", "cluster", "zone", "address", "state"), rows


def _link_table(links: Links) -> Table:
    """Return a row for each direction of a link."""
    rows = [(a, b, *_describe(way)) for (a, b), way in sorted(links.items())]
    return ("from", "to", "state", "delay", "jitter", "loss", "mtu", "rate"), rows


def _tool_table(tools: Mapping[str, Path]) -> Table:
    """Return a row for each tool."""
    rows = [
        (name, "built" if path.parent == LAB.folder else "downloaded", str(path))
        for name, path in sorted(tools.items())
    ]
    return ("tool", "source", "path"), rows


def create_document(clusters: Sequence[ClusterStatus], links: Links) -> dict[str, list[dict[str, Any]]]:
    """Return clusters and links for JSON. Delays are in seconds, loss is a fraction, and the MTU is in bytes."""
    return {
        "clusters": [
            {
                "name": c.name,
                "address": c.address,
                "ready": c.ready,
                "processes": c.processes,
                "logs": str(c.logs),
                "firewall": c.traffic.firewall,
                "open_ports": traffic_settings.format_ports(c.traffic.openings),
                "open_api_server": c.traffic.openings.api_server,
                "load_balancer_delay_s": c.traffic.load_balancer_delay_s,
                "routed_pods": c.traffic.routed_pods,
                "strict": c.traffic.strict,
                "api_delay_s": c.traffic.api_path.delay_s,
                "api_drop_every": c.traffic.api_path.drop_every,
                "api_cut_every_s": c.traffic.api_path.cut_every_s,
                "nodes": [asdict(node) for node in c.nodes],
            }
            for c in clusters
        ],
        "links": [
            {
                "from": a,
                "to": b,
                "delay_s": way.delay_s,
                "jitter_s": way.jitter_s,
                "loss": way.loss,
                "mtu": way.mtu,
                "cut": way.cut,
                "bits_per_second": way.rate or None,
            }
            for (a, b), way in sorted(links.items())
        ],
    }


def _describe(way: Link) -> tuple[str, ...]:
    state = "cut" if way.cut else "open"
    rate = format_rate(way.rate) if way.rate else "-"
    return state, _ms(way.delay_s), _ms(way.jitter_s), f"{way.loss * 100:g}%", str(way.mtu), rate


def _settings(traffic: traffic_settings.Settings) -> tuple[str, str, str]:
    """Return the cells for the firewall, the delay of the load balancers and the pods' routes."""
    opened = traffic_settings.format_ports(traffic.openings) + (["API server"] if traffic.openings.api_server else [])
    firewall = f"on (open: {', '.join(opened)})" if opened else "on"
    pods = "routed" if traffic.routed_pods else "private"
    return firewall if traffic.firewall else "off", format_duration(traffic.load_balancer_delay_s), pods


def _state(cluster: ClusterStatus) -> str:
    state = "ready" if cluster.ready else "not ready"
    return f"{state} (strict)" if cluster.traffic.strict else state


def _ms(seconds: float) -> str:
    return f"{seconds * 1000:g} ms"
