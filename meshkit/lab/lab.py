"""Carry out the lab's commands: create, delete and list clusters, load images, and turn nodes off and on.

Each command checks its input and the machine, locks its clusters, and then works on all of them at the same time. It
starts only what is missing, so it can run again after an interruption. Whenever a cluster or a node gets a network
namespace, the emulated WAN is updated. Stopping a node imitates a power loss, so its peers get no resets.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path

from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Finished, Observer, Progress, Started, ignore
from meshkit.base.process.threads import Pool
from meshkit.lab import (
    cluster_registry,
    containerd,
    isolation,
    lab_api,
    lab_cluster,
    lab_images,
    lab_network,
    lab_node,
    lab_pki,
    lab_preflight,
    lab_processes,
    own_contexts,
    toolchain,
    topology,
    wan,
)
from meshkit.lab.cluster_registry import locked
from meshkit.lab.lab_processes import list_processes
from meshkit.lab.topology import MAX_NODES, Cluster, Node, check_name, lab_folder
from meshkit.lab.traffic import traffic_settings

UP_EXPECTED_S = 20.0
DOWN_EXPECTED_S = 3.0
LOAD_EXPECTED_S = 10.0
STOP_TASK = "stop node"
START_TASK = "start node"
START_EXPECTED_S = 10.0
KUBECONFIG_PATHS = "kubeconfig-files"
UNCHANGED = wan.LinkChange()
SAME_SETTINGS = traffic_settings.SettingsChange()


@dataclass(frozen=True)
class NodeStatus:
    """The state of a lab node: running, stopped by the user, or failed. A single node has no zone."""

    name: str
    zone: str
    address: str
    state: lab_node.State


@dataclass(frozen=True)
class ClusterStatus:
    """The state of a lab cluster. ``ready`` is whether all components run, and the API server and CoreDNS are ready."""

    name: str
    address: str
    ready: bool
    processes: int
    logs: Path
    traffic: traffic_settings.Settings = field(default_factory=traffic_settings.Settings)
    nodes: tuple[NodeStatus, ...] = ()


def up(  # noqa: PLR0913 - independent settings with defaults
    names: Sequence[str],
    change: wan.LinkChange = UNCHANGED,
    observe: Observer = ignore,
    *,
    creator: str = "",
    traffic: traffic_settings.SettingsChange = SAME_SETTINGS,
    node_count: int | None = None,
) -> tuple[Cluster, ...]:
    """Start lab clusters, connect the clusters with the emulated WAN, and add their contexts to the kubeconfig.

    Running clusters don't restart. ``change`` sets properties of new links and of the links between the named clusters.
    ``traffic`` changes the firewall and the load balancers of the named clusters. ``node_count`` can add nodes.
    """
    if len(set(names)) != len(names):
        raise UsageError(
            "can't start two lab clusters with the same name", hint="use different names: meshkit lab up aks eks"
        )
    for name in names:
        check_name(name)
    if node_count is not None and not 1 <= node_count <= MAX_NODES:
        raise UsageError(
            f"invalid number of nodes: {node_count}",
            hint=f"use a number from 1 to {MAX_NODES}: meshkit lab up {' '.join(names)} --nodes 3",
        )
    lab_preflight.require_linux()
    if not _all_run(names):
        lab_preflight.check(needs_tools=bool(toolchain.missing()))
    for name in names:
        own_contexts.check_conflict(name)
        traffic.check(name, _read_settings(Cluster(name, 0)))
    toolchain.install_all(observe)
    archives = lab_images.build_all(observe)
    with locked(names, observe) as shared_parts:
        with shared_parts():
            clusters = cluster_registry.allocate(names, creator, node_count)
            isolation.make_folders()
            _connect(clusters, change)
        _each(clusters, lambda c: _up(c, archives, traffic, observe))
        for c in clusters:
            _add_context(c)
        if any(c.has_zones for c in clusters):
            with shared_parts():
                reconnect()
    return clusters


def down(names: Sequence[str] = (), observe: Observer = ignore) -> tuple[str, ...]:
    """Delete lab clusters (default: all) and return their names."""
    lab_preflight.require_root()
    with locked(names or [c.name for c in cluster_registry.list_clusters()], observe) as shared_parts:
        chosen = cluster_registry.choose(names, "name only clusters that exist. To list them, run: meshkit lab status")
        for c in chosen:
            isolation.check_deletable(c.folder)
        with shared_parts():
            _disconnect(chosen)
        _each(chosen, lambda c: _down(c, observe))
        with shared_parts():
            if not cluster_registry.remove(chosen):
                lab_cluster.down(containerd.IMAGES.cluster)
                isolation.remove_folders()
                _remove_empty_folders()
    return tuple(c.name for c in chosen)


def load(files: Sequence[Path], names: Sequence[str] = (), observe: Observer = ignore) -> tuple[str, ...]:
    """Import image archives into lab clusters (default: all) and return the full names of the images.

    Import nothing if a file is invalid or a cluster is not running.
    """
    lab_preflight.require_root()
    archives = [containerd.read_archive(path) for path in files]
    with locked(names or [c.name for c in cluster_registry.list_clusters()], observe):
        clusters = cluster_registry.choose(names)
        if not clusters:
            raise UsageError(
                "can't import images: the lab has no clusters", hint="start clusters: meshkit lab up aks eks"
            )
        for c in clusters:
            if not lab_cluster.is_running(c):
                raise MeshkitError(
                    "can't import images: the cluster is not running",
                    hint=f"start the cluster: meshkit lab up {c.name}",
                    scope=c.name,
                )
            if stopped := " ".join(each.name for each in c.nodes if lab_node.is_stopped(each)):
                raise MeshkitError(
                    "can't import images: a node is stopped, and would lack them later",
                    hint=f"start the stopped nodes: meshkit lab start {stopped}",
                    scope=c.name,
                )
        _each(clusters, lambda c: _load(c, archives, observe))
    return tuple(dict.fromkeys(name for file in archives for name in file.images.values()))


def status() -> tuple[ClusterStatus, ...]:
    """Return the state of all lab clusters."""
    lab_preflight.require_root()
    clusters = cluster_registry.list_clusters()
    with ThreadPoolExecutor(max(len(clusters), 1)) as pool:
        ready = list(pool.map(lab_cluster.is_running, clusters))
    return tuple(_read_status(c, is_ready=is_ready) for c, is_ready in zip(clusters, ready, strict=True))


def pair(a: str, b: str | None) -> tuple[topology.Place, topology.Place | None]:
    """Return the ends of a link: clusters, zones or nodes. Raise UsageError if the lab has no such link."""
    lab_preflight.require_root()
    clusters = cluster_registry.list_clusters()
    first = topology.find_place(a, clusters)
    second = None if b in {None, topology.EVERYTHING} else topology.find_place(str(b), clusters)
    topology.check_link(first, second)
    return first, second


def list_other_cuts(a: str, b: str) -> list[tuple[str, str]]:
    """Return the ends of the other cut links that drop packets between two ends. Only the second can be everything."""
    cuts = {pair for pair, link in wan.links().items() if link.cut and set(pair) != {a, b}}
    clusters = cluster_registry.list_clusters() if cuts else ()
    related = {
        frozenset(pair): (near, far)
        for pair in sorted(cuts)
        for near, far in (pair, pair[::-1])
        if topology.have_common_node(a, near, clusters) and topology.have_common_node(b, far, clusters)
    }
    return [(far, near) if near == topology.EVERYTHING else (near, far) for near, far in related.values()]


def reconnect() -> None:
    """Update the emulated WAN, for example after a node got a new network namespace. Lock the shared parts first."""
    wan.start(_joinable(cluster_registry.list_clusters()), wan.Link())


def stop_nodes(names: Sequence[str], observe: Observer = ignore) -> tuple[Node, ...]:
    """Turn off the nodes of these nodes, zones or clusters without warning. Return the nodes."""
    nodes = _find_nodes(names)
    with locked([each.cluster.name for each in nodes], observe):
        begin = time.monotonic()
        was_stopped = {each: lab_node.is_stopped(each) for each in nodes}
        for each in nodes:
            lab_network.silence(each)  # all nodes of a zone fail at the same moment
        for each in nodes:
            observe(Started(STOP_TASK, each.name))
            lab_node.stop(each)
            text = "the node was already stopped" if was_stopped[each] else "stopped"
            observe(Finished(STOP_TASK, time.monotonic() - begin, each.name, changed=not was_stopped[each], text=text))
    return nodes


def start_nodes(names: Sequence[str], observe: Observer = ignore) -> tuple[Node, ...]:
    """Start the nodes of these nodes, zones or clusters, and wait until they are ready. Return the nodes."""
    nodes = _find_nodes(names)
    for owner in dict.fromkeys(each.cluster for each in nodes):
        if not lab_api.is_ready(owner):
            raise MeshkitError(
                "can't start nodes: the API server is not running",
                hint=f"start the cluster first: meshkit lab up {owner.name}",
                scope=owner.name,
            )
    with locked([each.cluster.name for each in nodes], observe) as shared_parts:
        begin = time.monotonic()
        archives = lab_images.build_all(observe)
        missing = [each for each in nodes if not lab_node.is_running(each)]
        for each in nodes:
            observe(Started(START_TASK, each.name, START_EXPECTED_S))
        with Pool(len(nodes)) as pool:
            booted = {each: pool.submit(lab_node.boot, each, archives) for each in missing}
        with shared_parts():
            reconnect()
        joined = {each: lab_cluster.join(each, future.result()) for each, future in booted.items()}
        for each in nodes:
            if each in joined:
                lab_cluster.wait_for_node(each, joined[each])
            text = f"ready at {each.address}" if each in joined else "the node was already running"
            observe(Finished(START_TASK, time.monotonic() - begin, each.name, changed=each in joined, text=text))
    return nodes


def install_tools(observe: Observer = ignore, *, download: bool | None = None) -> None:
    """Install the tools and create the images that ``up`` needs. ``toolchain.install_all`` describes ``download``."""
    lab_preflight.check(needs_tools=download is False or bool(toolchain.missing()))
    toolchain.install_all(observe, download=download)
    lab_images.build_all(observe)


def _connect(clusters: Sequence[Cluster], change: wan.LinkChange) -> None:
    """Create the clusters' networks, and connect the clusters to the emulated WAN."""
    for c in clusters:
        lab_network.up(c)
    wan.start(_joinable(cluster_registry.list_clusters()), change.applied(wan.Link()), required=clusters)
    if change != UNCHANGED:
        for a, b in combinations(clusters, 2):
            wan.set_link(a, b, change)


