"""Create the mesh.yaml that ``meshkit init`` prints."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import yaml

from meshkit.base.config import proxy_settings
from meshkit.base.config.units import format_duration
from meshkit.base.model.exposure import Exposure, Jwt
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.mesh.federation.charts.official import chart_versions
from meshkit.mesh.federation.mesh_yaml.mesh_file import SETTINGS, from_arguments

_PLAIN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@/-]*")

_HEAD = """\
# The desired state of a federation. Check it with: meshkit federate -f mesh.yaml --dry-run

# The federation's name, also for its secrets and certificates on this machine.
federation: {name}

# The datacenter that stores ACLs, intentions and defaults. The other datacenters replicate them.
primary: {primary}

# Kubernetes namespace for Consul in every cluster.
namespace: {namespace}

# The Consul chart, which you can't change later: light (the default), official (with sidecar injection),
# or the directory or .tgz of either, relative to this file.
# chart: light
# Only for the official chart:
# chartVersion: {version}
# chartRepo: oci://registry.example.com/charts

# A mirror for all images.
# imageRegistry: registry.example.com

# Resolve names under .consul, such as web.service.{primary}.consul, in all pods.
# dns: true

# Let teams share their Services with ServiceExport objects, by default in all namespaces except those of the system.
# serviceExports: true
# exportNamespaces: [shop, team-*]

# Install the read-only roles for on-call engineers and teams, and the observer through which they read the mesh.
# observer: true

# Machines and clusters that can only dial out, each with the datacenter to which it connects.
# sites: {{warehouse: {{via: {primary}}}}}

# Send requests for a service to other datacenters while its nearest instances are unavailable.
# failover: {{backend: nearest}}

# Consul servers per datacenter: 1, 3 or 5. With 3 servers, Consul tolerates the failure of one.
# By default, a new datacenter has 3 servers if its cluster has at least 3 nodes or an autoscaler, and otherwise 1.
# servers: 3

# Mesh gateways per datacenter (1 to 20, default: 2 with at least 2 nodes or an autoscaler) and their public port.
# gateways: 2
gatewayPort: {port}

# Settings for the gateways' load balancers: private addresses (if the clouds' networks are connected), CIDRs that may
# connect, and additional annotations.
# gatewayInternal: true
# gatewaySourceRanges: [203.0.113.0/24]
# gatewayAnnotations: {{service.beta.kubernetes.io/azure-load-balancer-internal-subnet: gateways}}

# Serve the metrics of the mesh gateways and Consul servers to Prometheus. A change restarts both.
# metrics: true

# Datacenters by name (lowercase letters, digits, dashes), each with its kubeconfig context.
# One datacenter can also set namespace, servers, metrics, exportNamespaces and all keys that begin with "gateway".
datacenters:
"""

_ENTRY = """\
  {name}:
    context: {context}
"""

_TAIL = """\
    # servers: 3
    # The address of this datacenter's gateways, if it differs from the load balancer's address.
    # gatewayAddress: mesh.example.com
    # Accept that all pods of this cluster can call exposed Services, if it doesn't enforce NetworkPolicies.
    # admitAllPods: true
    # Helm values for Consul. They override meshkit's values. Don't put secrets here.
    # values:
    #   server:
    #     storage: 20Gi
    # Helm values for the mesh probe.
    # probe:
    #   monitoring: {prometheusRule: {enabled: true}}
"""


def template(clusters: Sequence[str], find_context: Callable[[str], str] = str) -> str:
    """Return a mesh.yaml with comments for these clusters. Raise UsageError with all problems."""
    federation = from_arguments(clusters, find_context=find_context)
    return _head(federation) + "".join(map(_entry, federation.datacenters)) + _TAIL


def dump(federation: Federation) -> str:
    """Return an existing federation as mesh.yaml, with the settings that differ from the defaults."""
    document = {
        "federation": federation.name,
        "primary": federation.primary.name,
        "chart": federation.chart_path or federation.chart,
        "chartVersion": "" if federation.chart_path else federation.chart_version,
        "chartRepo": federation.chart_repo,
        "imageRegistry": federation.image_registry,
        "observer": federation.observer,
        "serviceExports": federation.service_exports,
        "exportZone": federation.export_zone,
        "datacenters": {dc.name: {"context": dc.context, **_get_settings(dc)} for dc in federation.datacenters},
        "sites": {each.name: {"via": each.hub} for each in federation.sites},
        "expose": [entry for each in federation.exposures if not each.release for entry in _get_entries(each)],
        "proxies": {str(each.place): proxy_settings.describe(each) for each in federation.proxies},
    }
    document = {key: value for key, value in document.items() if value}
    return dump_yaml(document)


def _get_entries(exposure: Exposure) -> Iterator[dict[str, Any]]:
    """Yield an exposure's entries in mesh.yaml, one for each external host."""
    jwt = exposure.jwt or Jwt("")
    for host in dict.fromkeys(source.host for source in exposure.sources):
        alike = exposure.without_places(datacenters=[each.datacenter for each in exposure.sources if each.host != host])
        entry = {
            "services": list(alike.arguments),
            "to": list(exposure.caller_names),
            "as": "" if exposure.hostname == (exposure.offer or exposure.service) else exposure.hostname,
            "ports": [port.port for port in exposure.ports],
            "protocols": [f"{port.port}={port.protocol}" for port in exposure.ports],
            "host": host,
            "takeOver": bool(exposure.taken_over),
            # Without this key, a takeover would admit all namespaces.
            "allowNamespaces": list(exposure.allowed) or [place.namespace for place in exposure.taken_over[:1]],
            "jwtIssuer": jwt.issuer,
            "jwtAudiences": list(jwt.audiences),
            "jwtKeys": jwt.keys,
            "allowRanges": list(exposure.allowed_ranges),
            "surviveOutage": format_duration(exposure.outage_s) if exposure.outage_s else "",
            "overflowOn": list(exposure.overflow),
        }
        switches = {"avoidFailingPods": False} if exposure.keeps_failing_pods else {}
        yield {key: value for key, value in entry.items() if value} | switches


def _get_settings(datacenter: Datacenter) -> dict[str, Any]:
    """Return a datacenter's settings that differ from the defaults, by their keys in mesh.yaml."""
    default = Datacenter(datacenter.name, datacenter.context, servers=0, gateways=0)
    values = (
        (key, getattr(datacenter, name))
        for name, key in SETTINGS.items()
        if getattr(default, name) != getattr(datacenter, name)
    )
    return {key: list(value) if isinstance(value, tuple) else value for key, value in values}


def _head(federation: Federation) -> str:
    primary = federation.primary
    return _HEAD.format(
        name=_scalar(federation.name),
        primary=_scalar(primary.name),
        namespace=_scalar(primary.namespace),
        version=chart_versions.DEFAULT,
        port=primary.gateway_port,
    )


def _entry(datacenter: Datacenter) -> str:
    return _ENTRY.format(name=_scalar(datacenter.name), context=_scalar(datacenter.context))


def _scalar(text: str) -> str:
    """Return a string as YAML, with quotes if YAML would read it as another type."""
    resolved = yaml.SafeLoader("").resolve(yaml.ScalarNode, text, (True, False))  # type: ignore[no-untyped-call]
    plain = _PLAIN.fullmatch(text) and resolved.endswith(":str")
    return text if plain else json.dumps(text, ensure_ascii=False)
