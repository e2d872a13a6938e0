"""Create, delete and list lab clusters, and connect the clusters with an emulated WAN."""

from __future__ import annotations

import fcntl
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path

from meshkit.errors import CombinedError, MeshkitError, UsageError
from meshkit.events import Finished, Note, Observer, Progress, Started, ignore
from meshkit.lab import (
    archive,
    cluster_registry,
    images,
    isolation,
    kubeconfig,
    mounts,
    network,
    node,
    pki,
    preflight,
    toolchain,
    waiting,
    wan,
)
from meshkit.lab.command import processes
from meshkit.lab.topology import Node, check_name, lab_folder
from meshkit.lab.traffic import settings

UP_EXPECTED_S = 20.0
DOWN_EXPECTED_S = 3.0
LOAD_EXPECTED_S = 10.0
KUBECONFIG_PATHS = "kubeconfig-files"
UNCHANGED = wan.LinkChange()
SAME_SETTINGS = settings.SettingsChange()
LOCK = Path("/run/meshkit-lab.lock")
"""Lock file that all labs on a machine share, because the labs use the same addresses and interface names."""


@dataclass(frozen=True)
class ClusterStatus:
    """The state of a lab cluster. ``ready`` is whether all components run, and the API server and CoreDNS are ready."""

    name: str
    address: str
    ready: bool
    processes: int
    logs: Path
    traffic: settings.Settings = field(default_factory=settings.Settings)


def up(
    names: Sequence[str],
    change: wan.LinkChange = UNCHANGED,
    observe: Observer = ignore,
    *,
    creator: str = "",
    traffic: settings.SettingsChange = SAME_SETTINGS,
) -> tuple[Node, ...]:
    """Start lab clusters, connect the clusters with the emulated WAN, and add their contexts to the kubeconfig.

    Running clusters don't restart. ``change`` sets properties of new links and of the links between the named clusters.
    ``traffic`` changes the firewall and the load balancers of the named clusters.
    """
    if len(set(names)) != len(names):
        raise UsageError(
            "can't start two lab clusters with the same name", hint="use different names: meshkit lab up aks eks"
        )
    for name in names:
        check_name(name)
    preflight.require_linux()
    if not _all_run(names):
        preflight.check(needs_tools=bool(toolchain.missing()))
    for name in names:
        kubeconfig.check_conflict(name)
        traffic.check(name, _read_settings(Node(name, 0)))
    toolchain.install_all(observe)
    archives = images.build_all(observe)
    with _locked(names, observe) as shared_parts:
        with shared_parts():
            nodes = cluster_registry.allocate(names, creator)
            isolation.make_folders()
            _connect(nodes, change)
        _each(nodes, lambda n: _up(n, archives, traffic, observe))
        for n in nodes:
            _add_context(n)
    return nodes


def down(names: Sequence[str] = (), observe: Observer = ignore) -> tuple[str, ...]:
    """Delete lab clusters (default: all) and return their names."""
    preflight.require_root()
    with _locked(names or [n.name for n in cluster_registry.list_clusters()], observe) as shared_parts:
        chosen = cluster_registry.choose(names, "name only clusters that exist. To list them, run: meshkit lab status")
        for n in chosen:
            mounts.check(n.folder)
        with shared_parts():
            _disconnect(chosen)
        _each(chosen, lambda n: _down(n, observe))
        with shared_parts():
            if not cluster_registry.remove(chosen):
                node.down(node.IMAGES)
                isolation.remove_folders()
                _remove_empty_folders()
    return tuple(n.name for n in chosen)


def load(files: Sequence[Path], names: Sequence[str] = (), observe: Observer = ignore) -> tuple[str, ...]:
    """Import image archives into lab clusters (default: all) and return the full names of the images.

    Import nothing if a file is invalid or a cluster is not running.
    """
    preflight.require_root()
    archives = [archive.read(path) for path in files]
    with _locked(names or [n.name for n in cluster_registry.list_clusters()], observe):
        nodes = cluster_registry.choose(names)
        if not nodes:
            raise UsageError(
                "can't import images: the lab has no clusters", hint="start clusters: meshkit lab up aks eks"
            )
        for n in nodes:
            if not node.is_running(n):
                raise MeshkitError(
                    "can't import images: the cluster is not running",
                    hint=f"start the cluster: meshkit lab up {n.name}",
                    scope=n.name,
                )
        _each(nodes, lambda n: _load(n, archives, observe))
    return tuple(dict.fromkeys(name for file in archives for name in file.images.values()))


def status() -> tuple[ClusterStatus, ...]:
    """Return the state of all lab clusters."""
    preflight.require_root()
    nodes = cluster_registry.list_clusters()
    with ThreadPoolExecutor(max(len(nodes), 1)) as pool:
        ready = list(pool.map(node.is_running, nodes))
    return tuple(
        ClusterStatus(n.name, n.address, is_ready, len(processes(n.name)), n.folder / "log", _read_settings(n))
        for n, is_ready in zip(nodes, ready, strict=True)
    )


def pair(a: str, b: str) -> tuple[Node, Node]:
    """Return the two lab clusters with these names. Raise UsageError if the names are equal or a cluster is missing."""
    preflight.require_root()
    if a == b:
        raise UsageError("a link needs two different clusters", hint="pass two names: meshkit lab link aks eks")
    return cluster_registry.find(a), cluster_registry.find(b)


