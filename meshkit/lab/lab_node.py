"""Start and stop the processes of a lab node."""

from __future__ import annotations

import contextlib
import http.client
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import has_condition
from meshkit.lab import component_configs, containerd, isolation, lab_api, lab_network, lab_processes
from meshkit.lab.lab_processes import kill, kill_all, spawn
from meshkit.lab.toolchain import tool
from meshkit.lab.topology import Node

State = Literal["running", "stopped", "failed"]

INOTIFY_LIMITS = {"max_user_instances": 1024, "max_user_watches": 524_288}
UNREADY_TAINTS = frozenset({"node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"})


def boot(node: Node, archives: Sequence[Path]) -> int:
    """Prepare a node up to containerd, and return containerd's process ID. This doesn't need the API server."""
    if node.cluster.has_zones:
        kill_all(node.name)
        isolation.delete_folder(component_configs.runtime_folder(node))
        lab_network.recreate(node)
        node.folder.mkdir(parents=True, exist_ok=True)
        _get_stop_file(node).unlink(missing_ok=True)
        _get_boot_file(node).write_text(uuid.uuid4().hex)
    raise_low_limits()
    isolation.create_cgroup(node)
    return containerd.start(node, archives)


def join(node: Node, containerd_pid: int, *, is_strict: bool) -> dict[str, int]:
    """Start the kubelet and kube-proxy of a booted node, and return their process IDs."""
    if node.cluster.has_zones:
        # Kubernetes would assign the address ranges in the order in which the nodes join.
        metadata = {"name": node.name, "labels": component_configs.get_labels(node)}
        spec = {"podCIDR": node.pod_cidr, "providerID": component_configs.get_provider_id(node)}
        lab_api.apply(node.cluster, {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec})
    return {
        "kube-proxy": _spawn(node, "kube-proxy", _create_command(node, "kube-proxy")),
        "kubelet": _start_kubelet(node, containerd_pid, is_strict=is_strict),
    }


def restart_kubelet(node: Node, *, is_strict: bool) -> None:
    """Restart a running node's kubelet with or without the strict profile, and wait for it. The pods keep running."""
    running = lab_processes.find_running(node)
    kill(running["kubelet"])
    started = {"kubelet": _start_kubelet(node, running["containerd"], is_strict=is_strict)}
    lab_processes.wait_for_programs(node, lambda: _has_pods(node), "the kubelet", started)


def stop(node: Node) -> None:
    """Imitate a power loss of one of several nodes. The node's disk stays."""
    node.folder.mkdir(parents=True, exist_ok=True)
    _get_stop_file(node).touch()
    lab_network.silence(node)
    kill_all(node.name)


def remove(node: Node) -> None:
    """Kill a node's processes, and delete what the node has outside its folder."""
    kill_all(node.name)
    isolation.remove_cgroup(node)
    isolation.delete_folder(component_configs.runtime_folder(node))


def is_stopped(node: Node) -> bool:
    """Return whether the user stopped a node."""
    return _get_stop_file(node).exists()


def is_running(node: Node) -> bool:
    """Return whether all programs of a node are running."""
    running = lab_processes.find_running(node)
    return (
        not is_stopped(node)
        and lab_network.exists(node)
        and {*component_configs.NODE_FLAGS, "containerd"} <= running.keys()
    )


def read_state(node: Node) -> State:
    """Return whether a node is running, was stopped by the user, or lacks a program."""
    if is_stopped(node):
        return "stopped"
    return "running" if is_running(node) else "failed"


def is_ready(node: Node) -> bool:
    """Return whether Kubernetes reports a node as ready, and has removed the taints of an unready node."""
    found = lab_api.request(node.cluster, "GET", f"/api/v1/nodes/{node.name}")
    taints = {taint["key"] for taint in found["spec"].get("taints", ())}
    return has_condition(found, "Ready") and not taints & UNREADY_TAINTS


def read_boot_id(node: Node) -> str:
    """Return a text that changes each time that a node gets a new network namespace."""
    try:
        return _get_boot_file(node).read_text()
    except FileNotFoundError:
        return ""


def _start_kubelet(node: Node, containerd_pid: int, *, is_strict: bool) -> int:
    component_configs.write_kubelet(node, is_strict=is_strict)
    command = isolation.isolate_kubelet(
        _create_command(node, "kubelet"), containerd_pid, node.folder / "kernel-settings"
    )
    return _spawn(node, "kubelet", command)


def _has_pods(node: Node) -> bool:
    """Return whether the kubelet responds and has read its pods. Before that, it refuses exec and port forwards."""
    try:
        assigned = lab_api.request(node.cluster, "GET", f"/api/v1/pods?fieldSelector=spec.nodeName%3D{node.name}")
        known = lab_api.request(node.cluster, "GET", f"/api/v1/nodes/{node.name}/proxy/pods")
    except (OSError, http.client.HTTPException, MeshkitError):
        return False
    return bool(known["items"]) or not assigned["items"]


def _spawn(node: Node, name: str, command: Sequence[str | Path]) -> int:
    return spawn(node.name, lab_processes.get_log(node, name), command, namespace=node.namespace)


def _create_command(node: Node, name: str) -> list[str | Path]:
    return [tool(name), *component_configs.NODE_FLAGS[name](node)]


def _get_stop_file(node: Node) -> Path:
    return node.folder / "stopped"


def _get_boot_file(node: Node) -> Path:
    return node.folder / "boot-id"


def raise_low_limits(folder: Path = Path("/proc/sys/fs/inotify")) -> None:
    """Raise each inotify limit to its value in INOTIFY_LIMITS, unless the limit is higher or can't be changed.

    With Debian's limits, programs fail with "too many open files" if about ten clusters are running:
    https://kind.sigs.k8s.io/docs/user/known-issues/#pod-errors-due-to-too-many-open-files
    """
    for name, minimum in INOTIFY_LIMITS.items():
        file = folder / name
        with contextlib.suppress(OSError):
            if int(file.read_text()) < minimum:
                file.write_text(f"{minimum}\n")
