"""Create the Kubernetes objects of a namespace's proxies."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import meshkit
from meshkit.backends.base.kube import Manifest
from meshkit.backends.kube_paths import KINDS
from meshkit.config import proxy_settings
from meshkit.consul import images
from meshkit.expose import proxy_account, proxy_config
from meshkit.expose.pod import envoy
from meshkit.expose.pod.names import (
    AGENT_PORT,
    CONFIG_KEY,
    MEMBER_LABEL,
    MEMORY_VARIABLE,
    MESH_PORT,
    NEW_PORT_NAME,
    PROGRAM_MAP,
    PROXY,
)
from meshkit.federation import datacenter_values
from meshkit.files import formats
from meshkit.kubernetes import MANAGED, get_value
from meshkit.model.exposure import EVERYONE, PROXY_LABELS, Exposure, Place, ProxySettings
from meshkit.model.federation import Datacenter, Federation
from meshkit.pods import specs
from meshkit.pods.images import DEFAULT_IMAGE
from meshkit.pods.program import INSIDE, Program

POD_LABELS = PROXY_LABELS
SELECTOR = "meshkit.dev/proxy=true"
CONTROL_CONTAINER = "control"
GRACE_S = 120
MONITORING_NAMESPACES = ("monitoring",)
"""The default of monitoring.namespaces in the mesh probe's chart."""

SETTINGS = "meshkit.dev/settings"
"""The Deployment's annotation with the user's settings. It reveals a removed setting, which leaves no other trace."""

VERSION = "meshkit.dev/version"
"""The Deployment's annotation with meshkit's version. The pods lack it, because each new version would restart them."""

EVICTION_POLICY = "unhealthyPodEvictionPolicy"
"""Without this field of the budget, two unready proxies would block the drains of their nodes."""

EVICTION_POLICY_SINCE = (1, 27)

OWN_KINDS = (
    "Service",
    "Deployment",
    "PodDisruptionBudget",
    "ConfigMap",
    "Secret",
    "RoleBinding",
    "Role",
    "ServiceAccount",
)
APP_PROTOCOLS = {"http2": "kubernetes.io/h2c"}

GREETING_FILES = tuple(
    f"meshkit/protocols/{name}.py" for name in ("blocking", "catalog", "mysql", "redis", "smtp", "ssh", "steps")
)
"""The files with which a test connection answers a server's greeting."""

PROGRAM = Program(
    name="program",
    module="meshkit.expose.pod.main",
    files=(INSIDE, "meshkit/expose/pod/*.py", *GREETING_FILES),
    is_compressed=False,  # status compares the archive, and compressing it would take time
)
OLD_ENTRY = """\
import os, sys
os.execvp(sys.executable, [sys.executable, os.path.join(os.path.dirname(__file__), "program.zip"), *sys.argv[1:]])
"""
"""Starts the program in pods of 0.1.0 that restart during an upgrade. They run the ConfigMap's ``__main__.py``."""


def create_object(kind: str, name: str, namespace: str, **body: Any) -> Manifest:
    """Return an object with the labels by which meshkit recognizes it."""
    metadata = {"name": name, "namespace": namespace, "labels": MANAGED | POD_LABELS}
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


def create_document(name: str, namespace: str, content: Mapping[str, Any]) -> Manifest:
    """Return a ConfigMap with a JSON document."""
    found = create_object("ConfigMap", name, namespace, data={CONFIG_KEY: json.dumps(content, sort_keys=True)})
    found["metadata"]["annotations"] = formats.PROXIES.annotations
    return found


def is_own(found: Manifest) -> bool:
    """Return whether meshkit created an object for exposures."""
    return POD_LABELS.items() <= (found["metadata"].get("labels") or {}).items()


