"""Find resources of other Consul installations that prevent the installation of the official chart.

- Helm rejects objects that belong to another release.
- A new injector waits 90 s for a Lease whose holder no longer exists.
- The API server rejects writes if a webhook's Service is missing, and new resources of a CRD that is being deleted.
- Servers that find an old volume use its data and keys.

``preflight`` deletes resources that are unused and contain no data. It reports all others as errors or notes.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from meshkit.base.config.wording import format_names
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.consul_names import (
    CONSUL_OBJECTS,
    CONSUL_RELEASE,
    CONTROLLER_LOCK,
    INJECTOR,
    SERVER_SELECTOR,
    WEBHOOK_KINDS,
)
from meshkit.mesh.federation.charts.official import custom_resources, official_removal
from meshkit.mesh.federation.charts.official.custom_resources import Crd
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP

TASK = "preflight"
SHOWN = 3


@dataclass(frozen=True)
class Webhook:
    """A webhook configuration of an injector. ``has_service`` is whether the Service in ``service`` exists.

    ``release`` is the Helm release as namespace/name, or empty.
    """

    ref: Ref
    release: str
    service: str
    has_service: bool


@dataclass(frozen=True)
class StaleResources:
    """Consul's resources in a cluster. ``lease`` is the holder of the injectors' Lease, or None if there is no Lease.

    ``resources`` counts custom resources, and ``hook_objects`` counts the chart's hooks.
    """

    datacenter: Datacenter
    installed: bool
    """Whether the Helm release for Consul exists."""
    federated: bool
    """Whether the cluster has meshkit's marker."""
    definitions: tuple[Crd, ...] = ()
    webhooks: tuple[Webhook, ...] = ()
    data: tuple[str, ...] = ()
    """Volume claims and Secrets with the data of a Consul installation."""
    lease: str | None = None
    resources: int = 0
    hook_objects: int = 0

    @property
    def release(self) -> str:
        """Return the Helm release for Consul as namespace/name."""
        return f"{self.datacenter.namespace}/{CONSUL_RELEASE}"

    @property
    def stuck_definitions(self) -> tuple[str, ...]:
        """Return the CRDs of this release that are being deleted, if the release no longer exists."""
        return tuple(
            d.name for d in self.definitions if d.is_deleting and d.release == self.release and not self.installed
        )

    @property
    def dangling_webhooks(self) -> tuple[Webhook, ...]:
        """Return the webhooks without a Service that belong to no release, or to this release if it no longer exists.

        An up-to-date release would not get its webhooks back, and pods would start without their sidecars.
        """
        owners = ("",) if self.installed else (self.release, "")
        return tuple(hook for hook in self.webhooks if not hook.has_service and hook.release in owners)


def observe(context: Context, datacenter: Datacenter) -> StaleResources | None:
    """Read a cluster's resources. Return None without the necessary permissions, which preflight reports."""

    def installed() -> bool:
        return context.helm(datacenter.name).release(CONSUL_RELEASE, datacenter.namespace) is not None

    return read(context.kube[datacenter.name], datacenter, installed)


def read(kube: Kube, datacenter: Datacenter, installed: Callable[[], bool]) -> StaleResources | None:
    """Read a cluster's resources like ``observe``. ``installed`` returns whether the Helm release for Consul exists."""
    namespace = datacenter.namespace
    release = f"{datacenter.namespace}/{CONSUL_RELEASE}"
    try:
        known = custom_resources.list_crds(kube)
        lease = kube.get(Ref("Lease", CONTROLLER_LOCK, namespace))
        return StaleResources(
            datacenter,
            installed=installed(),
            federated=kube.get(Ref("ConfigMap", FEDERATION_CONFIGMAP, namespace)) is not None,
            definitions=known,
            webhooks=tuple(_read_webhooks(kube)),
            data=tuple(list_data(kube, namespace)),
            lease=str((lease.get("spec") or {}).get("holderIdentity") or "") if lease else None,
            resources=sum(
                not custom.is_deleting for custom in custom_resources.find_dependent_resources(kube, known, {release})
            ),
            hook_objects=sum(
                len(kube.list(kind, namespace, selector=CONSUL_OBJECTS)) for kind in official_removal.HOOK_KINDS
            ),
        )
    except ForbiddenError:
        return None


def list_data(kube: Kube, namespace: str) -> Iterator[str]:
    """Yield volume claims of Consul servers and Secrets from the chart's Jobs, as kind/name."""
    for kind, selector in (
        ("PersistentVolumeClaim", SERVER_SELECTOR),
        ("Secret", official_removal.CONTROL_PLANE_SELECTOR),
    ):
        for item in kube.list(kind, namespace, selector=selector):
            yield f"{kind.lower()}/{item['metadata']['name']}"


def find_problems(found: StaleResources) -> Iterator[MeshkitError]:
    """Yield errors for existing resources that prevent the installation and that meshkit does not delete."""
    yield from _check_definitions(found)
    yield from _check_webhooks(found)
    if found.data and not found.installed and not found.federated:
        command = kubectl(found.datacenter.context, found.datacenter.namespace)
        yield MeshkitError(
            f"found data from an earlier Consul installation: {format_names(found.data, SHOWN)}",
            hint=f"delete the data if nobody needs it: {command} delete {' '.join(found.data)}",
            scope=found.datacenter.name,
        )


