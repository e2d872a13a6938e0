"""Create the Helm values of the official chart, and the objects that it lacks for its servers.

The user's values override meshkit's. A few strings and lists are merged instead, because meshkit depends on its part
of them. The versions of the images follow from the chart's version.

The chart lets a ServiceAccount of any namespace log in as the service of its name, if the account matches
``connectInject.aclBindingRuleSelector``. meshkit's selector excludes the names of its own services. The chart writes
that value into a shell script without quotes, so an expression with spaces needs quotes of its own.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.programs import pod_specs
from meshkit.mesh.consul import mesh_images, pod_placement, versions
from meshkit.mesh.consul.common_values import Values, create_common_values, refer_to_token
from meshkit.mesh.consul.consul_names import (
    GATEWAY_CONTAINER_PORT,
    HTTPS_PORT,
    OFFICIAL_GRPC_PORT,
    RESERVED_SERVICES,
    SERVER_API,
    SERVER_SETTINGS,
)
from meshkit.mesh.consul.mesh_images import get_global, get_version, has_version, replace_version
from meshkit.mesh.consul.server_rules import LIGHT_GRPC_PORT, WAN_PORT
from meshkit.mesh.consul.versions import parse
from meshkit.mesh.federation.charts.official import chart_versions, pod_webhook
from meshkit.mesh.federation.mesh_manifests import create_object

PLACED_PARTS = ("server", "meshGateway", "connectInject", "webhookCertManager", "global.acls")
"""The paths in the values that have a node selector and tolerations. ``global.acls`` applies to Jobs."""

SERVER_USER = 100
"""The user ID in Consul's images."""

INJECTOR_MEMORY = "1Gi"
"""The injector's memory limit. It caches all Pods, Secrets and Services of the cluster, and the chart allows 200Mi."""

GATEWAY_MEMORY = "4Gi"
"""The mesh gateways' memory limit. A paused download takes megabytes of buffers, and the chart allows 100Mi."""

_SETTINGS: Values = {"type": "configMap", "name": SERVER_SETTINGS, "load": True}
SHUTDOWN_DELAY = "shutdown-delay"
_DELAY_SCRIPT = """\
is_used() { grep -qs ':206C [0-9A-F:]* 0[A145] ' /proc/net/tcp /proc/net/tcp6; }
trap 'for _ in $(seq 25); do is_used || break; sleep 1; done; exit 0' TERM
while :; do sleep 3600 & wait $!; done
"""
"""Waits after SIGTERM until port 8300 (0x206C) has no open sockets. The chart kills a server's pod after 30 s."""


