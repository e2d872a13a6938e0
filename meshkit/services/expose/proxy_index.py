"""List a cluster's namespaces with proxies before they are created, and until they are gone.

So a later run can finish an interrupted one without searching all namespaces.
"""

from __future__ import annotations

import json
from collections.abc import Iterable

from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.context import Context
from meshkit.probes.pod.expected_exposures import IMPORTS_KEY, INDEX
from meshkit.services.expose import proxy_config
from meshkit.services.expose.planning.exposure_objects import create_document


def read(context: Context, dc: Datacenter) -> list[Place]:
    """Return the namespaces that may have proxies."""
    return proxy_config.read_document(
        context, dc, INDEX, lambda namespaces=(): [Place(dc.name, name) for name in namespaces]
    )[0]


def write(context: Context, dc: Datacenter, places: Iterable[Place]) -> None:
    """Store the namespaces with proxies, and the exposures that each one calls. Alerts expect metrics for these."""
    kube = context.kube[dc.name]
    namespaces = sorted({place.namespace for place in places if place.datacenter == dc.name})
    called = [
        {"namespace": place.namespace, "exposure": each.full_name}
        for each in context.federation.all_exposures
        for place in each.callers
        if place.datacenter == dc.name and each.split()
    ]
    wanted = create_document(INDEX, dc.namespace, {"namespaces": namespaces})
    wanted["data"][IMPORTS_KEY] = json.dumps(called)
    found = kube.get(Ref("ConfigMap", INDEX, dc.namespace))
    if (found or namespaces) and get_value(found, "data") != wanted["data"]:
        kube.apply(wanted)


def add(context: Context, dc: Datacenter, places: Iterable[Place]) -> None:
    """Add those of the namespaces that are in this cluster."""
    write(context, dc, [*read(context, dc), *places])
