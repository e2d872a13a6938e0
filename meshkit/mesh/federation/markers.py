"""Read the ConfigMap that records which federation a cluster belongs to."""

from __future__ import annotations

import json
from dataclasses import dataclass

from meshkit.base.config.datacenter_names import LEGAL_NAME
from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import LIGHT_CHART, Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.federation.manifests import FEDERATION_CONFIGMAP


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