def create_objects(federation: Federation, dc: Datacenter, place: Place) -> Iterator[Manifest]:
    """Yield all objects except the Secrets and the traffic rules. The NetworkPolicy precedes the pods."""
    create = partial(create_object, name=PROXY, namespace=place.namespace)
    called = [each for each in federation.exposures if place in each.callers]
    yield create("NetworkPolicy", spec=_create_policy(place, called, dc))
    yield create("ServiceAccount")
    yield create("Role", rules=proxy_account.create_rules())
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": PROXY}
    yield create(
        "RoleBinding", roleRef=role, subjects=[{"kind": "ServiceAccount", "name": PROXY, "namespace": place.namespace}]
    )
    yield create("ConfigMap", name=PROGRAM_MAP, data={"__main__.py": OLD_ENTRY}, binaryData=PROGRAM.binary_data)
    yield create_document(PROXY, place.namespace, proxy_config.create_config(federation, dc, place))
    mesh_ports = [
        {"name": "mesh", "port": MESH_PORT},
        {"name": NEW_PORT_NAME, "port": MESH_PORT + 1, "targetPort": NEW_PORT_NAME},
        {"name": "agent", "port": AGENT_PORT},
    ]
    yield create("Service", spec={"selector": POD_LABELS, "ports": mesh_ports})
    yield create_deployment(federation, dc, place)
    budget = {"maxUnavailable": 1, "selector": {"matchLabels": POD_LABELS}, EVICTION_POLICY: "AlwaysAllow"}
    yield create("PodDisruptionBudget", spec=budget)
    for each in (each for each in called if not each.is_from_chart(place)):
        yield from (_create_import(part, place.namespace) for part in each.split())
        if each.headless:
            ports = [{"name": port.name, "port": port.port} for port in each.ports]
            yield create("Service", name=each.hostname, spec={"clusterIP": "None", "ports": ports})


def _create_import(exposure: Exposure, namespace: str) -> Manifest:
    ports = [
        {
            "name": port.name,
            "port": port.port,
            "targetPort": port.proxy_port,
            "appProtocol": APP_PROTOCOLS.get(port.protocol, port.protocol),
        }
        for port in exposure.ports
    ]
    found = create_object(
        "Service", proxy_config.get_import_name(exposure), namespace, spec={"selector": POD_LABELS, "ports": ports}
    )
    found["metadata"]["labels"] |= {MEMBER_LABEL: exposure.member} if exposure.member else {}
    return found


def _list_scrapers(dc: Datacenter) -> Sequence[str]:
    """Return the namespaces that may read the metrics, which are the same as for the mesh probe."""
    if get_value(dc.probe, "monitoring.enabled") is False:
        return ()
    namespaces = get_value(dc.probe, "monitoring.namespaces")
    return MONITORING_NAMESPACES if namespaces is None else list(namespaces)


def _create_scrape_annotations(dc: Datacenter) -> dict[str, str]:
    """Return the annotations by which Prometheus finds pods, unless a PodMonitor selects them."""
    if get_value(dc.probe, "monitoring.enabled") is False or get_value(dc.probe, "monitoring.serviceMonitor.enabled"):
        return {}
    return {"prometheus.io/scrape": "true", "prometheus.io/port": str(AGENT_PORT)}


def _create_policy(place: Place, called: Sequence[Exposure], dc: Datacenter) -> Manifest:
    """Return a policy that selects only the proxies. Their mesh port is open, because it needs a certificate."""

    def allow(namespaces: Iterable[str], ports: Iterable[int]) -> Manifest:
        peers = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}} for name in namespaces]
        return {"from": peers, "ports": [{"port": port} for port in ports]}

    for_agent = allow((dc.namespace, "kube-system", *_list_scrapers(dc)), [AGENT_PORT])
    for_agent["from"][0]["podSelector"] = {"matchLabels": {"app": "mesh-probe"}}
    rules = [
        {"ports": [{"port": MESH_PORT}]},
        {"from": [{"podSelector": {}}]},
        for_agent,
    ]
    for each in called:
        numbers = [port.proxy_port for part in each.split() for port in part.ports]
        if not numbers:
            continue  # a rule without ports would open all ports
        if each.allowed and EVERYONE not in each.allowed:
            rules.append(allow(each.allowed, numbers))
        elif each.allowed and each.is_from_chart(place):
            rules.append({"ports": [{"port": number} for number in numbers]})
        if each.allowed_ranges:
            blocks = [{"ipBlock": {"cidr": cidr}} for cidr in each.allowed_ranges]
            rules.append({"from": blocks, "ports": [{"port": number} for number in numbers]})
    return {
        "podSelector": {"matchLabels": POD_LABELS},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": rules,
        "egress": [{}],
    }