def _disconnect(clusters: Sequence[Cluster]) -> None:
    """Delete the clusters' networks, and stop the emulated WAN if no other clusters are left."""
    left = [c for c in cluster_registry.list_clusters() if c not in clusters]
    if left:
        wan.start(_joinable(left), wan.Link())
    else:
        wan.stop()
    for c in clusters:
        lab_network.down(c)


def _joinable(clusters: Sequence[Cluster]) -> list[Cluster]:
    """Return the clusters whose network namespace exists."""
    return [c for c in clusters if lab_network.exists(c)]


def _all_run(names: Sequence[str]) -> bool:
    known = {c.name: c for c in cluster_registry.list_clusters()}
    return all(name in known and lab_cluster.is_running(known[name]) for name in names)


def _read_status(c: Cluster, *, is_ready: bool) -> ClusterStatus:
    nodes = tuple(NodeStatus(each.name, each.zone, each.address, lab_node.read_state(each)) for each in c.nodes)
    count = sum(len(list_processes(name)) for name in {c.name, *(each.name for each in c.nodes)})
    return ClusterStatus(
        name=c.name,
        address=c.address,
        ready=is_ready,
        processes=count,
        logs=c.folder / "log",
        traffic=_read_settings(c),
        nodes=nodes,
    )


def _read_settings(c: Cluster) -> traffic_settings.Settings:
    return traffic_settings.read(traffic_settings.desired_file(c))


