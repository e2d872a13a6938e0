"""Create the Helm values for a datacenter's releases.

Both Consul charts use the same keys. ``_official`` and ``_light`` add the values that only one chart has.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from meshkit.config.helm_values import merge
from meshkit.consul import images, metrics, placement, pod_webhook
from meshkit.consul.names import (
    CA,
    CONSUL_RELEASE,
    GATEWAY_CONTAINER_PORT,
    GOSSIP,
    SERVER_CERT,
    SERVER_SETTINGS,
    TOKENS,
    probe_service,
)
from meshkit.kubernetes import get_value
from meshkit.model.federation import Datacenter, Federation, host_port
from meshkit.platforms.catalog import get_platform
from meshkit.pods import specs

SCHEDULE_IMAGES = ("imagePython", "imagePullPolicy", "imagePullSecrets")
"""Helm values that the charts of the probe and its schedule have in common."""

SERVER_USER = 100
"""The user ID in Consul's images."""

INJECTOR_MEMORY = "1Gi"
"""The injector's memory limit. It caches all Pods, Secrets and Services of the cluster, and the chart allows 200Mi."""

GATEWAY_MEMORY = "4Gi"
"""The mesh gateways' memory limit. A paused download takes megabytes of buffers, and the chart allows 100Mi."""

FIRST_UPSTREAM_PORT = 9101
PROBE_IMAGES = {
    "image": "imageEnvoy",
    "imageConsul": "image",
    "imagePullPolicy": "imagePullPolicy",
    "imagePullSecrets": "imagePullSecrets",
}
"""Image values of the probe's chart, with the Consul chart's ``global`` values that override them."""
Values = dict[str, Any]
_SETTINGS: Values = {"type": "configMap", "name": SERVER_SETTINGS, "load": True}

SHUTDOWN_DELAY = "shutdown-delay"
_DELAY_SCRIPT = """\
is_used() { grep -qs ':206C [0-9A-F:]* 0[A145] ' /proc/net/tcp /proc/net/tcp6; }
trap 'for _ in $(seq 25); do is_used || break; sleep 1; done; exit 0' TERM
while :; do sleep 3600 & wait $!; done
"""
"""Waits after SIGTERM until port 8300 (0x206C) has no open sockets. The chart kills a server's pod after 30 s."""


