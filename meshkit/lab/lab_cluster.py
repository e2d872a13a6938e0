"""Start and delete the processes of a lab cluster: its control plane, its cloud and its nodes."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.events import Observer, Progress
from meshkit.base.process.threads import Pool
from meshkit.lab import (
    component_configs,
    containerd,
    isolation,
    lab_addons,
    lab_api,
    lab_network,
    lab_node,
    lab_pki,
    lab_processes,
)
from meshkit.lab.lab_processes import CLOUD, INOTIFY, TRAFFIC, kill, kill_all, spawn
from meshkit.lab.strict import strict_profile
from meshkit.lab.toolchain import tool
from meshkit.lab.topology import Cluster, Node
from meshkit.lab.traffic import cloud_rules, traffic_settings

TASK = "start cluster"
API_SERVER = "kube-apiserver"


def up(cluster: Cluster, archives: Sequence[Path], observe: Observer) -> bool:
    """Start a cluster, or restart the parts with missing processes, and wait until CoreDNS is ready.

    Stopped nodes stay stopped. Return False if the cluster was already running.
    """
    for each in filter(lab_node.is_running, cluster.nodes):
        containerd.import_missing(each, archives)  # another version of meshkit may have started the node
    if is_running(cluster):
        return False
    needs_control_plane = not cluster.has_zones or not _has_control_plane(cluster)
    if needs_control_plane:
        kill_all(cluster.name)
    if not cluster.folder.exists():
        for each in cluster.nodes:
            isolation.delete_folder(component_configs.runtime_folder(each))
    lab_pki.ensure(cluster)
    nodes = [each for each in cluster.nodes if not lab_node.is_stopped(each) and not lab_node.is_running(each)]
    started: dict[str, int] = {}
    with Pool(len(nodes) + 1) as pool:
        boots = {each: pool.submit(lab_node.boot, each, archives) for each in nodes}
        if needs_control_plane:
            observe(Progress(TASK, "starting the control plane", cluster.name))
            started = _start_control_plane(cluster)
        observe(Progress(TASK, "importing images", cluster.name))
        booted = {each: future.result() for each, future in boots.items()}
    joined = {each: join(each, containerd_pid) for each, containerd_pid in booted.items()}
    if needs_control_plane:
        started |= _start_cloud(cluster)
    observe(Progress(TASK, "waiting for CoreDNS", cluster.name))
    for each, programs in joined.items():
        if cluster.has_zones:
            wait_for_node(each, programs)
        else:
            started |= programs
    lab_processes.wait_for_programs(cluster, lambda: _has_dns(cluster), "CoreDNS", started)
    return True


def join(each: Node, containerd_pid: int) -> dict[str, int]:
    """Start the programs of a booted node with its cluster's profile, and return their process IDs."""
    return lab_node.join(
        each, containerd_pid, is_strict=traffic_settings.read(traffic_settings.desired_file(each.cluster)).strict
    )


def wait_for_node(each: Node, programs: dict[str, int]) -> None:
    """Wait until one of several nodes accepts pods. ``programs`` is the result of ``join``."""
    lab_processes.wait_for_programs(each, lambda: lab_node.is_ready(each), "the node", programs)


def configure(cluster: Cluster, change: traffic_settings.SettingsChange) -> bool:
    """Change the settings of a running cluster, and wait until they are in effect.

    Return False if the cluster already had these settings.
    """
    old = traffic_settings.read(traffic_settings.desired_file(cluster))
    new = change.applied(old)
    _configure_nodes(cluster, is_strict=new.strict)
    if new.strict and not old.strict:
        _restart_api_server(cluster, is_strict=True)
        strict_profile.install(cluster)
    if new.strict:
        lab_processes.wait_for_programs(cluster, lambda: strict_profile.is_cache_ready(cluster), "the DNS cache", {})
    _activate(cluster, new)
    if not new.strict and strict_profile.has_strict_api_server(cluster):
        strict_profile.remove(cluster)
        _restart_api_server(cluster, is_strict=False)
    return new != old


def _configure_nodes(cluster: Cluster, *, is_strict: bool) -> None:
    """Give the kubelets and the inotify limit the settings of the strict profile, or those of the plain lab."""
    if not is_strict:
        _kill_program(cluster, INOTIFY)
    elif INOTIFY not in lab_processes.find_running(cluster):
        _spawn_module(cluster, "inotify", INOTIFY)
    for each in filter(lab_node.is_running, cluster.nodes):
        if component_configs.has_strict_kubelet(each) != is_strict:
            lab_node.restart_kubelet(each, is_strict=is_strict)


