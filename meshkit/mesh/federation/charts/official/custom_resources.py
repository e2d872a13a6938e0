"""Find the custom resources that depend on a cluster's Consul: Consul's own, and Gateway API resources.

meshkit reads the installed CRDs, so that it finds resources of any chart version. The CRDs are part of the Helm
release. Helm deletes them with all their resources, including the user's.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from meshkit.base.errors import NotFoundError
from meshkit.base.kubernetes import MANAGED
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.official.entry_resources import GROUP

CRD_KIND = "CustomResourceDefinition"
GATEWAY_GROUP = "gateway.networking.k8s.io"
GATEWAY_CONTROLLER = f"{GROUP}/gateway-controller"
RELEASE_NAME_ANNOTATION = "meta.helm.sh/release-name"
RELEASE_NAMESPACE_ANNOTATION = "meta.helm.sh/release-namespace"
CHART_LABELS = {"release": CONSUL_RELEASE, "component": "api-gateway"}
"""Labels of the gateway class ``consul`` and its configuration, which a Job of the chart creates."""


@dataclass(frozen=True)
class Crd:
    """A CustomResourceDefinition. ``release`` is the Helm release that created the CRD, as namespace/name, or empty."""

    name: str
    group: str
    kind: str
    path: str
    release: str
    is_deleting: bool

    @property
    def is_consuls(self) -> bool:
        """Return whether the CRD belongs to one of Consul's API groups."""
        return self.group == GROUP or self.group.endswith(f".{GROUP}")


@dataclass(frozen=True)
class CustomResource:
    """A custom resource.

    ``is_ours`` marks resources that meshkit or the chart created. ``is_kept`` marks resources that are not deleted, but
    lose Consul's finalizer.
    """

    ref: Ref
    kind: str
    finalizers: tuple[str, ...]
    is_deleting: bool
    is_ours: bool
    is_kept: bool = False

    @property
    def others_finalizers(self) -> tuple[str, ...]:
        """Return the finalizers that don't belong to Consul."""
        return tuple(name for name in self.finalizers if not name.endswith(GROUP))

    def __str__(self) -> str:
        """Return the kind, the namespace and the name, such as ``gateway shop/web``."""
        where = f"{self.ref.namespace}/" if self.ref.namespace else ""
        return f"{self.kind.lower()} {where}{self.ref.name}"


def list_crds(kube: Kube) -> tuple[Crd, ...]:
    """Return the CRDs of Consul and of the Gateway API. Don't read other CRDs, whose schemas can have megabytes."""
    names = [item["metadata"]["name"] for item in kube.list(CRD_KIND, only=("metadata.name",))]
    wanted = [name for name in names if name.endswith(f".{GROUP}") or name.partition(".")[2] == GATEWAY_GROUP]
    found = (kube.get(Ref(CRD_KIND, name)) for name in wanted)
    return tuple(_parse_crd(manifest) for manifest in found if manifest)


def get_helm_release(manifest: Manifest) -> str:
    """Return the Helm release that created an object, as namespace/name, or an empty string."""
    annotations = manifest["metadata"].get("annotations") or {}
    name = annotations.get(RELEASE_NAME_ANNOTATION)
    return f"{annotations.get(RELEASE_NAMESPACE_ANNOTATION, '')}/{name}" if name else ""


def find_dependent_resources(kube: Kube, crds: Sequence[Crd], releases: Collection[str]) -> Iterator[CustomResource]:
    """Yield the custom resources to delete before Helm deletes these releases.

    These are all resources of the releases' CRDs, and Consul's gateway classes and Gateways. Also yield other resources
    of the Gateway API that have Consul's finalizer, but mark them with ``is_kept``, because other controllers may use
    them.
    """
    controllers = _get_controllers(kube, crds)
    for crd in crds:
        is_deleted = crd.release in releases
        if crd.group == GATEWAY_GROUP:
            is_deleted = is_deleted and bool(crd.release)  # without a release, others may have created the CRD
        elif not is_deleted:
            continue
        for item in _list_resources(kube, crd.path):
            resource = _parse_resource(crd, item)
            if is_deleted or controllers.get(_get_class(crd, item)) == GATEWAY_CONTROLLER:
                yield resource
            elif resource.others_finalizers != resource.finalizers:
                yield replace(resource, is_kept=True)


def find_foreign_classes(kube: Kube, crds: Sequence[Crd], releases: Collection[str]) -> tuple[str, ...]:
    """Return the gateway classes of other controllers that Helm would delete with these releases."""
    if not any(crd.group == GATEWAY_GROUP and crd.release in releases for crd in crds):
        return ()
    return tuple(name for name, who in _get_controllers(kube, crds).items() if who != GATEWAY_CONTROLLER)


def _get_controllers(kube: Kube, crds: Sequence[Crd]) -> dict[str, str]:
    """Return the controller of each gateway class."""
    paths = [crd.path for crd in crds if crd.kind == "GatewayClass" and crd.group == GATEWAY_GROUP]
    items = [item for path in paths for item in _list_resources(kube, path)]
    return {item["metadata"]["name"]: (item.get("spec") or {}).get("controllerName", "") for item in items}


def _get_class(crd: Crd, item: Manifest) -> str:
    """Return the name of a gateway class, or the class of a Gateway. Return an empty string for other kinds."""
    if crd.kind == "GatewayClass":
        return str(item["metadata"]["name"])
    return str((item.get("spec") or {}).get("gatewayClassName", "")) if crd.kind == "Gateway" else ""


def _list_resources(kube: Kube, path: str) -> Sequence[Manifest]:
    """Return the resources of a CRD, or nothing if the CRD was deleted in the meantime."""
    try:
        return kube.list(path)
    except NotFoundError:
        return ()


def _parse_resource(crd: Crd, item: Manifest) -> CustomResource:
    meta = item["metadata"]
    labels = (meta.get("labels") or {}).items()
    return CustomResource(
        Ref(crd.path, meta["name"], meta.get("namespace", "")),
        kind=crd.kind,
        finalizers=tuple(meta.get("finalizers") or ()),
        is_deleting=bool(meta.get("deletionTimestamp")),
        is_ours=MANAGED.items() <= labels or CHART_LABELS.items() <= labels,
    )


def _parse_crd(manifest: Manifest) -> Crd:
    spec = manifest["spec"]
    meta = manifest["metadata"]
    version = next((v["name"] for v in spec["versions"] if v.get("storage")), spec["versions"][0]["name"])
    plural = spec["names"]["plural"]
    group = spec["group"]
    return Crd(
        name=meta["name"],
        group=group,
        kind=spec["names"]["kind"],
        path=f"{plural}.{version}.{group}",
        release=get_helm_release(manifest),
        is_deleting=bool(meta.get("deletionTimestamp")),
    )
