"""Configure which datacenters receive a service's requests while its nearest instances are unavailable.

Failover needs two config entries in the primary, which ``failover_entries`` creates. The service's name in
proxy-defaults marks its resolver as meshkit's. So that name is written first and removed last, and meshkit never
replaces a failover of the user. ``plan`` and ``act`` are the step of ``federate`` for the key failover in mesh.yaml.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.consul import failover_entries
from meshkit.mesh.consul.config_entries import GLOBAL, PROXY_DEFAULTS, RESOLVER
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation import entry_store, federation_lock
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.mesh.federation.entry_store import ConfigEntryStore
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.mesh.federation.probe_targets import latency
from meshkit.mesh.federation.probe_targets.mesh_discovery import create_calls, create_catalog_calls
from meshkit.probes.control import command_records

TASK = "failover"
READ_S = 10.0
REPLICATION_S = 15.0
T = TypeVar("T")


def list_failovers(context: Context) -> tuple[ServiceFailover, ...]:
    """Return the failover settings of all services, from the first datacenter that responds."""
    return _read_anywhere(context, read)


def _read_anywhere(context: Context, request: Callable[[Consul], T]) -> T:
    results, errors = call_all({TASK: create_calls(context, request)}, READ_S)
    if errors:
        raise errors[TASK]
    found: T = results[TASK]
    return found


def read(consul: Consul) -> tuple[ServiceFailover, ...]:
    """Return the failover settings of all services from one datacenter."""
    return failover_entries.parse(consul.config_entries(PROXY_DEFAULTS), consul.config_entries(RESOLVER))


def check_versions(context: Context) -> None:
    """Raise MeshkitError if the Consul servers of a datacenter are too old for failover."""
    members = _read_anywhere(context, lambda consul: consul.wan_members())
    names = (dc.name for dc in context.federation.datacenters)
    versions = {name: find_oldest_version(members, name) for name in names}
    if problems := list(failover_entries.find_version_problems(versions)):
        raise problems[0]


def resolve(context: Context, service: str, datacenters: Sequence[str]) -> ServiceFailover:
    """Return a service's failover settings with these datacenters.

    Without ``datacenters``, order the datacenters that have the service by latency. If fewer than two have the service,
    order all datacenters. Raise MeshkitError if Consul is too old.
    """
    for name in datacenters:
        find_datacenter(context, name)
    check_versions(context)
    known = [dc.name for dc in context.federation.datacenters]
    catalogs, _ = call_all(
        {dc.name: create_catalog_calls(context, dc) for dc in context.federation.datacenters}, READ_S
    )
    missing = {name for name, services in catalogs.items() if service not in services}
    order = tuple(datacenters)
    if not order:
        hosts = [name for name in known if name not in missing]
        hosts = hosts if len(hosts) > 1 else known
        order = latency.order_datacenters(hosts, known, latency.measure_latencies(context))
    for name in order:
        if name in missing:
            context.observe(Note(f"service {service} does not exist yet", name))
    return ServiceFailover(service, order)


def write(context: Context, wanted: ServiceFailover, *, dry_run: bool = False) -> bool:
    """Write a service's failover settings, and wait until all datacenters have them. Return False if nothing changed.

    Raise MeshkitError if another program configured failover or a redirect for the service.
    """
    entries = chart_choice.create_entry_store(context)
    service = wanted.service
    managed = _read_services(entries)
    _check_resolver(entries, service, is_managed=service in managed)

    def add_service(_: str, entry: Manifest | None) -> Manifest | None:
        known = failover_entries.get_services(entry)
        renews = get_chart(context.federation).gateways.can_drain
        is_current = service in known and failover_entries.has_renewal(entry) == renews
        return entry if is_current else failover_entries.with_services(entry, sorted({*known, service}), renews=renews)

    def set_targets(_: str, entry: Manifest | None) -> Manifest | None:
        is_current = entry is not None and failover_entries.get_targets(entry) == wanted.datacenters
        return entry if is_current else failover_entries.with_targets(entry, service, wanted.datacenters)

    if dry_run:
        is_new = entry_store.would_rewrite(entries, add_service, GLOBAL, kind=PROXY_DEFAULTS)
        return is_new or entry_store.would_rewrite(entries, set_targets, service, kind=RESOLVER)
    with federation_lock.change_without_lock(context):
        changed = entry_store.rewrite(entries, add_service, [GLOBAL], kind=PROXY_DEFAULTS)
        changed = entry_store.rewrite(entries, set_targets, [service], kind=RESOLVER) or changed
    if changed:
        command_records.record_command(context, f"failover set {service}")
    _wait_for_replication(context, service, wanted)
    return changed


def remove(context: Context, service: str, *, dry_run: bool = False) -> bool:
    """Remove the failover settings that meshkit wrote for a service. Return False if there are none."""
    entries = chart_choice.create_entry_store(context)
    if service not in _read_services(entries):
        return False
    if dry_run:
        return True

    def remove_service(_: str, entry: Manifest | None) -> Manifest | None:
        known = failover_entries.get_services(entry)
        others = [name for name in known if name != service]
        return (
            failover_entries.with_services(entry, others, renews=failover_entries.has_renewal(entry))
            if service in known
            else entry
        )

    def remove_targets(_: str, entry: Manifest | None) -> Manifest | None:
        return failover_entries.without_targets(entry) if entry and failover_entries.get_targets(entry) else entry

    with federation_lock.change_without_lock(context):
        entry_store.rewrite(entries, remove_targets, [service], kind=RESOLVER)
        entry_store.rewrite(entries, remove_service, [GLOBAL], kind=PROXY_DEFAULTS)
    command_records.record_command(context, f"failover delete {service}")
    _wait_for_replication(context, service, None)
    return True


def _read_services(entries: ConfigEntryStore) -> tuple[str, ...]:
    held = entries.read(PROXY_DEFAULTS).get(GLOBAL)
    return failover_entries.get_services(held.entry if held else None)


def _check_resolver(entries: ConfigEntryStore, service: str, *, is_managed: bool) -> None:
    """Raise MeshkitError if the service's resolver has settings that failover would replace."""
    held = entries.read(RESOLVER).get(service)
    resolver = held.entry if held else {}
    if resolver.get("Redirect"):
        raise MeshkitError(
            f"the service-resolver {service} redirects all requests, so it can't have failover",
            hint="remove Redirect from that service-resolver, or configure failover for the target of the redirect",
        )
    if failover_entries.has_targets(resolver) and not is_managed:
        raise MeshkitError(
            f"the service-resolver {service} already has failover settings that meshkit did not write",
            hint="remove Failover from that service-resolver, then run the command again",
        )