def create_values(federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
    """Return the values for the Consul release. ``addresses`` are the gateways' public addresses by datacenter."""
    own = _create_own_values(federation, datacenter)
    if platform := get_platform(datacenter.platform):
        own = merge_values(platform.values, own)
    own = merge_values(own, pod_placement.create_values(PLACED_PARTS))
    merged = merge_values(merge_values(create_common_values(federation, datacenter, addresses), own), datacenter.values)
    if isinstance(merged["server"], Mapping):
        # Merge these strings and lists, because the user's would replace meshkit's.
        ours = {
            "extraConfig": _extra_config(datacenter),
            "extraVolumes": _extra_volumes(merged["server"]["extraVolumes"]),
            "extraContainers": _extra_containers(federation, datacenter, merged),
        }
        merged["server"] = merge_values(merged["server"], ours)
    if isinstance(injector := merged["connectInject"], Mapping):
        merged["connectInject"] = {
            **injector,
            "failurePolicy": pod_webhook.create_failure_policy(injector),
            SELECTOR_KEY: create_login_selector(injector),
        }
    return merged


def create_objects(datacenter: Datacenter, read: Callable[[Ref], Manifest | None]) -> Iterator[Manifest]:
    """Yield the Service for the servers' API, and then their settings, which can contain its address."""
    yield create_server_service(datacenter)
    yield create_server_settings(datacenter, read(Ref("Service", SERVER_API, datacenter.namespace)))


def count_pods(datacenter: Datacenter) -> dict[str, int]:
    """Return the number of pods of each part that runs permanently."""
    return {
        "server": datacenter.servers,
        "meshGateway": datacenter.gateways,
        "connectInject": _count_injectors(datacenter),
        "webhookCertManager": 1,
    }


def get_probe_consul_image(federation: Federation, datacenter: Datacenter) -> str:
    """Return the servers' default image, because the probe's own default may have another version."""
    return f"{federation.image_registry or mesh_images.DEFAULT}/{get_server_image(federation, datacenter)}"


def _create_own_values(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the values that only the official chart has.

    The chart's components log in to Consul with tokens from their cluster's API server, so the primary's servers need
    access to all API servers. The chart's Service for the gateway has no load balancer, because meshkit creates one.
    """
    values: Values = {
        "connectInject": {
            "enabled": True,
            "default": False,
            "transparentProxy": {"defaultEnabled": False},
            "resources": {"limits": {"memory": INJECTOR_MEMORY}},
        },
        "meshGateway": {
            "containerPort": GATEWAY_CONTAINER_PORT,
            "service": {"type": "ClusterIP"},
            "resources": {"limits": {"memory": GATEWAY_MEMORY}},
            **_spread("mesh-gateway", datacenter.gateways),
        },
    }
    # Servers read this directory last.
    values["server"] = {"extraVolumes": [_SETTINGS], **_spread("server", datacenter.servers)}
    if datacenter.primary:
        # The chart's Job creates the token with the secret that it finds here.
        acls = {"createReplicationToken": True, "replicationToken": refer_to_token("replication")}
        values["global"] = {"acls": acls}
    else:
        values["global"] = {"federation": {"k8sAuthMethodHost": datacenter.api_server}}
    values = merge_values(merge_values(values, _without_cpu_limits()), _allow_drains(datacenter))
    return merge_values(values, _create_image_values(federation, datacenter))


def _count_injectors(datacenter: Datacenter) -> int:
    """Return the user's number of injectors. By default, a datacenter with several servers or gateways has two."""
    theirs = get_value(datacenter.values, "connectInject.replicas")
    return theirs if isinstance(theirs, int) else min(max(datacenter.servers, datacenter.gateways), 2)


def _allow_drains(datacenter: Datacenter) -> Values:
    """Return values with which a node drain can evict servers and injectors.

    The chart's disruption budgets allow no eviction of a single server, or of one of up to two injectors. The cluster
    can't create pods with a sidecar while no injector is ready, so two injectors prefer different nodes.
    """
    values: Values = {"server": {"disruptionBudget": {"enabled": False}}} if datacenter.servers == 1 else {}
    count = _count_injectors(datacenter)
    if count == 1:
        return values | {"connectInject": {"disruptionBudget": {"enabled": False}}}
    selector = {"matchLabels": {"app": "consul", "component": "connect-injector"}}
    term = {"weight": 100, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}}
    affinity = json.dumps({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}})
    injectors = {"replicas": count, "disruptionBudget": {"maxUnavailable": 1}, "affinity": affinity}
    return values | {"connectInject": injectors}


def _spread(component: str, count: int) -> Values:
    """Return values that distribute a component's pods over nodes and zones, if possible."""
    if count == 1:
        return {}
    selector = {"matchLabels": {"app": "consul", "component": component}}
    constraints = [
        {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}
        for key in ("kubernetes.io/hostname", "topology.kubernetes.io/zone")
    ]
    return {"topologySpreadConstraints": json.dumps(constraints)}


def _extra_volumes(held: Any) -> Any:
    """Return the servers' volumes with meshkit's settings first, so that the user's volumes override them."""
    if not isinstance(held, list):
        return held
    return [_SETTINGS, *(volume for volume in held if volume != _SETTINGS)]


