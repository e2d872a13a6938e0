"""Make running Consul servers use new certificates without a restart.

Consul reads the certificate, its key and the CA file again when it reloads its configuration.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable

from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.kubernetes import get_name, is_ready, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.base.kube import Manifest, Ref
from meshkit.clusters.lost_pods import get_lost_node
from meshkit.mesh.consul import names
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import inspect

SYNC_ANNOTATION = "meshkit.dev/synced-at"
SYNC_S = 1.0
"""Seconds for the kubelet to update the files of a pod after a change of the pod's annotations."""

SERVER_CONTAINER = "consul"
READ_CA = ("sh", "-c", "cat /consul/tls/ca/*.crt")  # each chart has its own file name
EXEC_TIMEOUT_S = 10.0

TIMEOUT_S = 180.0
"""Seconds to wait for new certificates. The kubelet can take 2 minutes if meshkit may not change pods."""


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
        _update_files(context, datacenter, outdated)
        if outdated and not _reload(context, datacenter, outdated):
            # A server that restarted with an expired certificate can't join the others, so it rejects all ACL tokens.
            for pod in outdated:
                if not is_ready(kube.get(Ref("Pod", pod, namespace)) or {}):
                    kube.delete(Ref("Pod", pod, namespace))
        missing = outdated or lost
        return f"{', '.join(missing)} not using the new certificate yet" if missing else ""

    context.wait(task, datacenter.name, pending, timeout_s=min(context.timeout_s, TIMEOUT_S))


def reload_ca(context: Context, task: str, datacenter: Datacenter, certificates: str) -> None:
    """Make all running servers trust the CA certificates in their datacenter's Secret, and wait until they do."""

    def pending() -> str:
        pods = list_running_servers(context, datacenter)
        outdated = [pod for pod in pods if _read_ca_file(context, datacenter, pod) != certificates.split()]
        _update_files(context, datacenter, outdated)
        return f"{', '.join(outdated)} not using the new CA certificates yet" if outdated else ""

    context.wait(task, datacenter.name, pending, timeout_s=min(context.timeout_s, TIMEOUT_S))
    for pod in list_running_servers(context, datacenter):
        context.server(datacenter.name, pod).reload()


def _update_files(context: Context, datacenter: Datacenter, pods: Iterable[str]) -> None:
    """Change an annotation of the pods, so that the kubelet updates their files immediately."""
    for pod in pods:
        change = {"metadata": {"annotations": {SYNC_ANNOTATION: context.clock.now().isoformat()}}}
        with contextlib.suppress(ForbiddenError):
            context.kube[datacenter.name].patch(Ref("Pod", pod, datacenter.namespace), change)


@repeated
def _read_ca_file(context: Context, datacenter: Datacenter, pod: str) -> list[str]:
    """Return the text of a server's CA file, split at white space."""
    with context.kube[datacenter.name].exec(pod, datacenter.namespace, SERVER_CONTAINER, READ_CA) as execution:
        lines = execution.lines(time.monotonic() + EXEC_TIMEOUT_S, lambda: False)
        return b"\n".join(lines).decode().split()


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
    secret = context.kube[datacenter.name].get(Ref("Secret", names.SERVER_CERT, datacenter.namespace))
    wanted = inspect.inspect(secret_text(secret, "tls.crt")).fingerprint
    running = (pod for pod in _list_servers(context, datacenter) if _is_running(pod) and not get_lost_node(pod))
    return tuple(
        pod
        for pod in map(get_name, running)
        if inspect.inspect(context.server(datacenter.name, pod).certificate()).fingerprint != wanted
    )


def list_running_servers(context: Context, datacenter: Datacenter) -> list[str]:
    """Return the running pods that mount the Secret with the certificate."""
    return [str(pod["metadata"]["name"]) for pod in _list_servers(context, datacenter) if _is_running(pod)]


def _list_lost_servers(context: Context, datacenter: Datacenter) -> tuple[str, ...]:
    return tuple(get_name(pod) for pod in _list_servers(context, datacenter) if get_lost_node(pod))


def _list_servers(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the pods that mount the Secret with the certificate. Before the adoption, pods mount another Secret."""
    found = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=names.SERVER_SELECTOR)
    return [pod for pod in found if _mounts_certificate(pod)]


def _mounts_certificate(pod: Manifest) -> bool:
    secrets = (volume.get("secret") or {} for volume in pod["spec"].get("volumes") or ())
    return any(secret.get("secretName") == names.SERVER_CERT for secret in secrets)


def _is_running(pod: Manifest) -> bool:
    running = _are_containers_running(pod)
    return bool(running) and all(running) and not pod["metadata"].get("deletionTimestamp")


def _are_containers_running(pod: Manifest) -> list[bool]:
    """Return whether each container is running, in the order of the pod's status."""
    return ["running" in status.get("state", {}) for status in pod.get("status", {}).get("containerStatuses", ())]