def _wait_for_replication(context: Context, service: str, wanted: ServiceFailover | None) -> None:
    """Wait until each datacenter has these settings for the service. Report datacenters that time out as notes."""

    def is_missing(datacenter: Datacenter) -> str:
        found = {each.service: each for each in read(context.consul(datacenter.name))}
        return "" if found.get(service) == wanted else "failover settings not replicated from the primary yet"

    def wait(datacenter: Datacenter) -> None:
        try:
            context.wait(
                TASK,
                datacenter.name,
                partial(is_missing, datacenter),
                timeout_s=REPLICATION_S,
                pods={datacenter.name: SERVER_SELECTOR},
            )
        except MeshkitError as error:
            context.observe(Note(f"can't verify the failover settings: {error.text}", datacenter.name))

    context.each(wait)


def plan(context: Context) -> tuple[Change, ...]:
    """Return the services whose settings are missing or different."""
    return tuple(
        Change("update" if exists else "create", f"failover of service {service}", context.federation.primary.name)
        for service, exists in _find_changes(context)
    )


def act(context: Context) -> None:
    """Write the missing failover settings."""
    for service, _ in tuple(_find_changes(context)):
        write(context, resolve(context, service, context.federation.failover[service]))


def _find_changes(context: Context) -> Iterator[tuple[str, bool]]:
    """Yield the services to configure, and whether they already have settings.

    If mesh.yaml lists no datacenters for a service, keep an existing order. Each measurement of the latency could
    result in another order.
    """
    if not context.federation.failover:
        return
    try:
        found = {each.service: each for each in read(context.consul(context.federation.primary.name))}
    except MeshkitError:
        found = {}  # Consul is not installed yet
    for service, datacenters in context.federation.failover.items():
        held = found.get(service)
        if not (held and held.managed and held.datacenters) or datacenters not in ((), held.datacenters):
            yield service, held is not None