def _extra_containers(federation: Federation, datacenter: Datacenter, merged: Values) -> Any:
    """Return the user's additional containers, and meshkit's container that delays the shutdown of a server's pod."""
    held = get_value(merged, "server.extraContainers") or []
    if not isinstance(held, list):
        return held
    image = (
        get_value(merged, "server.image")
        or get_value(merged, "global.image")
        or get_server_image(federation, datacenter)
    )
    # As in the chart, OpenShift assigns the user ID.
    ours = create_shutdown_delay(
        str(image), user=None if get_value(merged, "global.openshift.enabled") else SERVER_USER
    )
    others = (one for one in held if not isinstance(one, Mapping) or one.get("name") != SHUTDOWN_DELAY)
    return [*others, ours]


def _without_cpu_limits() -> Values:
    """Return values without CPU limits.

    The official chart limits its components to between 0.05 and 0.1 CPUs, which slows down their start and all traffic
    between clouds.
    """

    def no_limit() -> Values:
        return {"resources": {"limits": {"cpu": None}}}

    return {
        "global": {"acls": no_limit()},
        "server": no_limit(),
        "connectInject": {**no_limit(), "apiGateway": {"managedGatewayClass": {"resourceJob": no_limit()}}},
        "meshGateway": {**no_limit(), "initServiceInitContainer": no_limit()},
        "webhookCertManager": no_limit(),
    }


def _extra_config(datacenter: Datacenter) -> str:
    """Return Consul's settings as JSON. The user's settings override meshkit's.

    Return invalid settings unchanged, so that Helm rejects them. The short retry interval lets a secondary join soon
    after the primary's gateway is ready. Servers must reload the certificates that the keeper installs.
    """
    theirs = get_value(datacenter.values, "server.extraConfig")
    try:
        over = json.loads(theirs) if isinstance(theirs, str) and theirs.strip() else {}
    except ValueError:
        over = None
    if not isinstance(over, Mapping):
        return str(theirs)
    ours = {
        "disable_update_check": True,
        "retry_interval_wan": "3s",
        "auto_reload_config": True,
        "reconnect_timeout_wan": "87600h",  # by default, servers give up on a failed datacenter after 72 hours
        "server_rejoin_age_max": "87600h",  # by default, they refuse to start after a week offline
    }
    return json.dumps({**ours, **over})


def create_shutdown_delay(image: str, *, user: int | None) -> dict[str, Any]:
    """Return a container that keeps a server pod's network until all clients have closed their connections.

    During this time, the kernel resets old gossip connections from other datacenters. Otherwise, servers in those
    datacenters use the connections for 15 more minutes and repeatedly mark the new server as failed. The light chart
    has the same container. ``user`` is the user ID, or None if the platform assigns one.
    """
    return pod_specs.create_container(
        SHUTDOWN_DELAY,
        image=image,
        command=["/bin/sh", "-c", _DELAY_SCRIPT],
        user=pod_specs.User(uid=user),
        resources={"requests": {"cpu": "1m", "memory": "4Mi"}, "limits": {"memory": "32Mi"}},
    )


OF_CHART = ("imageK8S", "imageConsulDataplane")
"""Values for images that have the same version as the official chart."""


def get_consul_version(federation: Federation, datacenter: Datacenter) -> str:
    """Return the Consul version from the last upgrade, or the official chart's default."""
    chart = federation.with_chart_of(datacenter).chart_version
    return datacenter.consul_version or chart_versions.consul_version(chart)


def get_server_image(federation: Federation, datacenter: Datacenter) -> str:
    """Return the default image of Consul's servers, without its registry."""
    return f"hashicorp/consul:{get_consul_version(federation, datacenter)}"


