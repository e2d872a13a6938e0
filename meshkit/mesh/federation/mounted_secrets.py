"""Make running pods see a changed Secret in their files.

A kubelet updates a pod's files only when it syncs the pod, which it does every 60 to 90 s, and after each change of the
pod. So meshkit changes an annotation, and then compares the files with the Secret.
https://kubernetes.io/docs/tasks/configure-pod-container/configure-pod-configmap/#mounted-configmaps-are-updated-automatically
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from posixpath import join

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import get_name, get_value, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.node_states import get_lost_node
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.agent_names import PROBES_OBJECTS

PROGRAMS = (PROBES_OBJECTS, f"app={consul_names.KEEPER}")
"""Selectors for the mesh probe, the jobs of schedules and the keeper. They read their files for each connection."""

SYNC_ANNOTATION = "meshkit.dev/synced-at"
EXEC_TIMEOUT_S = 10.0

PERIOD_S = 120.0
"""Seconds after which a kubelet has updated all files, even if meshkit may not change pods."""

TIMEOUT_S = 180.0


@dataclass(frozen=True)
class MountedFile:
    """A key of a Secret, as a running container sees it."""

    pod: str
    container: str
    path: str
    secret: str
    key: str


def request_sync(context: Context, datacenter: Datacenter, pods: Iterable[str]) -> None:
    """Change an annotation of the pods, so that the kubelet updates their files immediately."""
    for pod in pods:
        change = {"metadata": {"annotations": {SYNC_ANNOTATION: context.clock.now().isoformat()}}}
        with contextlib.suppress(ForbiddenError, NotFoundError):
            context.kube[datacenter.name].patch(Ref("Pod", pod, datacenter.namespace), change)


def update(
    context: Context, task: str, datacenter: Datacenter, secrets: Collection[str], selectors: Collection[str]
) -> None:
    """Wait until the selected pods have the current content of these Secrets.

    Skip the pods of lost nodes. If a file can't be read, as in an image without programs, wait for PERIOD_S.
    """
    kube = context.kube[datacenter.name]
    namespace = datacenter.namespace
    synced_at = context.clock.monotonic() + PERIOD_S
    current: set[MountedFile] = set()

    def is_current(file: MountedFile) -> bool:
        wanted = secret_text(kube.get(Ref("Secret", file.secret, namespace)), file.key)
        found = _read_digest(kube, namespace, file)
        if found is None:
            return context.clock.monotonic() >= synced_at
        return found == hashlib.sha256(wanted.encode()).hexdigest()

    def pending() -> str:
        pods = [pod for selector in selectors for pod in kube.list("Pod", namespace, selector=selector)]
        files = [file for pod in pods for file in _list_files(pod) if file.secret in secrets and file not in current]
        current.update(filter(is_current, files))
        outdated = [file for file in files if file not in current]
        request_sync(context, datacenter, sorted({file.pod for file in outdated}))
        return ", ".join(f"Secret {file.secret} not updated yet in pod {file.pod}" for file in outdated)

    context.wait(task, datacenter.name, pending, timeout_s=min(context.timeout_s, TIMEOUT_S))


def _list_files(pod: Manifest) -> Iterator[MountedFile]:
    """Yield the keys that a pod's volumes select from Secrets. All containers share a volume, so one is enough.

    Skip containers that don't run, because the kubelet syncs a pod before it starts one.
    """
    if pod["metadata"].get("deletionTimestamp") or get_lost_node(pod):
        return
    statuses = get_value(pod, "status.containerStatuses") or ()
    running = {status["name"] for status in statuses if "running" in status.get("state", {})}
    mounts = {
        mount["name"]: (container["name"], mount["mountPath"])
        for container in pod["spec"]["containers"]
        for mount in container.get("volumeMounts") or ()
        if container["name"] in running
    }
    for volume in pod["spec"].get("volumes") or ():
        if "secret" in volume and volume["name"] in mounts:
            container, folder = mounts[volume["name"]]
            source = volume["secret"]
            for item in source.get("items") or ():
                path = join(folder, item["path"])
                yield MountedFile(get_name(pod), container, path, source["secretName"], item["key"])


@repeated
def _read_digest(kube: Kube, namespace: str, file: MountedFile) -> str | None:
    """Return the SHA-256 of a file, so that no token leaves the pod. Return None if the command fails or is refused."""
    try:
        with kube.exec(file.pod, namespace, file.container, ("sha256sum", file.path)) as execution:
            output = b"".join(execution.lines(time.monotonic() + EXEC_TIMEOUT_S, lambda: False))
    except UnreachableError:
        raise
    except MeshkitError:
        return None
    return output.decode(errors="replace").partition(" ")[0]
