"""Read the marker, which is the ConfigMap that records which federation a cluster belongs to.

The marker lists all datacenters, so one cluster is enough to find the others. It also has a public copy of the
desired state, without secrets, for users who may not read Secrets.

Releases without this copy can't leave it outdated. They apply the marker whenever they change the federation, because
``PUBLIC_FLAG`` makes it differ from theirs, and their server-side apply removes the copy.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

from meshkit.base.config.datacenter_names import LEGAL_NAME
from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.base.model.federation import LIGHT_CHART, Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul.common_values import nest_values
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP, PUBLIC_FLAG
from meshkit.mesh.federation.state_files import DAMAGE, FederationIdentity


@dataclass(frozen=True)
class Marker:
    """The content of the ConfigMap that records which federation a cluster belongs to.

    ``layout`` lists the datacenters without their kubeconfig contexts. ``chart`` is ``light`` or ``hashicorp``.
    """

    federation_id: str
    federation: str
    datacenter: str
    ca_fingerprint: str
    layout: tuple[Datacenter, ...] = ()
    chart: str = LIGHT_CHART
    chart_version: str = ""
    gitops: bool = False

    @property
    def primary(self) -> str:
        """Return the name of the primary according to this cluster."""
        return next((dc.name for dc in self.layout if dc.primary), "")


def read_marker(kube: Kube, namespace: str) -> Marker | None:
    """Return the marker of a cluster's federation, or None if the cluster has no marker."""
    found = kube.get(Ref("ConfigMap", FEDERATION_CONFIGMAP, namespace))
    if found is None:
        return None
    formats.MARKER.check_object(found, "ConfigMap", kube.context)
    try:
        content = json.loads(found["data"]["federation.json"])
        layout = tuple(Datacenter.from_json({"context": "", **entry}) for entry in content["datacenters"])
        _check_names(content["name"], content["datacenter"], *(dc.name for dc in layout))
        return Marker(
            federation_id=content["id"],
            federation=content["name"],
            datacenter=content["datacenter"],
            ca_fingerprint=content["ca_fingerprint"],
            layout=layout,
            chart=str(content.get("chart", LIGHT_CHART)),  # missing in older markers
            chart_version=str(content.get("chart_version", "")),
            gitops=bool(content.get("gitops")),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise MeshkitError(
            f"ConfigMap {FEDERATION_CONFIGMAP} is invalid",
            hint="copy the data from this ConfigMap in another cluster of the federation, and set datacenter to this "
            f"datacenter's name: {kubectl(kube.context, namespace)} edit configmap {FEDERATION_CONFIGMAP}",
            scope=kube.context,
        ) from error


def create_primary_error(datacenter: str, *, named: str, expected: str) -> MeshkitError:
    """Return the error for a cluster that names another primary than this machine's state."""
    return MeshkitError(
        f"the cluster's primary datacenter is {named}, not {expected}",
        hint=f"ask your team whether it has promoted {named}. If not, correct the primary in the cluster's ConfigMap "
        f"{FEDERATION_CONFIGMAP}. If it has, update this machine's state: meshkit promote {named}",
        scope=datacenter,
    )


def _check_names(*names: str) -> None:
    """Raise ValueError if a name is invalid, because meshkit uses the names in paths."""
    for name in names:
        if not LEGAL_NAME.fullmatch(name):
            raise ValueError(f"{name!r} is not a valid name")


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


def create_public_data(identity: FederationIdentity, rotations: Sequence[str]) -> dict[str, str]:
    """Return the keys to add to a marker."""
    return {STATE_KEY: _dump_public(identity), ROTATIONS_KEY: json.dumps(rotations)}


def read_public_copy(kube: Kube, namespace: str) -> PublicCopy | None:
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
def _dump_public(identity: FederationIdentity) -> str:
    datacenters = tuple(map(_remove_secrets, identity.federation.datacenters))
    federation = replace(identity.federation, datacenters=datacenters, chart_path="", chart_repo="")
    return json.dumps(json.loads(replace(identity, federation=federation).dump()), separators=(",", ":"))


def _remove_secrets(datacenter: Datacenter) -> Datacenter:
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
    found = {path: get_value(values, path) for path in paths}
    return nest_values({path: each for path, each in found.items() if not isinstance(each, Mapping | None)})
