"""Simulate the files that a kubelet creates from Secrets."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from fakes.clock import FakeClock
from fakes.loopback import FileContent
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Manifest, Ref

if TYPE_CHECKING:
    from fakes.kube import FakeCluster

PERIOD_S = 90.0


@dataclass(frozen=True)
class _Sync:
    at_s: float
    annotations: dict[str, str]
    files: dict[str, str]


class SecretVolumes:
    """A pod's files change only after PERIOD_S, or after a change of its annotations."""

    def __init__(self, cluster: FakeCluster, clock: FakeClock) -> None:
        self._cluster = cluster
        self._clock = clock
        self._syncs: dict[str, _Sync] = {}
        self.without_programs: set[str] = set()

    def read(self, name: str, namespace: str) -> dict[str, str]:
        """Return the content of a pod's files by their paths. The first call mounts the volumes."""
        pod = self._cluster.find(Ref("Pod", name, namespace))
        assert pod
        annotations = pod["metadata"].get("annotations", {})
        last = self._syncs.get(name)
        if last is None or last.annotations != annotations or self._clock.monotonic() >= last.at_s + PERIOD_S:
            last = self._syncs[name] = _Sync(self._clock.monotonic(), annotations, self._create_files(pod))
        return last.files

    def run_sha256sum(self, name: str, namespace: str, path: str) -> FileContent:
        digest = hashlib.sha256(self.read(name, namespace)[path].encode()).hexdigest()
        return FileContent(self._cluster.context, None if name in self.without_programs else [f"{digest}  {path}"])

    def _create_files(self, pod: Manifest) -> dict[str, str]:
        sources = {volume["name"]: volume["secret"] for volume in pod["spec"]["volumes"] if "secret" in volume}
        files = {}
        for container in pod["spec"]["containers"]:
            for mount in container.get("volumeMounts", ()):
                if source := sources.get(mount["name"]):
                    secret = self._cluster.find(Ref("Secret", source["secretName"], pod["metadata"]["namespace"]))
                    for item in source["items"]:
                        files[f"{mount['mountPath']}/{item['path']}"] = secret_text(secret, item["key"])
        return files
