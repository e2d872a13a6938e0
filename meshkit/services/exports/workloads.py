"""Create the objects of a cluster's controller, and of the DNS server for exported Services."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from meshkit.base.model.exposure import CONTROLLER, CONTROLLER_PORT, NONE, PROXY_LABELS
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import RUNTIME, Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.dns.zone import EXPORTS_PORT, EXPORTS_TTL_S
from meshkit.services.exports import rights
from meshkit.services.exports.manifests import COMPONENT, DNS_SERVER, create_object
from meshkit.services.expose.planning.sites import create_digest
from meshkit.services.expose.proxy_objects import EVICTION_POLICY, create_placement

PROGRAM = Program(
    name="controller",
    module="meshkit.services.exports.pod.main",
    files=(
        RUNTIME,
        "meshkit/services/exports/pod/*.py",
        "meshkit/services/expose/planning/*.py",
        "meshkit/services/expose/pod/proxy_view.py",
        "meshkit/services/expose/pod/hop_series.py",
        "meshkit/services/expose/pod/proxy_names.py",
        "meshkit/services/expose/pod/record_format.py",
        "meshkit/services/expose/pod/status_page.py",
        "meshkit/base/model/exposure.py",
        "meshkit/clusters/backends/kube_paths.py",
        "meshkit/base/files/formats.py",
        "meshkit/base/errors.py",
        "meshkit/base/kubernetes.py",
        "meshkit/base/redaction.py",
        "meshkit/base/secret_patterns.py",
    ),
    is_updated_in_place=True,
)
RESOURCES = {"requests": {"cpu": "20m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}}

COREDNS = f"coredns/coredns:{versions.COREDNS}"
READY_PORT = 8181

COREFILE = """\
{zone}:{port} {{
    errors
    ready
    loadbalance
    health {{
        lameduck 5s
    }}
    kubernetes {zone} {{
        multicluster {zone}
        ttl {ttl}
    }}
}}
"""


def create_all(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the objects that GitOps may own too. These exclude the CRDs, and all that the controller writes."""
    yield from create_controller(federation, dc)
    yield from rights.create_for_teams()
    if federation.zone != NONE:
        yield from create_dns_server(federation, dc)


def create_controller(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the controller with its rights and those of the proxies. Only the proxies can read its document."""
    yield from rights.create_for_controller()
    yield from rights.create_for_proxies()
    yield _create_policy(CONTROLLER, {"from": [{"podSelector": {"matchLabels": PROXY_LABELS}}]})
    yield create_object("ConfigMap", CONTROLLER, binaryData=PROGRAM.binary_data)
    ports = [{"name": "http", "port": CONTROLLER_PORT}]
    yield _create_service(CONTROLLER, ports)
    probe = datacenter_values.probe_values(federation, dc, "")
    container = pod_specs.create_container(
        PROGRAM.name,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        command=PROGRAM.create_command(),
        readinessProbe=_create_readiness(CONTROLLER_PORT),
    )
    yield _create_deployment(
        probe, dc, container, name=CONTROLLER, digest=PROGRAM.digest[:16], replicas=1, strategy={"type": "Recreate"}
    )


def create_dns_server(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield a CoreDNS that answers from the ServiceImports."""
    yield from rights.create_for_dns()
    protocols = ("TCP", "UDP")
    yield _create_policy(DNS_SERVER, {"ports": [{"protocol": each, "port": EXPORTS_PORT} for each in protocols]})
    corefile = COREFILE.format(zone=federation.zone, port=EXPORTS_PORT, ttl=EXPORTS_TTL_S)
    files = create_object("ConfigMap", DNS_SERVER, data={"Corefile": corefile})
    yield files
    ports = [{"name": each.lower(), "protocol": each, "port": 53, "targetPort": EXPORTS_PORT} for each in protocols]
    yield _create_service(DNS_SERVER, ports)
    budget = {"maxUnavailable": 1, "selector": _select(DNS_SERVER), EVICTION_POLICY: "AlwaysAllow"}
    yield create_object("PodDisruptionBudget", DNS_SERVER, spec=budget)
    container = pod_specs.create_container(
        "dns",
        image=f"{federation.image_registry or mesh_images.DEFAULT}/{COREDNS}",
        command=["/coredns", "-conf", "/dns/Corefile"],
        readinessProbe=_create_readiness(READY_PORT),
    )
    # The image's program has this file capability, and doesn't start without it.
    container["securityContext"]["capabilities"]["add"] = ["NET_BIND_SERVICE"]
    probe = datacenter_values.probe_values(federation, dc, "")
    yield _create_deployment(probe, dc, container, name=DNS_SERVER, digest=create_digest(files), replicas=2)


def _select(name: str) -> Manifest:
    return {"matchLabels": {COMPONENT: name}}


def _create_service(name: str, ports: list[Manifest]) -> Manifest:
    return create_object("Service", name, spec={"selector": {COMPONENT: name}, "ipFamilies": ["IPv4"], "ports": ports})


def _create_policy(name: str, rule: Manifest) -> Manifest:
    spec = {"podSelector": _select(name), "policyTypes": ["Ingress", "Egress"], "ingress": [rule], "egress": [{}]}
    return create_object("NetworkPolicy", name, spec=spec)


def _create_readiness(port: int) -> Manifest:
    return {"httpGet": {"path": "/ready", "port": port}, "periodSeconds": 2, "timeoutSeconds": 5}


def _create_deployment(
    probe: Mapping[str, Any], dc: Datacenter, container: Manifest, *, name: str, digest: str, **spec: Any
) -> Manifest:
    """Return a Deployment that mounts the ConfigMap of the same name. A new ``digest`` restarts its pods."""
    common = {
        "imagePullPolicy": probe.get("imagePullPolicy") or "IfNotPresent",
        "resources": RESOURCES,
        "volumeMounts": [{"name": "files", "mountPath": f"/{container['name']}", "readOnly": True}],
    }
    template = pod_specs.create_template(
        [container | common],
        labels={COMPONENT: name},
        annotations={"meshkit.dev/program": digest},
        serviceAccountName=name,
        automountServiceAccountToken=True,
        volumes=[{"name": "files", "configMap": {"name": name}}],
        **create_placement(probe, dc, _select(name)),
    )
    return create_object("Deployment", name, spec={**spec, "selector": _select(name), "template": template})