def install_tools(observe: Observer = ignore, *, download: bool | None = None) -> None:
    """Install the tools and create the images that ``up`` needs. ``toolchain.install_all`` describes ``download``."""
    preflight.check(needs_tools=download is False or bool(toolchain.missing()))
    toolchain.install_all(observe, download=download)
    images.build_all(observe)


def _connect(nodes: Sequence[Node], change: wan.LinkChange) -> None:
    """Create the nodes' networks, and connect the nodes to the emulated WAN."""
    for n in nodes:
        network.up(n)
    wan.start(_joinable(cluster_registry.list_clusters()), change.applied(wan.Link()), required=nodes)
    if change != UNCHANGED:
        for a, b in combinations(nodes, 2):
            wan.set_link(a, b, change)


def _disconnect(nodes: Sequence[Node]) -> None:
    """Delete the nodes' networks, and stop the emulated WAN if no other clusters are left."""
    left = [n for n in cluster_registry.list_clusters() if n not in nodes]
    if left:
        wan.start(_joinable(left), wan.Link())
    else:
        wan.stop()
    for n in nodes:
        network.down(n)


def _joinable(nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes whose network namespace exists."""
    return [n for n in nodes if network.exists(n)]


def _all_run(names: Sequence[str]) -> bool:
    known = {n.name: n for n in cluster_registry.list_clusters()}
    return all(name in known and node.is_running(known[name]) for name in names)


def _read_settings(n: Node) -> settings.Settings:
    return settings.read(settings.desired_file(n))


def _up(n: Node, archives: Sequence[Path], traffic: settings.SettingsChange, observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started(node.TASK, n.name, UP_EXPECTED_S))
    started = node.up(n, archives, observe)
    configured = node.configure(n, traffic)
    text = "changed the settings of the running cluster" if configured else "the cluster was already running"
    text = f"ready at {n.address}" if started else text
    observe(Finished(node.TASK, time.monotonic() - begin, n.name, changed=started or configured, text=text))


def _down(n: Node, observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started("delete cluster", n.name, DOWN_EXPECTED_S))
    for path in {*kubeconfig.files(), *_read_kubeconfig_paths(n)}:
        kubeconfig.remove(path, n.name)
    node.down(n)
    observe(Finished("delete cluster", time.monotonic() - begin, n.name, text="deleted"))


def _load(n: Node, archives: Sequence[archive.ImageArchive], observe: Observer) -> None:
    begin = time.monotonic()
    observe(Started("import images", n.name, LOAD_EXPECTED_S * len(archives)))
    for file in archives:
        observe(Progress("import images", f"importing {', '.join(file.images.values())}", n.name))
        node.load(n, file)
    count = sum(len(file.images) for file in archives)
    text = "1 image" if count == 1 else f"{count} images"
    observe(Finished("import images", time.monotonic() - begin, n.name, text=text))


def _add_context(n: Node) -> None:
    """Add a cluster's context to the kubeconfig, and record the kubeconfig's path for ``down``."""
    # "down" may run with another KUBECONFIG.
    path = kubeconfig.default_file()
    paths = {*_read_kubeconfig_paths(n), path.absolute()}
    (n.folder / KUBECONFIG_PATHS).write_text("".join(f"{file}\n" for file in paths))
    kubeconfig.merge(path, pki.kubeconfig(n, pki.ADMIN))


def _read_kubeconfig_paths(n: Node) -> frozenset[Path]:
    try:
        return frozenset(Path(line) for line in (n.folder / KUBECONFIG_PATHS).read_text().splitlines())
    except FileNotFoundError:
        return frozenset()


def _each(nodes: Sequence[Node], work: Callable[[Node], None]) -> None:
    """Call ``work`` for all nodes at the same time, and raise all errors together."""
    errors: list[MeshkitError] = []
    with ThreadPoolExecutor(max(len(nodes), 1)) as pool:
        try:
            for future in [pool.submit(work, n) for n in nodes]:
                try:
                    future.result()
                except MeshkitError as error:
                    errors.append(error)
        except KeyboardInterrupt:
            waiting.interrupt()
            raise
    if len(errors) == 1:
        raise errors[0]
    if errors:
        raise CombinedError(f"the command failed for {len(errors)} lab clusters", tuple(errors))


@contextmanager
def _locked(names: Sequence[str], observe: Observer) -> Iterator[Callable[[], AbstractContextManager[None]]]:
    """Prevent other commands from changing clusters. Yield a function that locks the parts that all clusters share.

    For each cluster, lock one byte of the lock file. A checksum of the cluster's name selects the byte.
    """
    with LOCK.open("w") as file:
        for byte in sorted({zlib.crc32(name.encode()) for name in names}):
            try:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, byte)
            except OSError:
                observe(Note("waiting for another lab command that changes the same cluster"))
                fcntl.lockf(file, fcntl.LOCK_EX, 1, byte)

        @contextmanager
        def shared_parts() -> Iterator[None]:
            fcntl.flock(file, fcntl.LOCK_EX)
            try:
                yield
            finally:
                fcntl.flock(file, fcntl.LOCK_UN)

        yield shared_parts


def _remove_empty_folders() -> None:
    for folder in (lab_folder(), Path("/run/meshkit-lab")):
        with suppress(OSError):  # not empty, or a disk that the user mounted there
            folder.rmdir()
