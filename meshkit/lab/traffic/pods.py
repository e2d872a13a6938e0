"""Find the address, labels and named ports of each pod in the pod network."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from meshkit.base.kubernetes import Manifest


@dataclass(frozen=True)
class Pod:
    """A pod with its own address. ``named_ports`` maps a protocol in lower case and a name to a port."""

    address: str
    namespace: str
    labels: Mapping[str, str]
    named_ports: Mapping[tuple[str, str], int]


class Sandboxes:
    """The addresses that the network plugin has assigned, from the files in which containerd stores its results.

    A file exists before the pod's containers start. The pod's status contains the address only about a second later.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._known: dict[Path, tuple[str, str]] = {}

    def read(self) -> dict[str, str]:
        """Return the UID of the pod for each address."""
        files = set(self._folder.glob("*-eth0"))
        self._known = {file: entry for file, entry in self._known.items() if file in files}
        for file in files - self._known.keys():
            with suppress(FileNotFoundError, json.JSONDecodeError):  # containerd is deleting or writing the file
                stored = json.loads(file.read_text())
                address = stored["result"]["ips"][0]["address"].partition("/")[0]
                self._known[file] = address, dict(stored["cniArgs"]).get("K8S_POD_UID", "")
        return dict(self._known.values())


def find_pods(manifests: Sequence[Manifest], sandboxes: Mapping[str, str]) -> list[Pod]:
    """Return the running pods that don't use the node's network. ``sandboxes`` is the result of ``Sandboxes.read``."""
    running = {
        pod["metadata"]["uid"]: pod
        for pod in manifests
        if not pod["spec"].get("hostNetwork") and pod["status"].get("phase") not in {"Succeeded", "Failed"}
    }
    owners = {pod["status"]["podIP"]: uid for uid, pod in running.items() if pod["status"].get("podIP")}
    owners |= {address: uid for address, uid in sandboxes.items() if uid}
    return [_create_pod(address, running[uid]) for address, uid in sorted(owners.items()) if uid in running]


def accept_own_packets(pods: Sequence[Pod]) -> list[str]:
    """Return rules that let each pod reach itself through a Service."""
    return [f"ip saddr {pod.address} ip daddr {pod.address} accept" for pod in pods]


def _create_pod(address: str, manifest: Manifest) -> Pod:
    spec = manifest["spec"]
    metadata = manifest["metadata"]
    sidecars = [c for c in spec.get("initContainers", ()) if c.get("restartPolicy") == "Always"]
    ports = (port for container in (*sidecars, *spec["containers"]) for port in container.get("ports", ()))
    named = {(port["protocol"].lower(), port["name"]): port["containerPort"] for port in ports if "name" in port}
    return Pod(address, metadata["namespace"], metadata.get("labels", {}), named)
