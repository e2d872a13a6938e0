"""Define which objects the controller watches, and which of their fields it keeps in memory."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.services.exports.pod.export_documents import PEERS
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL, PROXY, SERVICE_LABEL

PROPERTIES = ("sessionAffinity", "sessionAffinityConfig", "internalTrafficPolicy", "trafficDistribution")
"""The fields of a Service that its ServiceImport repeats."""

MARKS = ("metadata.labels", "metadata.annotations", "metadata.deletionTimestamp")
ENDPOINTS = (
    "metadata.labels",
    "addressType",
    "ports",
    "endpoints.addresses",
    "endpoints.hostname",
    "endpoints.conditions",
)
NOT_FROM_SELECTOR = "endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io"
VERSION = ("metadata.resourceVersion",)


@dataclass(frozen=True)
class Watch:
    """The objects of a kind in a namespace (default: all). ``fields`` are dotted paths, which pass through lists."""

    kind: str
    fields: Sequence[str]
    namespace: str = ""
    labels: str = ""
    name: str = ""

    @property
    def selectors(self) -> dict[str, str]:
        """Return the query that selects the objects."""
        return {"labelSelector": self.labels, "fieldSelector": f"metadata.name={self.name}" if self.name else ""}

    def trim(self, found: Manifest) -> Manifest:
        """Return an object with only its name, its namespace and the fields."""
        paths = [path.split(".") for path in ("metadata.name", "metadata.namespace", *self.fields)]
        return dict(_select(found, paths))


WATCHES = {
    "namespaces": Watch("Namespace", ["metadata.deletionTimestamp"]),
    "exports": Watch(
        "ServiceExport",
        ["metadata.annotations", "metadata.creationTimestamp", "metadata.generation", "spec", "status"],
    ),
    "services": Watch(
        "Service",
        [f"spec.{key}" for key in ("type", "clusterIP", "ipFamilies", "selector", "ports", *PROPERTIES)],
        labels=f"!{IMPORT_LABEL}",
    ),
    "stateful sets": Watch(
        "StatefulSet",
        [
            *(f"spec.{key}" for key in ("serviceName", "replicas", "ordinals")),
            *(f"spec.template.{key}" for key in ("metadata.labels", "spec.containers.ports")),
        ],
    ),
    "members": Watch("EndpointSlice", ENDPOINTS, labels=f"{SERVICE_LABEL},service.kubernetes.io/headless"),
    "manual slices": Watch("EndpointSlice", ENDPOINTS, labels=f"{SERVICE_LABEL},{NOT_FROM_SELECTOR}"),
    "imports": Watch("ServiceImport", [*MARKS, "spec", "status"]),
    "import services": Watch("Service", [*MARKS, "spec"], SHARED_NAMESPACE, labels=IMPORT_LABEL),
    "import slices": Watch(
        "EndpointSlice", [*MARKS, "addressType", "ports", "endpoints"], labels=f"{IMPORT_LABEL},!{SERVICE_LABEL}"
    ),
    # These only start a pass, which then reads the current objects.
    "settings": Watch("ConfigMap", VERSION, SHARED_NAMESPACE, name=CONTROLLER_SETTINGS),
    "state": Watch("ConfigMap", VERSION, SHARED_NAMESPACE, name=PEERS),
    "configuration": Watch("ConfigMap", VERSION, SHARED_NAMESPACE, name=PROXY),
    "policy": Watch("NetworkPolicy", VERSION, SHARED_NAMESPACE, name=PROXY),
}

Inventory = Mapping[str, Sequence[Manifest]]
"""The objects of each watch."""


def get_full_name(found: Manifest) -> str:
    """Return an object's ``NAMESPACE/NAME``."""
    return f"{found['metadata']['namespace']}/{found['metadata']['name']}"


def _select(value: Any, paths: Sequence[Sequence[str]]) -> Any:
    if not all(paths) or value is None:
        return value
    if isinstance(value, list):
        return [_select(each, paths) for each in value]
    keys = {path[0] for path in paths} & value.keys()
    return {key: _select(value[key], [path[1:] for path in paths if path[0] == key]) for key in keys}
