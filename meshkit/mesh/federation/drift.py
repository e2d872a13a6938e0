"""List what ``federate`` would change in a datacenter.

The steps' own comparisons find the differences, so ``status`` and ``federate`` agree. Each datacenter is compared on
its own, so that an unreachable cluster hides nothing in the others.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial

from meshkit.base import denials
from meshkit.base.errors import MeshkitError, NotFoundError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import collect_together
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration
from meshkit.mesh.federation.install import mesh_releases, release_objects
from meshkit.mesh.federation.steps import gateway_step, trust_step


def list_differences(context: Context, datacenter: Datacenter) -> tuple[str, ...]:
    """Return a line for each change that ``federate`` would make. Without a state directory, check only DNS."""
    return create_finder(context)(datacenter)


def create_finder(context: Context) -> Callable[[Datacenter], tuple[str, ...]]:
    """Return a function like ``list_differences`` that reads the gateways' addresses only once."""
    reading = threading.Lock()

    @cache
    def read_addresses() -> Mapping[str, str]:
        """Return the gateways' addresses by datacenter, or an empty mapping if an address is unknown."""
        try:
            return mesh_releases.get_gateway_addresses(context) or {}
        except MeshkitError as error:
            denials.raise_first([error])
        return {}

    def get_addresses() -> Mapping[str, str]:
        with reading:
            return read_addresses()

    def find(datacenter: Datacenter) -> tuple[str, ...]:
        changes = _find_changes(context, datacenter, get_addresses)
        return tuple(f"{change.what}: {change.why or 'missing or changed'}" for change in changes)

    return find


def _find_changes(
    context: Context, datacenter: Datacenter, get_addresses: Callable[[], Mapping[str, str]]
) -> list[Change]:
    context.state.require_complete()
    calls = [partial(_find_dns_changes, context, datacenter)]
    if context.state.identity() and context.state.ca_certificate():
        calls.append(partial(_find_trust_changes, context, datacenter))
        calls.append(partial(_find_release_changes, context, datacenter, get_addresses))
        calls.append(partial(release_objects.find_hidden_damage, context, datacenter, get_addresses))
    elif datacenter.primary:  # raise the reason if that is a missing permission
        shared_state.read(context.kube[datacenter.name], datacenter.namespace)
    return collect_together(*calls)


def _find_dns_changes(context: Context, datacenter: Datacenter) -> Iterator[Change]:
    if dns_configuration.is_forwarding_enabled(context, datacenter) and (
        change := dns_configuration.find_change(context, datacenter)
    ):
        yield change


def _find_trust_changes(context: Context, datacenter: Datacenter) -> Iterator[Change]:
    return trust_step.find_changes(context, datacenter, context.kube[datacenter.name].clock())


def _find_release_changes(
    context: Context, datacenter: Datacenter, get_addresses: Callable[[], Mapping[str, str]]
) -> Iterator[Change]:
    gateway = gateway_step.find_change(context, datacenter)
    if gateway:
        yield gateway
        return
    addresses = get_addresses()
    if addresses:
        for wanted in (
            mesh_releases.create_consul_spec(context, datacenter, addresses),
            mesh_releases.create_probe_spec(context, datacenter),
        ):
            try:
                difference = mesh_releases.find_change(context, datacenter, wanted)
            except NotFoundError as error:
                difference = Change("verify", f"Helm release {wanted.name}", datacenter.name, error.message)
            if difference:
                yield difference
