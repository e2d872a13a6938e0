"""Test that ``lab up`` and ``lab down`` can be killed and run again, and that ``down`` removes everything."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import yaml
from lab_clusters import FIRST, Lab, pod

from meshkit.lab import cluster_registry, component_configs, isolation, lab_network, lab_processes
from meshkit.lab.lab_cluster import is_running
from meshkit.lab.topology import Cluster, lab_folder
from meshkit.lab.wan import tun_devices

pytestmark = [pytest.mark.lab, pytest.mark.slow]

NAME = f"{FIRST[:14]}-kill"
FOREIGN = {
    "apiVersion": "v1",
    "kind": "Config",
    "preferences": {},
    "clusters": [{"name": "prod", "cluster": {"server": "https://prod.example"}}],
    "users": [{"name": "prod", "user": {"token": "not-a-real-token", "expiry": "2030-01-01T00:00:00Z"}}],
    "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "prod", "namespace": "shop"}}],
    "current-context": "prod",
}
OTHER = f"clusters: [{{name: {NAME}, cluster: {{server: 'https://10.99.1.1:6443'}}}}]\n"
"""A kubeconfig in which the user's entry has the name of this module's cluster."""


@pytest.fixture
def cluster(lab: Lab) -> Iterator[Lab]:
    """Remove this module's cluster before and after the test, and return the lab."""
    lab.meshkit("lab", "down", NAME, check=False)
    yield lab
    lab.meshkit("lab", "down", NAME, check=False)


@pytest.fixture(scope="module")
def running(lab: Lab) -> Iterator[Lab]:
    """Return the lab with this module's cluster, whose start was killed at two steps.

    Tests may restart the cluster.
    """
    for words in ("starting the control plane", "waiting for CoreDNS"):
        kill_at(lab, words, "up", NAME)
    lab.meshkit("lab", "up", NAME)
    yield lab
    lab.meshkit("lab", "down", NAME, check=False)


def start(lab: Lab, *arguments: str) -> subprocess.Popen[str]:
    """Start ``meshkit lab`` in the background."""
    words = [str(Path(sys.executable).with_name("meshkit")), "--verbose", "lab", *arguments]
    return subprocess.Popen(words, env=lab.environment, stderr=subprocess.PIPE, text=True, encoding="utf-8")


def kill_at(lab: Lab, words: str, *arguments: str) -> None:
    """Start ``meshkit lab`` and kill it when its output contains these words."""
    with start(lab, *arguments) as run:
        assert run.stderr is not None
        said = []
        for line in run.stderr:
            said.append(line)
            if words in line:
                run.send_signal(signal.SIGKILL)
                break
        else:
            pytest.fail(f"never said {words!r}: {said}")


def kill_after(lab: Lab, seconds: float, *arguments: str) -> None:
    """Start ``meshkit lab`` and kill it after some time."""
    with start(lab, *arguments) as run:
        try:
            run.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            run.send_signal(signal.SIGKILL)


def remains(n: Cluster) -> list[str]:
    """Return the processes, mounts, folders and network settings of a cluster that are left on this machine."""
    found = []
    for place in (n, *n.nodes):
        folders = (place.folder, component_configs.runtime_folder(place))
        found += [f"process {pid}" for pid in lab_processes.list_processes(place.name)]
        found += [f"mount {mount}" for folder in folders for mount in isolation.list_mounts(folder)]
        found += [f"folder {folder}" for folder in folders if folder.exists()]
        found += [
            f"control group {path}" for path in isolation.CGROUP_ROOT.glob(f"**/{isolation.get_cgroup_name(place)}")
        ]
        found += [f"network namespace {place.namespace}"] if lab_network.exists(place) else []
    if n.index in {k.index for k in cluster_registry.list_clusters() if k != n}:
        return found  # another run's cluster now has the index, and with it the interface and routes
    links = json.loads(lab_processes.run("ip", "-json", "link"))
    found += [link["ifname"] for link in links if link["ifname"] == lab_network.host_interface(n)]
    found += [line for line in lab_processes.run("ip", "route").splitlines() if n.address in line]
    found += [line for line in lab_processes.run("iptables-save").splitlines() if n.address in line or "KUBE" in line]
    return found


