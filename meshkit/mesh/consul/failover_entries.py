"""Create config entries that let sidecars send requests to another datacenter during an outage.

A service-resolver lists the datacenters. By default, Envoy keeps sending requests to a datacenter that became
unreachable (consul#9811). So meshkit also adds an extension to proxy-defaults that changes Envoy's settings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.mesh.consul.capabilities import ENVOY_EXTENSIONS
from meshkit.mesh.consul.config_entries import GLOBAL, PROXY_DEFAULTS, RESOLVER, Entry, create_entry, writable

CONNECT_TIMEOUT_S = 1
"""The timeout for connections between datacenters, in seconds.

The timeout suffices for two round trips between continents. Failover starts after two connections have timed out, so a
longer timeout delays failover.
"""

PATCHES: dict[str, Any] = {
    "/connect_timeout": {"seconds": CONNECT_TIMEOUT_S},
    # Eject even the only endpoint. Count only connections that fail: if errors of the application counted, a short
    # burst of them would make the service unavailable for 30 s.
    "/outlier_detection": {
        "max_ejection_percent": 100,
        "split_external_local_origin_errors": True,
        "consecutive_local_origin_failure": 2,
        "enforcing_consecutive_5xx": 0,
    },
    # Return within a minute after a repair. By default, Envoy waits longer after each ejection, up to 5 minutes. It
    # ends ejections only every 10 s.
    "/outlier_detection/max_ejection_time": {"seconds": 45},
    # By default, Envoy delays health changes that follow each other within a second.
    "/common_lb_config/update_merge_window": {"seconds": 0},
    # Use ejected endpoints if all are ejected, as after a restart of the caller's own gateway.
    "/common_lb_config/healthy_panic_threshold/value": 1,
}
"""Settings for Envoy's clusters, by their path in Envoy's configuration."""

RENEWAL_PATCHES: dict[str, Any] = {
    "/common_http_protocol_options": {},
    "/common_http_protocol_options/max_connection_duration": {"seconds": 15},
}
"""Settings that close an old HTTP/1.1 connection between two requests, so that requests leave a gateway that drains.

They are a separate extension, because all releases recognize the first extension by its paths.
"""

_NAME = "builtin/property-override"
_ANY_SUBSET = "*"


def find_version_problems(versions: Mapping[str, str]) -> Iterator[MeshkitError]:
    """Yield an error for each Consul version that is too old for failover. The keys are datacenters."""
    for version in sorted(filter(ENVOY_EXTENSIONS.is_missing_in, set(versions.values()))):
        yield MeshkitError(
            f"failover needs Consul {ENVOY_EXTENSIONS.since} or later, but the servers have version {version}",
            hint="use a newer Consul, which a lab has only with the official download. Or expose the Service, which "
            "fails over with any version: meshkit expose --help",
            scope=", ".join(name for name, found in versions.items() if found == version),
        )


def parse(proxy_defaults: Sequence[Entry], resolvers: Sequence[Entry]) -> tuple[ServiceFailover, ...]:
    """Return the failover settings of all services from proxy-defaults and service-resolver entries."""
    managed = get_services(next((entry for entry in proxy_defaults if entry["Name"] == GLOBAL), None))
    targets = {entry["Name"]: get_targets(entry) for entry in resolvers}
    names = {*managed, *(name for name, found in targets.items() if found)}
    return tuple(ServiceFailover(name, targets.get(name, ()), name in managed) for name in sorted(names))


def get_targets(resolver: Entry) -> tuple[str, ...]:
    """Return a service-resolver's failover datacenters, in the order in which they are used."""
    failover = (resolver.get("Failover") or {}).get(_ANY_SUBSET) or {}
    targets = [target.get("Datacenter") for target in failover.get("Targets") or ()]
    return tuple(name for name in (*targets, *(failover.get("Datacenters") or ())) if name)


def has_targets(resolver: Entry) -> bool:
    """Return whether a resolver has failover settings that ``with_targets`` would replace."""
    return bool((resolver.get("Failover") or {}).get(_ANY_SUBSET))


def with_targets(resolver: Entry | None, service: str, datacenters: Sequence[str]) -> Entry:
    """Return the service's resolver with these failover targets. Keep its other settings."""
    kept = writable(resolver) if resolver else create_entry(RESOLVER, service)
    targets = [{"Datacenter": name} for name in datacenters]
    return kept | {"Failover": {**(kept.get("Failover") or {}), _ANY_SUBSET: {"Targets": targets}}}


def without_targets(resolver: Entry) -> Entry | None:
    """Return a resolver without its failover targets, or None if it has no other settings and must be deleted."""
    kept = writable(resolver)
    others = {subset: value for subset, value in (kept.pop("Failover", None) or {}).items() if subset != _ANY_SUBSET}
    if others:
        return kept | {"Failover": others}
    return kept if any(value for key, value in kept.items() if key not in create_entry("", "")) else None


def get_services(proxy_defaults: Entry | None) -> tuple[str, ...]:
    """Return the services for which meshkit configured failover."""
    found = (_get_own_services(extension) for extension in (proxy_defaults or {}).get("EnvoyExtensions") or ())
    return next(filter(None, found), ())


def has_renewal(proxy_defaults: Entry | None) -> bool:
    """Return whether proxy-defaults has meshkit's extension that renews connections."""
    return any(map(_is_renewal, (proxy_defaults or {}).get("EnvoyExtensions") or ()))


def with_services(proxy_defaults: Entry | None, services: Sequence[str], *, renews: bool = False) -> Entry:
    """Return proxy-defaults with meshkit's extensions for exactly these services. Keep all other extensions."""
    kept = writable(proxy_defaults) if proxy_defaults else create_entry(PROXY_DEFAULTS, GLOBAL)
    others = [each for each in kept.get("EnvoyExtensions") or () if not (_get_own_services(each) or _is_renewal(each))]
    own = []
    if services:
        own.append(_create_extension(services, PATCHES))
        if renews:
            own.append(_create_extension(services, RENEWAL_PATCHES))
    return kept | {"EnvoyExtensions": [*others, *own]}


def _is_renewal(extension: Entry) -> bool:
    patches: list[Any] = (extension.get("Arguments") or {}).get("Patches") or []
    return extension.get("Name") == _NAME and {p.get("Path"): p.get("Value") for p in patches} == RENEWAL_PATCHES


def _create_extension(services: Sequence[str], values: dict[str, Any]) -> Entry:
    upstreams = {
        "ResourceType": "cluster",
        "TrafficDirection": "outbound",
        "Services": [{"Name": name} for name in services],
    }
    patches = [{"ResourceFilter": upstreams, "Op": "add", "Path": path, "Value": values[path]} for path in values]
    return {"Name": _NAME, "Arguments": {"ProxyType": "connect-proxy", "Patches": patches}}


def _get_own_services(extension: Entry) -> tuple[str, ...]:
    """Return the services to which an extension applies, or none if meshkit did not create the extension."""
    patches: list[Any] = (extension.get("Arguments") or {}).get("Patches") or []
    if extension.get("Name") != _NAME or {patch.get("Path") for patch in patches} != PATCHES.keys():
        return ()
    return tuple(service["Name"] for service in patches[0]["ResourceFilter"].get("Services") or ())
