"""Store the desired state without secrets in each cluster's marker, for users who may not read Secrets.

Releases without this copy can't leave it outdated. They apply the marker whenever they change the federation, because
``PUBLIC_FLAG`` makes it differ from theirs, and their server-side apply removes the copy.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.federation.manifests import FEDERATION_CONFIGMAP, PUBLIC_FLAG
from meshkit.mesh.federation.state.state_files import DAMAGE, FederationIdentity

STATE_KEY = "desired.json"
ROTATIONS_KEY = "rotations.json"

# The Helm values that reading commands use. All others can contain secrets.
CONSUL_VALUES = (
    "global.domain",
    "global.image",
    "global.imageEnvoy",
    "meshGateway.wanAddress.source",
    "meshGateway.wanAddress.static",
)
PROBE_VALUES = ("image", "keeper.enabled", "monitoring.enabled", "monitoring.namespaces")


@dataclass(frozen=True)
class PublicCopy:
    """The desired state without secrets and kubeconfig contexts, and the names of the unfinished rotations."""

    identity: FederationIdentity
    rotations: tuple[str, ...]


def create_data(identity: FederationIdentity, rotations: Sequence[str]) -> dict[str, str]:
    """Return the keys to add to a marker."""
    return {STATE_KEY: _dump(identity), ROTATIONS_KEY: json.dumps(rotations)}


def read(kube: Kube, namespace: str) -> PublicCopy | None:
    """Return a cluster's copy, or None if an earlier release has last changed the cluster."""
    found = kube.get(Ref("ConfigMap", FEDERATION_CONFIGMAP, namespace))
    formats.MARKER.check_object(found, "ConfigMap", kube.context)
    data = get_value(found, "data") or {}
    try:
        if STATE_KEY not in data or not json.loads(data["federation.json"]).get(PUBLIC_FLAG):
            return None
        identity = FederationIdentity.parse(data[STATE_KEY].encode())
        return PublicCopy(identity, tuple(map(str, json.loads(data[ROTATIONS_KEY]))))
    except DAMAGE as error:
        hint = "ask an administrator of the mesh to write it again: meshkit federate"
        raise MeshkitError(f"ConfigMap {FEDERATION_CONFIGMAP} is damaged", hint=hint, scope=kube.context) from error


@lru_cache(maxsize=2)  # each cluster gets the same text
def _dump(identity: FederationIdentity) -> str:
    datacenters = tuple(map(_reduce, identity.federation.datacenters))
    federation = replace(identity.federation, datacenters=datacenters, chart_path="", chart_repo="")
    return json.dumps(json.loads(replace(identity, federation=federation).dump()), separators=(",", ":"))


def _reduce(datacenter: Datacenter) -> Datacenter:
    return replace(
        datacenter,
        context="",
        api_server="",
        chart_path="",
        gateway_annotations={},
        values=_select(datacenter.values, CONSUL_VALUES),
        probe=_select(datacenter.probe, PROBE_VALUES),
    )


def _select(values: Mapping[str, Any], paths: Sequence[str]) -> dict[str, Any]:
    selected: dict[str, Any] = {}
    for path in paths:
        value = get_value(values, path)
        if value is None or isinstance(value, Mapping):
            continue
        *parents, key = path.split(".")
        section = selected
        for parent in parents:
            section = section.setdefault(parent, {})
        section[key] = value
    return selected
