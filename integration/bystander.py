"""Run a workload that has nothing to do with the mesh, and check that meshkit never disturbs it."""

from __future__ import annotations

import json
import uuid
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lab_clusters import LONGEST_S, Lab, pod, service, web

from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul.mesh_images import PYTHON
from meshkit.mesh.federation.charts.official import pod_webhook

ATTEMPTS = ("create_pod", "resolve_name", "call_service")
PROGRAM = Path(__file__).with_name("bystander_program.py")
NAME, PORT = "bystander", 80
WEB_SERVER = "cd /tmp && echo hello > index.html && exec python3 -m http.server 8080"


@dataclass(frozen=True)
class Bystander:
    """The workload in one cluster. It calls a Service in the namespace ``neighbor``."""

    lab: Lab
    context: str
    namespace: str
    image: str

    @property
    def neighbor(self) -> str:
        return f"{self.namespace}-web"

    def start(self) -> None:
        """Start the workload, and wait until each kind of attempt has succeeded."""
        for namespace in (self.namespace, self.neighbor):
            self.lab.kubectl(self.context, "create", "namespace", namespace)
            self.lab.kubectl(self.context, "-n", namespace, "wait", "--for=create", "serviceaccount/default")
        server = web()
        server["spec"]["containers"][0] |= {"image": self.image, "command": ["/bin/sh", "-c", WEB_SERVER]}
        self.lab.apply(self.context, self.neighbor, service("web", "ClusterIP", PORT), server)
        self.lab.apply(self.context, self.namespace, *_create_permissions(), self._create_pod())
        self.wait_for_successes()

    def read(self) -> list[str]:
        """Return a line for each attempt."""
        return self.lab.kubectl(self.context, "-n", self.namespace, "logs", NAME).splitlines()

    def wait_for_successes(self) -> None:
        """Wait until each kind of attempt has succeeded two more times, so that earlier attempts have ended."""
        skipped = len(self.read())

        def has_succeeded() -> bool:
            lines = Counter(self.read()[skipped:])
            return all(lines[f"{attempt} ok"] >= 2 for attempt in ATTEMPTS)

        wait_until(has_succeeded, LONGEST_S / 10, f"successes of the bystander in {self.context}", poll_s=0.5)

    def _create_pod(self) -> dict[str, Any]:
        command = ["python3", "-u", "-c", PROGRAM.read_text(), f"web.{self.neighbor}.svc.cluster.local.", str(PORT)]
        resolver = {"options": [{"name": "attempts", "value": "1"}, {"name": "timeout", "value": "30"}]}
        return pod(NAME, "", container={"image": self.image, "command": command}, dnsConfig=resolver)


@contextmanager
def watch(lab: Lab, contexts: Sequence[str], image: str = PYTHON) -> Iterator[None]:
    """Run a bystander in each cluster during the ``with`` block. Fail if one of their attempts failed."""
    namespace = f"{NAME}-{uuid.uuid4().hex[:8]}"
    bystanders = [Bystander(lab, context, namespace, image) for context in contexts]
    try:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Bystander.start, bystanders))
        begins = [len(each.read()) for each in bystanders]
        yield
        try:
            for each in bystanders:
                each.wait_for_successes()
        finally:
            failures = [
                f"{each.context}: {line}"
                for each, begin in zip(bystanders, begins, strict=True)
                for line in each.read()[begin:]
                if not line.endswith(" ok")
            ]
            assert not failures, "\n".join((f"{len(failures)} attempts of the bystander failed:", *failures[:10]))
    finally:
        for each in bystanders:
            lab.kubectl(each.context, "delete", "namespace", namespace, each.neighbor, "--wait=false", check=False)


def can_create(lab: Lab, context: str, wish: str | None, namespace: str = "default") -> bool:
    """Return whether the API server accepts a pod. ``wish`` is the annotation with which it asks for a sidecar."""
    manifest = pod("new", "true")
    manifest["metadata"] |= {} if wish is None else {"annotations": {pod_webhook.ANNOTATION: wish}}
    command = ("-n", namespace, "create", "--dry-run=server", "-f", "-")
    return bool(lab.kubectl(context, *command, text=json.dumps(manifest), check=False))


def _create_permissions() -> Iterator[dict[str, Any]]:
    common = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": NAME}}
    yield common | {
        "kind": "Role",
        "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["create", "delete"]}],
    }
    subjects = [{"kind": "ServiceAccount", "name": "default"}]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": NAME}
    yield common | {"kind": "RoleBinding", "roleRef": role, "subjects": subjects}