def program(pid: int) -> str:
    """Return the name of a process's program."""
    try:
        return Path(f"/proc/{pid}/exe").resolve().name
    except OSError:
        return ""


def kernel_settings() -> dict[str, int]:
    """Return this machine's values of the settings that a kubelet changes."""
    return {name: int(Path("/proc/sys", name).read_text()) for name in isolation.KERNEL_SETTINGS}


def test_up_finishes_after_kill_at_step(running: Lab) -> None:
    assert is_running(cluster_registry.find(NAME))
    assert running.kubectl(NAME, "get", "node", NAME, "-o", "name") == f"node/{NAME}\n"


def test_simultaneous_ups_restart_cluster_once(running: Lab) -> None:
    """Two simultaneous ``lab up`` commands restart a cluster once, because the second command waits for the first.

    A cluster without its cloud controller or containerd counts as not running.
    """
    for name in ("python", "containerd"):
        victims = [pid for pid in lab_processes.list_processes(NAME) if program(pid).startswith(name)]
        assert victims
        for pid in victims:
            os.kill(pid, signal.SIGKILL)
        assert not is_running(cluster_registry.find(NAME))
    with start(running, "up", NAME) as first, start(running, "up", NAME) as second:
        said = [first.communicate()[1], second.communicate()[1]]
    assert (first.returncode, second.returncode) == (0, 0), said
    assert sum("was already running" in text for text in said) == 1, said


def test_down_fails_if_user_mounted_disk(running: Lab, tmp_path: Path) -> None:
    """The cluster keeps running, and the hint contains the command that unmounts the disk."""
    n = cluster_registry.find(NAME)
    place = n.folder / "mounted"
    place.mkdir()
    lab_processes.run("mount", "--bind", tmp_path, place)
    try:
        refused = running.meshkit("lab", "down", NAME, check=False)
        assert is_running(n)
    finally:
        lab_processes.run("umount", place)
    assert refused.returncode == 1
    assert f"umount {place}" in refused.stderr


def test_partly_deleted_cluster_does_not_block_others(running: Lab) -> None:
    """A killed ``lab down`` can leave a network namespace without an address. That cluster can't join the WAN."""
    n = cluster_registry.find(NAME)
    lab_processes.run("ip", "link", "delete", lab_network.host_interface(n))
    lab_processes.run("ip", "-n", n.namespace, "link", "delete", tun_devices.DEVICE)

    running.meshkit("lab", "up", FIRST)

    running.meshkit("lab", "up", NAME)
    assert lab_processes.run("ip", "-n", n.namespace, "route", "show", "dev", tun_devices.DEVICE)


def test_down_finishes_after_kill_at_any_time(running: Lab) -> None:
    """After an interrupted ``down``, ``up`` starts a new cluster."""
    n = cluster_registry.find(NAME)
    for tenths in (4, 6):
        kill_after(running, tenths / 10, "down", NAME)
    running.meshkit("lab", "up", NAME)
    assert is_running(cluster_registry.find(NAME))
    kill_after(running, 0.8, "down", NAME)
    running.meshkit("lab", "down", NAME, check=NAME in {k.name for k in cluster_registry.list_clusters()})
    assert remains(n) == []


def test_down_removes_cluster_after_kill_at_any_time(cluster: Lab) -> None:
    for tenths in (3, 6, 9, 20, 50):
        kill_after(cluster, tenths / 10, "up", NAME)
        known = [n for n in cluster_registry.list_clusters() if n.name == NAME]
        cluster.meshkit("lab", "down", NAME, check=bool(known))
        assert [remains(n) for n in known] in ([], [[]]), f"killed after {tenths / 10} s"


@dataclass(frozen=True)
class Removed:
    """A cluster that was used and removed, and files of the user that ``up`` and ``down`` must not change."""

    node: Cluster
    config: Path
    other_config: Path
    data: Path
    kernel_settings: dict[str, int]
    """The machine's kernel settings while the cluster was running."""


