"""Make running pods use a changed Secret without a restart.

A kubelet updates a pod's files only when it syncs the pod, which it does every 60 to 90 s, and after each change of
the pod. So meshkit changes an annotation, and then compares the files with the Secret. See
https://kubernetes.io/docs/tasks/configure-pod-container/configure-pod-configmap/#mounted-configmaps-are-updated-automatically

meshkit's programs read their files for each connection. Consul's servers read the certificate, its key and the CA
file again only when they reload their configuration.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from posixpath import join

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import get_name, get_value, is_ready, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.node_states import get_lost_node
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs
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


def _request_sync(context: Context, datacenter: Datacenter, pods: Iterable[str]) -> None:
    """Change an annotation of the pods, so that the kubelet updates their files immediately."""
    for pod in pods:
        change = {"metadata": {"annotations": {SYNC_ANNOTATION: context.clock.now().isoformat()}}}
        with contextlib.suppress(ForbiddenError, NotFoundError):
            context.kube[datacenter.name].patch(Ref("Pod", pod, datacenter.namespace), change)


def wait_for_files(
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
        _request_sync(context, datacenter, sorted({file.pod for file in outdated}))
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


SYNC_S = 1.0
"""Seconds for the kubelet to update the files of a pod after a change of the pod's annotations."""


def reload_servers(context: Context, task: str, datacenter: Datacenter) -> None:
    """Make all servers use the certificate and key in their datacenter's Secret, and wait until they do.

    Servers on lost nodes come last, so that the certificates of the other servers don't expire during a long outage.
    """
    kube = context.kube[datacenter.name]
    namespace = datacenter.namespace
    for pod in _list_servers(context, datacenter):
        # A server that is starting can have received the old certificate, and would keep it.
        is_starting = not any(_are_containers_running(pod)) and not get_lost_node(pod)
        if is_starting and not pod["metadata"].get("deletionTimestamp"):
            with contextlib.suppress(ForbiddenError):
                kube.delete(Ref("Pod", pod["metadata"]["name"], namespace))

    def pending() -> str:
        lost = _list_lost_servers(context, datacenter)
        outdated = find_outdated_servers(context, datacenter)
        _request_sync(context, datacenter, outdated)
        if outdated and not _reload(context, datacenter, outdated):
            # A server that restarted with an expired certificate can't join the others, so it rejects all ACL tokens.
            for pod in outdated:
                if not is_ready(kube.get(Ref("Pod", pod, namespace)) or {}):
                    kube.delete(Ref("Pod", pod, namespace))
        missing = outdated or lost
        return f"{', '.join(missing)} not using the new certificate yet" if missing else ""

    context.wait(task, datacenter.name, pending, timeout_s=min(context.timeout_s, TIMEOUT_S))


def reload_ca(context: Context, task: str, datacenter: Datacenter) -> None:
    """Make all running servers trust the CA certificates in their datacenter's Secret, and wait until they do."""
    wait_for_files(context, task, datacenter, [consul_names.CA], [consul_names.SERVER_SELECTOR])
    for pod in list_running_servers(context, datacenter):
        context.server(datacenter.name, pod).reload()


def _reload(context: Context, datacenter: Datacenter, pods: Iterable[str]) -> int:
    """Reload servers after the kubelet had time to update their files. Return the number of reloaded servers."""
    context.clock.sleep(SYNC_S)
    accepted = 0
    for pod in pods:
        with contextlib.suppress(UnreachableError):
            context.server(datacenter.name, pod).reload()
            accepted += 1
    return accepted


def find_outdated_servers(context: Context, datacenter: Datacenter) -> tuple[str, ...]:
    """Return the pods whose server does not use the certificate in the cluster's Secret.

    Skip servers on lost nodes. Raise UnreachableError if another running server doesn't respond.
    """
    secret = context.kube[datacenter.name].get(Ref("Secret", consul_names.SERVER_CERT, datacenter.namespace))
    wanted = certs.inspect(secret_text(secret, "tls.crt")).fingerprint
    running = (pod for pod in _list_servers(context, datacenter) if _is_running(pod) and not get_lost_node(pod))
    return tuple(
        pod
        for pod in map(get_name, running)
        if certs.inspect(context.server(datacenter.name, pod).certificate()).fingerprint != wanted
    )


def list_running_servers(context: Context, datacenter: Datacenter) -> list[str]:
    """Return the running pods that mount the Secret with the certificate."""
    return [str(pod["metadata"]["name"]) for pod in _list_servers(context, datacenter) if _is_running(pod)]


def _list_lost_servers(context: Context, datacenter: Datacenter) -> tuple[str, ...]:
    return tuple(get_name(pod) for pod in _list_servers(context, datacenter) if get_lost_node(pod))


def _list_servers(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the pods that mount the Secret with the certificate. Before the adoption, pods mount another Secret."""
    found = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=consul_names.SERVER_SELECTOR)
    return [pod for pod in found if _mounts_certificate(pod)]


def _mounts_certificate(pod: Manifest) -> bool:
    secrets = (volume.get("secret") or {} for volume in pod["spec"].get("volumes") or ())
    return any(secret.get("secretName") == consul_names.SERVER_CERT for secret in secrets)


def _is_running(pod: Manifest) -> bool:
    running = _are_containers_running(pod)
    return bool(running) and all(running) and not pod["metadata"].get("deletionTimestamp")


def _are_containers_running(pod: Manifest) -> list[bool]:
    """Return whether each container is running, in the order of the pod's status."""
    return ["running" in status.get("state", {}) for status in pod.get("status", {}).get("containerStatuses", ())]