def _activate(cluster: Cluster, new: traffic_settings.Settings) -> None:
    """Store a cluster's settings, and wait until the traffic controller has applied them."""
    active = traffic_settings.active_file(cluster)
    traffic_settings.write(traffic_settings.desired_file(cluster), new)
    controller = lab_processes.find_running(cluster).get(TRAFFIC)
    if controller is None:
        raise lab_processes.create_exit_error(cluster, "traffic")

    def is_active() -> bool:
        return active.exists() and traffic_settings.read(active) == new

    lab_processes.wait_for_programs(cluster, is_active, "the packet filter", {"traffic": controller})


def down(cluster: Cluster) -> None:
    """Kill a cluster's processes and delete the cluster's files."""
    kill_all(cluster.name)
    for each in cluster.nodes:
        lab_node.remove(each)
    renamed = cluster.folder.with_name(f"{cluster.name}.gone")
    isolation.delete_folder(renamed)
    if cluster.folder.exists():
        # If this run is killed while deleting the folder, the next "up" must not use the remaining files.
        cluster.folder.rename(renamed)
        isolation.delete_folder(renamed)


def is_running(cluster: Cluster) -> bool:
    """Return whether the control plane, CoreDNS and all nodes except the stopped ones are running."""
    if not _has_control_plane(cluster):
        return False
    return all(lab_node.is_stopped(each) or lab_node.is_running(each) for each in cluster.nodes) and _has_dns(cluster)


def _has_control_plane(cluster: Cluster) -> bool:
    if not lab_network.exists(cluster) or not (cluster.folder / "pki").exists():
        return False
    running = lab_processes.find_running(cluster)
    return {*component_configs.CONTROL_PLANE_FLAGS, CLOUD, TRAFFIC} <= running.keys() and lab_api.is_ready(cluster)


def _has_dns(cluster: Cluster) -> bool:
    """Return whether CoreDNS is ready, or may be missing because the user stopped nodes."""
    return any(map(lab_node.is_stopped, cluster.nodes)) or lab_addons.is_dns_ready(cluster)


def _start_control_plane(cluster: Cluster) -> dict[str, int]:
    is_strict = traffic_settings.read(traffic_settings.desired_file(cluster)).strict
    started = {"etcd": _spawn(cluster, "etcd"), API_SERVER: _spawn_api_server(cluster, is_strict=is_strict)}
    lab_processes.wait_for_programs(cluster, lambda: lab_api.is_ready(cluster), "the API server", started)
    started |= {name: _spawn(cluster, name) for name in ("kube-controller-manager", "kube-scheduler")}
    lab_addons.apply(cluster)
    return started


def _start_cloud(cluster: Cluster) -> dict[str, int]:
    traffic_settings.active_file(cluster).unlink(missing_ok=True)
    return {
        "cloud": _spawn_module(cluster, "cloud", CLOUD),
        "traffic": _spawn_module(cluster, "traffic", TRAFFIC, cluster.namespace),
    }


def _restart_api_server(cluster: Cluster, *, is_strict: bool) -> None:
    _kill_program(cluster, API_SERVER)
    started = {API_SERVER: _spawn_api_server(cluster, is_strict=is_strict)}
    lab_processes.wait_for_programs(cluster, lambda: lab_api.is_ready(cluster), "the API server", started)


def _kill_program(cluster: Cluster, name: str) -> None:
    if pid := lab_processes.find_running(cluster).get(name):
        kill(pid)


def _spawn_module(cluster: Cluster, name: str, module: str, namespace: str = "") -> int:
    command = [sys.executable, "-m", module, cluster.name]
    return spawn(cluster.name, lab_processes.get_log(cluster, name), command, namespace=namespace)


def _spawn_api_server(cluster: Cluster, *, is_strict: bool) -> int:
    flags = strict_profile.prepare_api_server(cluster) if is_strict else []
    return _spawn(cluster, API_SERVER, *flags, group=cloud_rules.API_SERVER_GROUP)


def _spawn(cluster: Cluster, name: str, *flags: str, group: int | None = None) -> int:
    command: list[str | Path] = [tool(name), *component_configs.CONTROL_PLANE_FLAGS[name](cluster), *flags]
    return spawn(cluster.name, lab_processes.get_log(cluster, name), command, namespace=cluster.namespace, group=group)
