"""Write config entries as custom resources, because the official chart's controller manages them."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.config_entries import Entry
from meshkit.mesh.consul.consul_names import INJECTOR_SELECTOR
from meshkit.mesh.federation.charts.official import controller, resources
from meshkit.mesh.federation.charts.official.resource_store import ResourceStore
from meshkit.mesh.federation.compare_and_set import ConfigEntryStore
from meshkit.mesh.federation.context import Context


def create_store(context: Context) -> ConfigEntryStore:
    """Return a store that writes custom resources in the primary's cluster."""
    return ResourceStore(context)


def wait_until_writable(context: Context, task: str) -> None:
    """Wait until the primary's cluster accepts Consul's custom resources."""
    primary = context.federation.primary
    kube = context.kube[primary.name]
    watched = {primary.name: INJECTOR_SELECTOR}
    context.wait(task, primary.name, lambda: controller.get_missing_part(kube, primary.namespace), pods=watched)


def describe_editing(federation: Federation, _: str) -> str:
    """Return a sentence with the command that lists the resources of intentions."""
    return f"Find its resource with: {kubectl(federation.primary.context)} get serviceintentions -A"


def create_manifests(datacenter: Datacenter, entries: Iterable[Entry]) -> tuple[Manifest, ...]:
    """Return the entries as custom resources in a datacenter's namespace."""
    return tuple(resources.create_resource(entry, datacenter.namespace, MANAGED) for entry in entries)
