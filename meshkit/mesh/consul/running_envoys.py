"""List the images of Envoy that meshkit's pods run."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import EnvoyRole, EnvoyState
from meshkit.mesh.consul.images import get_envoy_version

ROLES: Mapping[str, EnvoyRole] = {"mesh-gateway": "mesh gateway", "sidecar": "sidecar", "proxy": "proxy"}
"""The roles by the names of the containers."""


def list_envoys(datacenter: Datacenter, pods: Iterable[Manifest]) -> tuple[EnvoyState, ...]:
    """Return each image once for each role. Omit ending pods, and images whose tag has no version of Envoy."""
    found = []
    for pod in pods:
        if pod["metadata"].get("deletionTimestamp"):
            continue
        for container in get_value(pod, "spec.containers") or ():
            role = ROLES.get(container["name"])
            image = container.get("image", "")
            if role and (version := get_envoy_version(image)):
                found.append(EnvoyState(role, image=image, version=version, setting=_find_setting(datacenter, role)))
    return tuple(dict.fromkeys(found))


def _find_setting(datacenter: Datacenter, role: EnvoyRole) -> str:
    if role != "mesh gateway" and datacenter.probe.get("image"):
        return "probe.image"
    return "values.global.imageEnvoy" if get_value(datacenter.values, "global.imageEnvoy") else ""
