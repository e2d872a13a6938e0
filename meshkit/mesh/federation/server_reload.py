"""Make running Consul servers use new certificates without a restart.

Consul reads the certificate, its key and the CA file again when it reloads its configuration.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.kubernetes import get_name, is_ready, secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.node_states import get_lost_node
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mounted_secrets
from meshkit.mesh.federation.context import Context
from meshkit.mesh.pki import certs

SYNC_S = 1.0
"""Seconds for the kubelet to update the files of a pod after a change of the pod's annotations."""

SERVER_CONTAINER = "consul"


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
        mounted_secrets.request_sync(context, datacenter, outdated)
        if outdated and not _reload(context, datacenter, outdated):
            # A server that restarted with an expired certificate can't join the others, so it rejects all ACL tokens.
            for pod in outdated:
                if not is_ready(kube.get(Ref("Pod", pod, namespace)) or {}):
                    kube.delete(Ref("Pod", pod, namespace))
        missing = outdated or lost
        return f"{', '.join(missing)} not using the new certificate yet" if missing else ""

    context.wait(task, datacenter.name, pending, timeout_s=min(context.timeout_s, mounted_secrets.TIMEOUT_S))


def reload_ca(context: Context, task: str, datacenter: Datacenter) -> None:
    """Make all running servers trust the CA certificates in their datacenter's Secret, and wait until they do."""
    mounted_secrets.update(context, task, datacenter, [consul_names.CA], [consul_names.SERVER_SELECTOR])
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