def _up(c: Cluster, archives: Sequence[Path], traffic: traffic_settings.SettingsChange, observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started(lab_cluster.TASK, c.name, UP_EXPECTED_S))
    started = lab_cluster.up(c, archives, observe)
    configured = lab_cluster.configure(c, traffic)
    text = "changed the settings of the running cluster" if configured else "the cluster was already running"
    text = f"ready at {c.address}" if started else text
    if c.has_zones:
        stopped = [each.name for each in c.nodes if lab_node.is_stopped(each)]
        text += f", with {c.node_count} nodes" + (f" (stopped: {', '.join(stopped)})" if stopped else "")
    observe(Finished(lab_cluster.TASK, time.monotonic() - begin, c.name, changed=started or configured, text=text))


def _down(c: Cluster, observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started("delete cluster", c.name, DOWN_EXPECTED_S))
    for path in {*own_contexts.files(), *_read_kubeconfig_paths(c)}:
        own_contexts.remove(path, c.name)
    lab_cluster.down(c)
    observe(Finished("delete cluster", time.monotonic() - begin, c.name, text="deleted"))


def _load(c: Cluster, archives: Sequence[containerd.ImageArchive], observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started("import images", c.name, LOAD_EXPECTED_S * len(archives)))
    for file in archives:
        observe(Progress("import images", f"importing {', '.join(file.images.values())}", c.name))
        for each in c.nodes:
            containerd.load(each, file)
    count = sum(len(file.images) for file in archives)
    text = "1 image" if count == 1 else f"{count} images"
    observe(Finished("import images", time.monotonic() - begin, c.name, text=text))