@pytest.fixture(scope="module")
def removed(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Removed]:
    """Use and remove a cluster under unusual conditions.

    The lab's folder is a symbolic link. KUBECONFIG lists a missing file and one with the user's entries. kubectl
    changes the cluster's entries in another kubeconfig. A pod mounts a subPath of the user's folder. During ``lab
    down``, KUBECONFIG contains a user's entry with the cluster's name.
    """
    folder = tmp_path_factory.mktemp("user")
    config, other, data = folder / "config", folder / "other", folder / "home" / "data"
    config.write_text(yaml.safe_dump(FOREIGN))
    other.write_text(OTHER)
    data.parent.mkdir()
    data.write_text("precious")
    (folder / "the lab").symlink_to(lab_folder())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHKIT_LAB_DIR", str(folder / "the lab"))
        lab.meshkit("lab", "down", NAME, check=False)
        replace(lab, kubeconfig=Path(f"{folder / 'missing'}:{config}")).meshkit("lab", "up", NAME)
        made = Removed(cluster_registry.find(NAME), config, other, data, kernel_settings())
        check_contexts(config)
        changed = replace(lab, kubeconfig=folder / "changed")
        changed.meshkit("lab", "up", NAME)
        changed.kubectl(NAME, "config", "set-context", NAME, "--namespace=kube-system")
        read_in_pod(changed, data)
        assert remains(made.node), "the search itself must find a running cluster"
        replace(lab, kubeconfig=other).meshkit("lab", "down", NAME)
        yield made
        lab.meshkit("lab", "down", NAME, check=False)


def check_contexts(config: Path) -> None:
    """Check that the lab added its context, and that the user's current context stays."""
    document = yaml.safe_load(config.read_text())
    assert {entry["name"] for entry in document["contexts"]} == {"prod", NAME}
    assert document["current-context"] == "prod"


def read_in_pod(lab: Lab, file: Path) -> None:
    """Mount the folder of a file as a subPath, and check that a pod can read it."""
    mount = {"name": "home", "mountPath": "/home", "subPath": file.parent.name}
    volume = {"name": "home", "hostPath": {"path": str(file.parents[1])}}
    lab.apply(NAME, "default", pod("home", "exec sleep 3600", container={"volumeMounts": [mount]}, volumes=[volume]))
    assert lab.kubectl(NAME, "-n", "default", "exec", "home", "--", "cat", "/home/data") == file.read_text()


def test_down_removes_used_cluster(removed: Removed, lab: Lab) -> None:
    """``lab down`` also removes the cluster's pods, volumes and load balancers. Other clusters keep running."""
    assert remains(removed.node) == []
    assert all(is_running(cluster_registry.find(name)) for name in lab.names)


def test_down_keeps_users_files_behind_mounts(removed: Removed) -> None:
    assert removed.data.read_text() == "precious"


def test_down_restores_kubeconfig(removed: Removed) -> None:
    """``lab down`` removes the lab's entries even if kubectl has changed them."""
    assert yaml.safe_load(removed.config.read_text()) == FOREIGN
    assert NAME not in removed.config.with_name("changed").read_text()
    assert removed.other_config.read_text() == OTHER
    assert not removed.config.with_name("missing").exists()


def test_kernel_settings_stay(removed: Removed) -> None:
    """Starting a cluster doesn't change the machine's kernel settings to the values that a kubelet requires."""
    assert removed.kernel_settings != isolation.KERNEL_SETTINGS
    assert removed.kernel_settings == kernel_settings()


def test_up_rejects_name_of_users_entry(lab: Lab, tmp_path: Path) -> None:
    """``lab up`` fails even if the address in the user's entry could belong to a lab cluster."""
    config = tmp_path / "config"
    config.write_text(OTHER)
    refused = replace(lab, kubeconfig=config).meshkit("lab", "up", NAME, check=False)
    assert (refused.returncode, "that the lab didn't create" in refused.stderr) == (2, True), refused.stderr
    assert config.read_text() == OTHER