def create_deployment(federation: Federation, dc: Datacenter, place: Place) -> Manifest:
    """Return the Deployment of a namespace's proxies."""
    settings = federation.get_proxy_settings(place)
    found = create_object("Deployment", PROXY, place.namespace, spec=_create_spec(federation, dc, settings))
    text = " ".join(f"{key}={value}" for key, value in proxy_settings.describe(settings).items())
    found["metadata"]["annotations"] = {SETTINGS: text, VERSION: meshkit.__version__}
    return found


def choose_replicas(settings: ProxySettings, found: Manifest | None) -> int:
    """Return the number of pods. Keep that of a Deployment that the user has scaled, unless a setting is given."""
    was_set = "replicas=" in (get_value(found, "metadata.annotations") or {}).get(SETTINGS, "")
    scaled = 0 if settings.replicas or was_set else get_value(found, "spec.replicas")
    return scaled or proxy_settings.add_defaults(settings).replicas


def _create_spec(federation: Federation, dc: Datacenter, settings: ProxySettings) -> Manifest:
    """Return the Deployment's spec. The pods have the Python and the placement of the mesh probe."""
    probe = datacenter_values.probe_values(federation, dc, "")
    selector = {"matchLabels": POD_LABELS}
    init, *containers = _create_containers(probe, settings, images.get_proxy_image(federation, dc))
    template = specs.create_template(
        containers,
        user=specs.ASSIGNED_USER if dc.platform == "openshift" else specs.DEFAULT_USER,
        labels=POD_LABELS,
        annotations={
            "meshkit.dev/program": PROGRAM.digest[:16],
            "cluster-autoscaler.kubernetes.io/safe-to-evict": "true",
            **_create_scrape_annotations(dc),
        },
        security={} if dc.platform == "openshift" else {"fsGroup": specs.DEFAULT_USER.gid},
        initContainers=[init],
        serviceAccountName=PROXY,
        terminationGracePeriodSeconds=GRACE_S,
        nodeSelector={**specs.LINUX_NODES, **(probe.get("nodeSelector") or {})},
        topologySpreadConstraints=[
            {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}
            for key in ("kubernetes.io/hostname", "topology.kubernetes.io/zone")
        ],
        volumes=[
            PROGRAM.create_volume(PROGRAM_MAP),
            {"name": "envoy", "emptyDir": {"medium": "Memory", "sizeLimit": "32Mi"}},
            proxy_account.VOLUME,
        ],
        **{key: probe[key] for key in ("tolerations", "imagePullSecrets") if probe.get(key)},
    )
    return {
        "replicas": choose_replicas(settings, None),
        "selector": selector,
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": "25%"}},
        "template": template,
    }


def _create_containers(probe: Mapping[str, Any], settings: ProxySettings, envoy_image: str) -> Iterator[Manifest]:
    applied = proxy_settings.add_defaults(settings)
    mounts = [{"name": "envoy", "mountPath": "/envoy"}, PROGRAM.create_mount()]
    create = partial(
        specs.create_container,
        workingDir="/envoy",
        imagePullPolicy=probe.get("imagePullPolicy") or "IfNotPresent",
        volumeMounts=mounts,
    )
    create_python = partial(
        create,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        command=PROGRAM.create_command(),
        env=[{"name": MEMORY_VARIABLE, "value": str(applied.memory_limit_bytes)}],
        resources=proxy_settings.get_resources(settings, for_agent=True),
    )
    yield create_python("init", args=["init"])
    yield create(
        "proxy",
        image=envoy_image,
        command=["/usr/local/bin/envoy", "--config-path", "bootstrap.json", "--disable-hot-restart"],
        args=["--concurrency", str(applied.workers), *envoy.OPTIONS],
        resources=proxy_settings.get_resources(settings, for_agent=False),
        ports=[{"name": NEW_PORT_NAME, "containerPort": MESH_PORT}],
        lifecycle={"preStop": {"httpGet": {"path": "/drained", "port": AGENT_PORT}}},
    )
    yield create_python(
        CONTROL_CONTAINER,
        volumeMounts=[*mounts, proxy_account.MOUNT],
        ports=[{"name": "metrics", "containerPort": AGENT_PORT}],
        readinessProbe={"httpGet": {"path": "/ready", "port": AGENT_PORT}, "periodSeconds": 1, "timeoutSeconds": 5},
    )
