"""Check the user's values for the official chart without rendering it.

The chart has no schema, and ignores unknown keys. So keys are compared with lists of known keys.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation import server_names
from meshkit.mesh.federation.charts.official import chart_versions, keys


def check_values(federation: Federation, datacenter: Datacenter) -> Iterator[MeshkitError]:
    """Yield the problems that meshkit can find without the chart."""
    name = datacenter.name
    version = federation.chart_version
    if not datacenter.primary and not datacenter.api_server:
        yield MeshkitError(
            "the primary's Consul servers can't reach the API server, because the address in the kubeconfig works only "
            "on this machine",
            hint=f"set a reachable address in mesh.yaml: datacenters.{name}.k8sAuthMethodHost",
            scope=name,
        )
    has_image = "image" in mesh_images.get_global(datacenter.values)
    known = version in chart_versions.VERSIONS or datacenter.consul_version or has_image
    if federation.image_registry and not known:
        yield MeshkitError(
            f"the Consul image of the official chart {version} is unknown",
            hint=f"set the image in mesh.yaml: datacenters.{name}.values.global.image",
            scope=name,
        )
    for unknown in keys.find_unknown_keys(datacenter.values, version):
        similar = ".".join((*unknown.where[:-1], unknown.near))
        yield MeshkitError(
            f"datacenters.{name}.values.{'.'.join(unknown.where)}: the official chart {version} has no such value",
            hint=f"use the similar value {similar}" if unknown.near else "use a value from the chart's values.yaml",
        )
    for where in keys.find_flat_values(datacenter.values, version):
        yield MeshkitError(
            f"datacenters.{name}.values.{'.'.join(where)}: expected a mapping of Helm values",
            hint=f"use the keys from values.yaml of the official chart {version}",
        )
    yield from server_names.find_problems(datacenter)
    if not _is_json_object(datacenter):
        yield MeshkitError(
            f"datacenters.{name}.values.server.extraConfig: expected a JSON object as text",
            hint="use a value such as '{\"log_json\": true}'",
        )


def _is_json_object(datacenter: Datacenter) -> bool:
    server = datacenter.values.get("server")
    text = server.get("extraConfig") if isinstance(server, Mapping) else None
    try:
        return text is None or (isinstance(text, str) and isinstance(json.loads(text or "{}"), dict))
    except ValueError:
        return False
