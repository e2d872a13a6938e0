"""Test the command lines and configuration files for the components of a lab cluster."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from meshkit.lab import component_configs, lab_pki
from meshkit.lab.lab_node import raise_low_limits
from meshkit.lab.topology import Cluster, Node

SECRETS = ("BEGIN", "PRIVATE")
COMPONENTS = (*component_configs.CONTROL_PLANE_FLAGS, *component_configs.NODE_FLAGS)


def get_flags(component, node):
    if component in component_configs.NODE_FLAGS:
        return component_configs.NODE_FLAGS[component](node)
    return component_configs.CONTROL_PLANE_FLAGS[component](node.cluster)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Return a node with certificates in the module's own lab folder."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MESHKIT_LAB_DIR", str(tmp_path_factory.mktemp("lab")))
        made = Cluster("aks", 3)
        lab_pki.ensure(made)
        yield Node(made)


@pytest.mark.parametrize("component", COMPONENTS)
def test_flags_contain_no_secrets(node: Node, component: str) -> None:
    # All users of the machine can read command lines.
    flags = get_flags(component, node)
    assert flags
    assert not any(secret in flag for flag in flags for secret in SECRETS)


@pytest.mark.parametrize("component", COMPONENTS)
def test_files_in_flags_exist(node: Node, component: str) -> None:
    """Files with a suffix exist. The components create all other files and folders themselves."""
    component_configs.write_kubelet(node)
    for flag in get_flags(component, node):
        _, _, value = flag.partition("=")
        if value.startswith("/") and Path(value).suffix:
            assert Path(value).exists(), flag


def test_components_use_folders_and_ranges_of_their_node(node: Node) -> None:
    apiserver = get_flags("kube-apiserver", node)
    assert "--service-cluster-ip-range=10.103.0.0/16" in apiserver
    assert f"--root-dir={node.folder / 'kubelet'}" in get_flags("kubelet", node)
    assert "--cluster-cidr=10.153.0.0/16" in get_flags("kube-proxy", node)


def test_kubelet_accepts_swap_and_cgroup_v1(node: Node) -> None:
    """The kubelet must start on machines with swap or cgroup v1. It writes pod logs to the lab's folder."""
    component_configs.write_kubelet(node)
    settings = json.loads((node.folder / "kubelet.json").read_text())
    assert settings["failSwapOn"] is settings["failCgroupV1"] is False
    assert settings["cgroupRoot"] == "/meshkit-aks"
    assert settings["podLogsDir"] == str(node.folder / "podlogs")
    assert settings["clusterDNS"] == ["10.103.0.10"]
    assert settings["authentication"]["anonymous"] == {"enabled": False}


def test_socket_path_fits_limit() -> None:
    # On Linux, the path of a socket can have 107 bytes.
    assert len(str(component_configs.containerd_socket(Cluster("a" * 20, 40, node_count=20).nodes[-1]))) < 107


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(128, 1024, id="a low limit is raised"),
        pytest.param(1024, 1024, id="the wanted one stays"),
        pytest.param(8192, 8192, id="a higher one is not lowered"),
    ],
)
def test_limits_are_only_raised(tmp_path: Path, before: int, after: int) -> None:
    """Only limits that are too low are changed. Limits that the kernel doesn't have are ignored."""
    (tmp_path / "max_user_instances").write_text(f"{before}\n")
    raise_low_limits(tmp_path)
    assert int((tmp_path / "max_user_instances").read_text()) == after
    assert not (tmp_path / "max_user_watches").exists()


def test_kubeconfig_stays_complete_while_next_component_starts(node: Node) -> None:
    # The controller manager fails if it reads the file after it was emptied.
    path = lab_pki.write_kubeconfig(node.cluster)
    with path.open() as opened:
        lab_pki.write_kubeconfig(node.cluster)
        assert not os.path.samestat(os.fstat(opened.fileno()), path.stat())