def _add_context(c: Cluster) -> None:
    """Add a cluster's context to the kubeconfig, and record the kubeconfig's path for ``down``."""
    # "down" may run with another KUBECONFIG.
    path = own_contexts.default_file()
    paths = {*_read_kubeconfig_paths(c), path.absolute()}
    (c.folder / KUBECONFIG_PATHS).write_text("".join(f"{file}\n" for file in paths))
    own_contexts.merge(path, lab_pki.kubeconfig(c))


def _read_kubeconfig_paths(c: Cluster) -> frozenset[Path]:
    try:
        return frozenset(Path(line) for line in (c.folder / KUBECONFIG_PATHS).read_text().splitlines())
    except FileNotFoundError:
        return frozenset()


def _each(clusters: Sequence[Cluster], work: Callable[[Cluster], None]) -> None:
    """Call ``work`` for all clusters at the same time, and raise all errors together."""
    errors: list[MeshkitError] = []
    with ThreadPoolExecutor(max(len(clusters), 1)) as pool:
        try:
            for future in [pool.submit(work, c) for c in clusters]:
                try:
                    future.result()
                except MeshkitError as error:
                    errors.append(error)
        except KeyboardInterrupt:
            lab_processes.interrupt()
            raise
    if len(errors) == 1:
        raise errors[0]
    if errors:
        raise CombinedError(f"the command failed for {len(errors)} lab clusters", tuple(errors))


def _remove_empty_folders() -> None:
    for folder in (lab_folder(), Path("/run/meshkit-lab")):
        with suppress(OSError):  # not empty, or a disk that the user mounted there
            folder.rmdir()


def _find_nodes(names: Sequence[str]) -> tuple[Node, ...]:
    lab_preflight.require_root()
    clusters = cluster_registry.list_clusters()
    found = [topology.find_place(name, clusters) for name in names]
    for place in found:
        if not place.cluster.has_zones:
            raise UsageError(
                f"can't stop or start the only node of {place.name}, because it also runs the control plane",
                hint="start another cluster with several nodes: meshkit lab up NAME --nodes 3",
            )
    return tuple(dict.fromkeys(each for place in found for each in place.nodes))
