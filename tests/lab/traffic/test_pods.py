"""Test how the lab finds the addresses and named ports of pods."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from meshkit.lab.traffic.pods import Sandboxes, find_pods


def pod(name: str, status: dict[str, str], **spec: Any) -> dict[str, Any]:
    """Return a pod whose UID and namespace are its name."""
    return {"metadata": {"uid": name, "namespace": name}, "spec": {"containers": []} | spec, "status": status}


def test_only_running_pods_in_pod_network_have_addresses() -> None:
    manifests = [
        pod("running", {"phase": "Running", "podIP": "10.151.0.2"}),
        pod("done", {"phase": "Succeeded", "podIP": "10.151.0.2"}),
        pod("host", {"phase": "Running", "podIP": "10.99.1.1"}, hostNetwork=True),
        pod("pending", {"phase": "Pending"}),
    ]
    assert [(found.namespace, found.address) for found in find_pods(manifests, {})] == [("running", "10.151.0.2")]


def test_sandbox_overrides_outdated_status() -> None:
    manifests = [pod("old", {"podIP": "10.151.0.2"}), pod("new", {})]
    found = find_pods(manifests, {"10.151.0.2": "new", "10.151.0.3": "deleted"})
    assert [(each.namespace, each.address) for each in found] == [("new", "10.151.0.2")]


def test_named_ports_include_native_sidecars() -> None:
    def container(name: str, **more: str) -> dict[str, Any]:
        ports = [{"name": name, "protocol": "TCP", "containerPort": 80}, {"protocol": "UDP", "containerPort": 53}]
        return {"ports": ports, **more}

    first = [container("init"), container("sidecar", restartPolicy="Always")]
    (found,) = find_pods([pod("web", {"podIP": "10.151.0.2"}, containers=[container("app")], initContainers=first)], {})
    assert found.named_ports == {("tcp", "app"): 80, ("tcp", "sidecar"): 80}


def test_sandboxes_follow_files_of_containerd(tmp_path: Path) -> None:
    file = tmp_path / "results" / "pod-1daedbc5-eth0"
    text = json.dumps({"cniArgs": [["K8S_POD_UID", "web"]], "result": {"ips": [{"address": "10.151.0.2/24"}]}})
    sandboxes = Sandboxes(file.parent)
    assert sandboxes.read() == {}
    file.parent.mkdir()
    file.write_text(text[:20])
    assert sandboxes.read() == {}
    file.write_text(text)
    assert sandboxes.read() == {"10.151.0.2": "web"}
    file.unlink()
    assert sandboxes.read() == {}