def consul_values(federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
    """Return the values for the Consul release. ``addresses`` are the gateways' public addresses by datacenter."""
    primary = federation.primary
    values: Values = {
        "global": {
            "name": CONSUL_RELEASE,
            "datacenter": datacenter.name,
            "tls": {"enabled": True, "httpsOnly": True, "caCert": {"secretName": CA, "secretKey": "tls.crt"}},
            "gossipEncryption": {"secretName": GOSSIP, "secretKey": "key"},
            "acls": {"manageSystemACLs": True},
            "federation": {"enabled": True},
        },
        "server": {"replicas": datacenter.servers, "serverCert": {"secretName": SERVER_CERT}},
        "meshGateway": {
            "enabled": True,
            "replicas": datacenter.gateways,
            "wanAddress": {
                "source": "Static",
                "static": addresses[datacenter.name],
                "port": datacenter.gateway_port,
            },
        },
    }
    if datacenter.primary:
        values["global"]["acls"]["bootstrapToken"] = _token("bootstrap")
    else:
        values["global"]["acls"]["replicationToken"] = _token("replication")
        values["global"]["federation"] |= {
            "primaryDatacenter": primary.name,
            "primaryGateways": [host_port(addresses[primary.name], primary.gateway_port)],
        }
    own = _official(federation, datacenter) if federation.official else _light(federation, datacenter)
    found = get_platform(datacenter.platform)
    if found and federation.official:
        own = merge(found.values, own)
    own = merge(own, placement.create_values(official=federation.official))
    merged = merge(merge(values, own), datacenter.values)
    if federation.official and isinstance(merged["server"], Mapping):
        # Merge these strings and lists, because the user's would replace meshkit's.
        ours = {
            "extraConfig": _extra_config(datacenter),
            "extraVolumes": _extra_volumes(merged["server"]["extraVolumes"]),
            "extraContainers": _extra_containers(federation, datacenter, merged),
        }
        merged["server"] = merge(merged["server"], ours)
    if federation.official and isinstance(injector := merged["connectInject"], Mapping):
        merged["connectInject"] = {**injector, "failurePolicy": pod_webhook.create_failure_policy(injector)}
    return merged


def probe_values(federation: Federation, datacenter: Datacenter, archive: str) -> Values:
    """Return the values for the probe's release. ``archive`` is the ConfigMap with the agent's program."""
    values = {
        **choose_probe_images(federation, datacenter),
        "service": probe_service(datacenter.name),
        "datacenter": datacenter.name,
        "consulName": CONSUL_RELEASE,
        "caCert": {"secretName": CA, "secretKey": "tls.crt"},
        "aclToken": _token("probe"),
        "upstreams": [
            {"service": probe_service(other.name), "datacenter": other.name, "port": port}
            for other, port in upstream_ports(federation, datacenter).items()
        ],
        "agent": {"archive": archive, "federation": federation.name},
        **metrics.create_probe_values(datacenter, official=federation.official),
    }
    return merge(values, datacenter.probe)


def schedule_values(federation: Federation, datacenter: Datacenter, archive: str) -> Values:
    """Return the values for the schedule's release, except for the list of probes."""
    ours = {key: value for key, value in choose_probe_images(federation, datacenter).items() if key in SCHEDULE_IMAGES}
    theirs = {key: datacenter.probe[key] for key in SCHEDULE_IMAGES if key in datacenter.probe}
    return {
        **ours,
        **theirs,
        **placement.get_probe_values(datacenter),
        "source": datacenter.name,
        "service": probe_service(datacenter.name),
        "consulName": CONSUL_RELEASE,
        "archive": archive,
        "caCert": {"secretName": CA, "secretKey": "tls.crt"},
        "aclToken": _token("probe"),
    }


def upstream_ports(federation: Federation, datacenter: Datacenter) -> dict[Datacenter, int]:
    """Return the local ports through which a datacenter's probe connects to the probes in other datacenters."""
    return {
        other: FIRST_UPSTREAM_PORT + place
        for place, other in enumerate(federation.datacenters)
        if other.name != datacenter.name
    }


def _light(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the values that only the light chart has, such as the ACL tokens that this chart does not create."""
    values = {
        "global": {"acls": {"agentToken": _token("agent"), "dnsToken": _token("dns")}},
        "meshGateway": {"aclToken": _token("mesh-gateway")},
        **metrics.create_light_values(datacenter),
    }
    return merge(values, images.get_light_images(federation, datacenter))


def _official(federation: Federation, datacenter: Datacenter) -> Values:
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
        acls = {"createReplicationToken": True, "replicationToken": _token("replication")}
        values["global"] = {"acls": acls}
    else:
        values["global"] = {"federation": {"k8sAuthMethodHost": datacenter.api_server}}
    values = merge(merge(values, _without_cpu_limits()), _allow_drains(datacenter))
    return merge(values, images.get_official_images(federation, datacenter))


def count_injectors(datacenter: Datacenter) -> int:
    """Return the user's number of injectors. By default, a datacenter with several servers or gateways has two."""
    theirs = get_value(datacenter.values, "connectInject.replicas")
    return theirs if isinstance(theirs, int) else min(max(datacenter.servers, datacenter.gateways), 2)


def _allow_drains(datacenter: Datacenter) -> Values:
    """Return values with which a node drain can evict servers and injectors.

    The chart's disruption budgets allow no eviction of a single server, or of one of up to two injectors. The cluster
    can't create pods with a sidecar while no injector is ready, so two injectors prefer different nodes.
    """
    values: Values = {"server": {"disruptionBudget": {"enabled": False}}} if datacenter.servers == 1 else {}
    count = count_injectors(datacenter)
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
        or images.get_server_image(federation, datacenter)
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
    after the primary's gateway is ready.
    """
    server = datacenter.values.get("server")
    theirs = server.get("extraConfig") if isinstance(server, Mapping) else None
    try:
        over = json.loads(theirs) if isinstance(theirs, str) and theirs.strip() else {}
    except ValueError:
        over = None
    if not isinstance(over, Mapping):
        return str(theirs)
    return json.dumps({"disable_update_check": True, "retry_interval_wan": "3s", **over})


def choose_probe_images(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the probe's image values, from the user's values for Consul or from the mirror."""
    theirs = datacenter.values.get("global")
    own = images.get_probe_images(federation, datacenter)
    if not isinstance(theirs, Mapping):
        return own
    return own | {key: theirs[name] for key, name in PROBE_IMAGES.items() if theirs.get(name)}


def _token(name: str) -> dict[str, str]:
    return {"secretName": TOKENS[name], "secretKey": "token"}


def create_shutdown_delay(image: str, *, user: int | None) -> dict[str, Any]:
    """Return a container that keeps a server pod's network until all clients have closed their connections.

    During this time, the kernel resets old gossip connections from other datacenters. Otherwise, servers in those
    datacenters use the connections for 15 more minutes and repeatedly mark the new server as failed. The light chart
    has the same container. ``user`` is the user ID, or None if the platform assigns one.
    """
    return specs.create_container(
        SHUTDOWN_DELAY,
        image=image,
        command=["/bin/sh", "-c", _DELAY_SCRIPT],
        user=specs.User(uid=user),
        resources={"requests": {"cpu": "1m", "memory": "4Mi"}, "limits": {"memory": "32Mi"}},
    )