def _create_image_values(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the official chart's values for images from a mirror, or for a Consul that is newer than the chart's."""
    version = federation.with_chart_of(datacenter).chart_version
    if not federation.image_registry:
        is_newer = parse(get_consul_version(federation, datacenter)) > parse(chart_versions.consul_version(version))
        return {"global": {"image": get_server_image(federation, datacenter)}} if is_newer else {}
    product = f"{federation.image_registry}/hashicorp"
    return {
        "global": {
            "image": f"{federation.image_registry}/{get_server_image(federation, datacenter)}",
            "imageK8S": f"{product}/consul-k8s-control-plane:{version}",
            "imageConsulDataplane": f"{product}/consul-dataplane:{version}",
        },
        "telemetryCollector": {"image": f"{product}/consul-telemetry-collector:{versions.CHART_COLLECTOR}"},
    }


def follow_chart(values: Mapping[str, Any], before: str, after: str) -> Values:
    """Return Helm values with new tags for images that had the old chart's version. Keep other tags."""
    theirs = get_global(values)
    moved = {
        key: replace_version(str(theirs[key]), after)
        for key in OF_CHART
        if has_version(get_version(str(theirs.get(key))), before)
    }
    return {**values, "global": {**theirs, **moved}} if moved else dict(values)


SELECTOR_KEY = "aclBindingRuleSelector"
DEFAULT_SELECTOR = "serviceaccount.name!=default"
RESERVED_NAMES = f'serviceaccount.name not matches "{RESERVED_SERVICES}"'


def create_login_selector(injector: Mapping[str, Any]) -> str:
    """Return the selector for the values below ``connectInject``. The user's selector can only exclude more names."""
    theirs = _unquote(str(injector.get(SELECTOR_KEY, DEFAULT_SELECTOR) or "").strip())
    return shlex.quote(f"({theirs}) and {RESERVED_NAMES}" if theirs else RESERVED_NAMES)


def _unquote(value: str) -> str:
    """Return the expression that the shell would pass to Consul. Keep a value that is no single word as it is."""
    with suppress(ValueError):
        if len(words := shlex.split(value)) == 1:
            return words[0]
    return value


ACL_BOOTSTRAP = "/v1/acl/bootstrap"


def create_server_service(datacenter: Datacenter) -> Manifest:
    """Create a Service for the servers' API, because the official chart has only a headless Service.

    The mesh probe needs an address that doesn't change when pods restart. A datacenter with a single server also
    advertises this address for WAN gossip.
    """
    ports = [("https", HTTPS_PORT, HTTPS_PORT), ("grpc-tls", LIGHT_GRPC_PORT, OFFICIAL_GRPC_PORT)]
    spec = {
        "type": "ClusterIP",
        "selector": {"app": "consul", "component": "server"},
        "ports": [
            *({"name": name, "protocol": "TCP", "port": port, "targetPort": target} for name, port, target in ports),
            {"name": "serfwan-udp", "protocol": "UDP", "port": WAN_PORT, "targetPort": WAN_PORT},
        ],
    }
    return create_object("Service", SERVER_API, datacenter) | {"spec": spec}


def create_server_settings(datacenter: Datacenter, service: Manifest | None) -> Manifest:
    """Create the ConfigMap with server settings that override those of the official chart.

    - ``leave_on_terminate``: a primary that left the WAN pool can't rejoin after a restart (consul#12658).
    - ``advertise_addr_wan``: other datacenters reject a server's new pod address for a minute or two. A single server
      advertises the address of its ``service`` instead, which never changes.
    - ``block_endpoints``: the first caller of the ACL bootstrap gets a management token. The chart's Job doesn't need
      the bootstrap, because its Secret has a token. Consul adds this list to the one in the user's settings.
    """
    config: dict[str, object] = {"leave_on_terminate": False, "http_config": {"block_endpoints": [ACL_BOOTSTRAP]}}
    address = service["spec"].get("clusterIP") if service and datacenter.servers == 1 else None
    if address:
        config["advertise_addr_wan"] = address
    return create_object("ConfigMap", SERVER_SETTINGS, datacenter) | {"data": {"meshkit.json": json.dumps(config)}}
