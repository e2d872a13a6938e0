"""Choose the images of the charts, and read the versions in the images of running pods.

An image that the user names in the Helm values wins, and an upgrade changes only the version in its tag. Other images
come from their default registries or from a mirror. For example, a mirror provides
``docker.io/hashicorp/consul:1.22.7`` as ``HOST/hashicorp/consul:1.22.7``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import EnvoyRole, EnvoyState
from meshkit.clusters.programs.python_image import PYTHON
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.consul_names import SERVER_CONTAINER

_ENVOY = "envoyproxy/envoy"

CONSUL = f"hashicorp/consul:{versions.DEFAULTS.consul}"
ENVOY = f"{_ENVOY}:v{versions.choose_envoy(versions.DEFAULTS.consul)}"
"""The default images of meshkit's charts. Gateways and sidecars of a newer Consul get a newer Envoy."""

PROXY_ENVOY = f"{_ENVOY}:v{versions.ENVOY_FOR_PROXIES}"
"""The image for the proxies of exposures."""

DEFAULT = "docker.io"


TAG = re.compile(r"(?P<prefix>v?)(?:latest|\d+(?:\.\d+)*(?:-(?:alpha|beta|rc)\.?\d+)?)(?P<variant>-.+)?")
"""A tag such as 1.22.7-ent-ubi. A pre-release such as -rc1 is part of the version, and the rest names a variant."""


def get_python_image(federation: Federation) -> str:
    """Return the image for meshkit's programs, from the federation's mirror if it has one."""
    return f"{federation.image_registry or DEFAULT}/{PYTHON}"


def get_consul_version(datacenter: Datacenter, default: str) -> str:
    """Return the version in the tag of the user's image of Consul, or else the default version."""
    consul = get_version(get_user_image(datacenter.values).partition("@")[0])
    return consul if versions.parse(consul) else default


def get_envoy_image(datacenter: Datacenter, default_consul: str) -> str:
    """Return the image of Envoy, without its registry, for the user's image of Consul or for the default version."""
    return f"{_ENVOY}:v{versions.choose_envoy(get_consul_version(datacenter, default_consul))}"


def get_proxy_image(federation: Federation, datacenter: Datacenter) -> str:
    """Return the image for the proxies of exposures. Prefer the user's Envoy, because nodes may reach no other."""
    own = datacenter.probe.get("image") or get_global(datacenter.values).get("imageEnvoy")
    return str(own or f"{federation.image_registry or DEFAULT}/{PROXY_ENVOY}")


def get_envoy_version(image: str) -> str:
    """Return the version in the tag of an image of Envoy, such as 1.36.4 for envoy:distroless-v1.36.4.

    Return an empty string for other images, such as consul-dataplane, whose tags aren't versions of Envoy.
    """
    name, _, tag = image.partition("@")[0].rpartition("/")[2].partition(":")
    found = re.search(r"\d{1,9}\.\d{1,9}\.\d{1,9}", tag)
    return found[0] if found and "envoy" in name else ""


def get_version(image: str) -> str:
    """Return an image's tag, or an empty string if the image has no tag or uses a digest."""
    if "@" in image:
        return ""
    name, colon, tag = image.rpartition(":")
    return tag if colon and name and "/" not in tag else ""


def get_server_version(servers: Manifest) -> str:
    """Return the version of the Consul image in the servers' StatefulSet, or an empty string."""
    containers = servers["spec"]["template"]["spec"]["containers"]
    found = next((container for container in containers if container["name"] == SERVER_CONTAINER), containers[0])
    return get_version(str(found.get("image", "")))


def replace_version(image: str, wanted: str) -> str:
    """Return the image with the version ``wanted``. Keep its variant, such as -ubi, unless ``wanted`` has one."""
    tag = get_version(image)
    return f"{image.removesuffix(f':{tag}') if tag else image}:{_change_tag(tag, wanted)}"


def has_version(tag: str, wanted: str) -> bool:
    """Return whether a tag names this version, or a variant of it."""
    return tag == _change_tag(tag, wanted)


def _change_tag(tag: str, wanted: str) -> str:
    old = TAG.fullmatch(tag)
    new = TAG.fullmatch(wanted)
    if not old or not new or new["variant"]:
        return wanted
    return f"{old['prefix']}{wanted.removeprefix('v')}{old['variant'] or ''}"


def get_user_image(values: Mapping[str, Any]) -> str:
    """Return the Consul image from Helm values, or an empty string."""
    return str(get_global(values).get("image") or "")


def get_global(values: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the Helm values below ``global``, or nothing if they are missing or invalid."""
    found = values.get("global")
    return found if isinstance(found, Mapping) else {}


def pin_version(values: Mapping[str, Any], wanted: str, registry: str) -> Values:
    """Return Helm values with this version of Consul's image. Use ``registry`` only if the values contain no image."""
    image = get_user_image(values) or f"{registry or DEFAULT}/hashicorp/consul"
    return {**values, "global": {**get_global(values), "image": replace_version(image, wanted)}}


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
