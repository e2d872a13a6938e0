"""Recognize the proxies of service meshes, which accept a pod's connections whether or not the destination does."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_containers, get_value

MESHES = {"istio-proxy": "Istio", "linkerd-proxy": "Linkerd", "consul-dataplane": "Consul", "kuma-sidecar": "Kuma"}
EXEMPT_IDS = frozenset({1337, 2102, 5995, 5678})
"""The default users and groups of these proxies. Their connections bypass the proxy."""

REDIRECTORS = frozenset({"istio-init", "linkerd-init", "consul-connect-inject-init", "kuma-init"})
"""The init containers that redirect a pod's connections to the proxy. Without one, a network plugin does that."""


def find_mesh(pod: Manifest) -> str:
    """Return the name of the mesh that intercepts a pod's connections, or an empty string."""
    if (pod["metadata"].get("annotations") or {}).get("ambient.istio.io/redirection") == "enabled":
        return "Istio"
    unfinished = _list_unfinished(pod)
    if any(each["name"] in REDIRECTORS for each in unfinished) or _find_bypass(pod):
        return ""
    return next((MESHES[each["name"]] for each in get_containers(pod) if each["name"] in MESHES), "")


def find_init_container(pod: Manifest) -> Manifest | None:
    """Return the init container for which a pod waits. The container may be between two attempts."""
    return next(iter(_list_unfinished(pod)), None)


def is_proxy_waiting(pod: Manifest) -> bool:
    """Return whether an init container's connections are redirected to a proxy that only starts after it."""
    unfinished = _list_unfinished(pod)
    later = (*unfinished[1:], *pod["spec"]["containers"])
    return bool(unfinished and find_mesh(pod)) and any(each["name"] in MESHES for each in later)


def get_application(pod: Manifest) -> Manifest:
    """Return the init container for which a pod waits, its default container, or the first one that is not a proxy."""
    if (waiting := find_init_container(pod)) and waiting["name"] not in MESHES:
        return waiting
    default = (pod["metadata"].get("annotations") or {}).get("kubectl.kubernetes.io/default-container")
    return min(get_containers(pod), key=lambda each: (each["name"] != default, each["name"] in MESHES))


def choose_user(pod: Manifest) -> int:
    """Return a non-root ID that bypasses the proxy only if a waiting init container does.

    Prefer the application's ID, which OpenShift requires.
    """
    exempt = _get_exempt_ids(pod)
    own = [(each.get("securityContext") or {}).get("runAsUser") for each in (get_application(pod), pod["spec"])]
    users = (int(user) for user in (*own, *range(65_532, 65_000, -1)) if user and user not in exempt)
    return _find_bypass(pod) or next(users)


def _get_exempt_ids(pod: Manifest) -> set[int | None]:
    proxies = [each.get("securityContext") or {} for each in get_containers(pod) if each["name"] in MESHES]
    return {*EXEMPT_IDS, *(each.get(key) for each in proxies for key in ("runAsUser", "runAsGroup"))}


def _find_bypass(pod: Manifest) -> int:
    """Return the proxy's ID if the waiting init container uses it to connect before the proxy starts, or else 0."""
    waiting = find_init_container(pod)
    if not waiting or waiting["name"] in MESHES:
        return 0
    own = (get_value(waiting, f"securityContext.{key}") for key in ("runAsUser", "runAsGroup"))
    return next((int(each) for each in own if each and each in _get_exempt_ids(pod)), 0)


def _list_unfinished(pod: Manifest) -> list[Manifest]:
    """Return the init containers of a starting pod that have not succeeded, and its sidecars that have not started."""
    if get_value(pod, "status.phase") != "Pending":
        return []
    statuses = {each["name"]: each for each in pod["status"].get("initContainerStatuses") or ()}

    def is_done(container: Manifest) -> bool:
        status = statuses.get(container["name"], {})
        if container.get("restartPolicy") == "Always":
            return bool(status.get("started"))
        return bool(get_value(status, "state.terminated.exitCode") == 0)

    return [each for each in pod["spec"].get("initContainers") or () if not is_done(each)]