def list_deletions(found: StaleResources) -> Iterator[Change]:
    """Yield a change for each resource that ``delete`` deletes. These resources contain no data and are not in use."""
    name = found.datacenter.name
    if found.stuck_definitions:
        text = f"{len(found.stuck_definitions)} Consul CRDs"
        yield Change("delete", text, name, "left by an incomplete uninstall")
    for hook in found.dangling_webhooks:
        yield Change("delete", str(hook.ref), name, f"its Service does not exist: {hook.service}")
    if not found.installed and found.lease is not None:
        holder = f"held by {found.lease}" if found.lease else "without a holder"
        yield Change("delete", f"Lease {CONTROLLER_LOCK}", name, f"left by an earlier installation, {holder}")
    if not found.installed and found.hook_objects:
        yield Change("delete", f"{found.hook_objects} objects of the chart's hooks", name, "the release does not exist")


def create_notes(found: StaleResources) -> Iterator[Note]:
    """Yield a note about existing custom resources that the new Consul installation will use."""
    if found.resources and not found.installed and not found.stuck_definitions:
        text = f"the new Consul will use {found.resources} existing custom resources of an earlier installation"
        yield Note(text, found.datacenter.name)


def delete(context: Context, found: StaleResources) -> None:
    """Delete the resources from ``list_deletions``."""
    dc = found.datacenter
    kube = context.kube[found.datacenter.name]
    for change in list_deletions(found):
        context.observe(Progress(TASK, f"deleting {change.what}", dc.name))
    for hook in found.dangling_webhooks:
        kube.delete(hook.ref)
    if found.stuck_definitions:
        official_removal.remove_finalizers(context, dc, only_deleting=True)
        names = found.stuck_definitions
        context.wait(TASK, dc.name, lambda: _list_existing(kube, names), timeout_s=official_removal.FORCE_TIMEOUT_S)
    if not found.installed:
        kube.delete(Ref("Lease", CONTROLLER_LOCK, dc.namespace))
        for kind in official_removal.HOOK_KINDS:
            for item in kube.list(kind, dc.namespace, selector=CONSUL_OBJECTS):
                kube.delete(Ref(kind, item["metadata"]["name"], dc.namespace))


def _check_definitions(found: StaleResources) -> Iterator[MeshkitError]:
    """Yield an error for CRDs that Helm can't replace, because the CRDs belong to another release or to no release."""
    others: dict[str, list[str]] = {}
    for definition in found.definitions:
        if definition.is_consuls and definition.release != found.release:
            others.setdefault(definition.release, []).append(definition.name)
    for release, names in others.items():
        if release:
            namespace, _, name = release.partition("/")
            yield MeshkitError(
                f"Consul CRDs already exist and belong to Helm release {release}",
                hint="use another cluster, or uninstall that release: "
                f"helm --kube-context {shlex.quote(found.datacenter.context)} -n {namespace} uninstall {name}",
                scope=found.datacenter.name,
            )
        else:
            yield MeshkitError(
                f"Consul CRDs already exist and don't belong to a Helm release: {format_names(names, SHOWN)}",
                hint="delete the CRDs if nobody needs their resources: "
                f"{kubectl(found.datacenter.context)} delete crd {' '.join(names)}",
                scope=found.datacenter.name,
            )


def _check_webhooks(found: StaleResources) -> Iterator[MeshkitError]:
    for hook in found.webhooks:
        if hook in found.dangling_webhooks or hook.release == found.release:
            continue
        use = f"belongs to Helm release {hook.release}" if hook.release else f"calls {hook.service}"
        yield MeshkitError(
            f"{hook.ref} already exists and {use}",
            hint="uninstall the Consul installation that uses this webhook. If it no longer exists, delete the "
            f"webhook: {kubectl(found.datacenter.context)} delete {hook.ref.kind.lower()} {hook.ref.name}",
            scope=found.datacenter.name,
        )


def _read_webhooks(kube: Kube) -> Iterator[Webhook]:
    for kind in WEBHOOK_KINDS:
        found = kube.get(Ref(kind, INJECTOR))
        if found:
            service = _get_service(found)
            exists = service is None or kube.get(service) is not None
            text = f"Service {service.namespace}/{service.name}" if service else "a URL outside the cluster"
            yield Webhook(
                Ref(kind, INJECTOR), release=custom_resources.get_helm_release(found), service=text, has_service=exists
            )


def _get_service(webhooks: Manifest) -> Ref | None:
    for hook in webhooks.get("webhooks") or ():
        service = (hook.get("clientConfig") or {}).get("service")
        if service:
            return Ref("Service", service["name"], service["namespace"])
    return None


def _list_existing(kube: Kube, names: tuple[str, ...]) -> str:
    left = [name for name in names if kube.get(Ref(custom_resources.CRD_KIND, name))]
    return f"CRDs not deleted yet: {format_names(left, SHOWN)}" if left else ""
