"""Read what mesh gateways have refused at their limits.

``observe`` leaves this out, because waits would then connect to each gateway pod every few seconds.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import DatacenterState
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation.context import Context


@dataclass(frozen=True)
class Refusals:
    """A text for each kind of refusal in a ready gateway pod, and why the other counters can't be read."""

    texts: tuple[str, ...]
    error: str = ""


def read_all(context: Context) -> dict[str, Refusals]:
    """Return the results of ``read`` by datacenter."""
    return context.each(partial(read, context))


def read(context: Context, dc: Datacenter) -> Refusals:
    """Return what a datacenter's gateways have refused."""
    texts = []
    try:
        kube = context.kube[dc.name]
        for pod in kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR):
            name = pod["metadata"]["name"]
            if is_ready(pod) and not pod["metadata"].get("deletionTimestamp"):
                texts += [f"since its start, {name} has {text}" for text in _read_refusals(kube, dc, name)]
    except MeshkitError as error:
        return Refusals(tuple(texts), error.text)
    except ValueError as error:
        return Refusals(tuple(texts), str(error))
    return Refusals(tuple(texts))


def add(dc: DatacenterState, refusals: Refusals) -> DatacenterState:
    """Return a datacenter's state with these refusals, unless its whole cluster can't be read."""
    if dc.error:
        return dc
    return replace(dc, gateway=replace(dc.gateway, refusals=refusals.texts, counters_error=refusals.error))


def _read_refusals(kube: Kube, dc: Datacenter, pod: str) -> Iterator[str]:
    (page,) = kube.loopback_get(pod, dc.namespace, envoy_admin.ADMIN_PORT, [envoy_admin.REFUSAL_STATS])
    counters = envoy_admin.parse_counters(page)
    if any(counters.values()):
        (page,) = kube.loopback_get(pod, dc.namespace, envoy_admin.ADMIN_PORT, [envoy_admin.CLUSTERS])
        yield from envoy_admin.describe_refusals(counters, envoy_admin.parse_document(page))
