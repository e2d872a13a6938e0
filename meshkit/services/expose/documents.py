"""Read the JSON documents that exposures store in Consul's namespace of each cluster."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state.state_files import DAMAGE
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY

T = TypeVar("T")


def read(context: Context, dc: Datacenter, name: str, parse: Callable[..., T]) -> tuple[T, str]:
    """Return ``parse(**document)`` and the ConfigMap's resourceVersion, which is empty if it doesn't exist."""
    found = context.kube[dc.name].get(Ref("ConfigMap", name, dc.namespace))
    formats.PROXIES.check_object(found, "ConfigMap", dc.name)
    try:
        return (
            (parse(**json.loads(found["data"][CONFIG_KEY])), found["metadata"]["resourceVersion"])
            if found
            else (parse(), "")
        )
    except DAMAGE as error:
        hint = (
            f"delete it, so that meshkit writes it again: {kubectl(dc.context, dc.namespace)} delete configmap {name}"
        )
        raise MeshkitError(f"ConfigMap {name} is damaged", hint=hint, scope=dc.name) from error
