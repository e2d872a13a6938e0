"""Simulate the pods and the webhook of the network test. The integration tests run the real ones."""

from __future__ import annotations

from typing import Any

from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation.charts.official.network_test import CLIENT, CONTAINER, LISTENER, WEBHOOK_KIND, WEBHOOK_NAME

REACHED, DROPPED = "http: server gave HTTP response to HTTPS client", "context deadline exceeded"
REFUSED = "dial tcp 10.43.0.7:443: connect: connection refused"
TIMED_OUT = "28 curl: (28) Connection timed out after 6002 milliseconds"


class FakeNetwork:
    """A cluster's part of the network test. By default, all connections work."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self.calls = [REACHED]
        """How the next calls of the webhook end. The last entry repeats."""
        self.results: dict[str, str] = {}
        """curl's exit code and error for the API server of each datacenter that pods can't use."""
        self.status: Manifest = {}
        """The status of pods that don't start."""
        self.has_ca = True
        self.jobs: list[Manifest] = []
        """All Jobs of the test that the cluster has run."""
        cluster.controllers.append(self._run_controllers)
        cluster.validators.append(self._call_webhook)
        self._get, cluster.get = cluster.get, self._get_with_ca  # type: ignore[method-assign]

    def _get_with_ca(self, ref: Ref) -> Manifest | None:
        """Return an object like the cluster. Each namespace also has the ConfigMap with the cluster's CA."""
        found = self._get(ref)
        if ref.name == "kube-root-ca.crt" and self.has_ca and self._cluster.held(Ref("Namespace", ref.namespace)):
            return found or {"data": {"ca.crt": f"CA of {self._cluster.context}"}}
        return found

    def _run_controllers(self) -> None:
        cluster = self._cluster
        for name in (LISTENER, CLIENT):
            job = cluster.held(Ref("Job", name, "consul"))
            if job and not cluster.held(Ref("Pod", f"{name}-x", "consul")):
                self._start(job)

    def _start(self, job: Manifest) -> None:
        self.jobs.append(job)
        name, template = job["metadata"]["name"], job["spec"]["template"]
        metadata: dict[str, Any] = {"name": f"{name}-x", "namespace": "consul"}
        metadata["labels"] = template["metadata"]["labels"] | {"job-name": name}
        metadata["ownerReferences"] = [{"kind": "Job", "name": name, "uid": job["metadata"]["uid"]}]
        status = self.status or {"phase": "Running" if name == LISTENER else "Succeeded"}
        self._cluster.put({"kind": "Pod", "metadata": metadata, "spec": template["spec"], "status": status})
        targets = template["spec"]["containers"][0]["command"][4::3]
        log = "".join(f"{target} {self.results.get(target, '0')}\n" for target in targets)
        self._cluster.pod_logs[f"{name}-x", CONTAINER] = log

    def _call_webhook(self, manifest: Manifest) -> None:
        for found in self._cluster.every(WEBHOOK_KIND):
            hook = found["webhooks"][0]
            labels = (manifest["metadata"].get("labels") or {}).items()
            if hook["name"] == WEBHOOK_NAME and hook["objectSelector"]["matchLabels"].items() <= labels:
                end = self.calls.pop(0) if len(self.calls) > 1 else self.calls[0]
                raise MeshkitError(
                    f'Internal error occurred: failed calling webhook "{WEBHOOK_NAME}": failed to call webhook: '
                    f'Post "https://meshkit-network-test.consul.svc:443/?timeout=4s": {end}',
                    scope=self._cluster.context,
                )
