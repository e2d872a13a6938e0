"""Create the Kubernetes objects of a hub's junction. They lack the proxies' label, which would make them theirs."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Sequence
from functools import partial

from meshkit.base.kubernetes import RBAC, create_namespace
from meshkit.base.model.exposure import PROXY_LABELS, SITES_NAMESPACE, Exposure, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import RUNTIME, Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.mesh.federation import datacenter_values
from meshkit.services.exports import export_objects
from meshkit.services.exports.export_objects import allow
from meshkit.services.expose.planning.site_configs import create_digest
from meshkit.services.expose.pod.denials import create_identity
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, CONFIG_KEY, DEFAULT_LIMITS, GREETING_FILES, MESH_PORT
from meshkit.services.expose.proxy_objects import create_placement
from meshkit.services.sites.pod.site_contract import JUNCTION, JUNCTION_LABELS, JunctionConfig, KnownSite, SitePort

IDENTITY = create_identity("junction")
"""The junction's name in Consul's catalog, by which the gateways route to it."""

RELAY_FILES = (
    RUNTIME,
    "meshkit/services/sites/pod/*.py",
    "meshkit/services/expose/pod/relay/*.py",
    *(
        f"meshkit/services/expose/pod/{name}.py"
        for name in ("denial_reader", "denials", "envoy_cancellations", "proxy_names", "record_format", "timed_calls")
    ),
    *GREETING_FILES,
)
"""The files of both programs, that of a junction and that of a site."""

PROGRAM = Program(
    name="junction",
    module="meshkit.services.sites.pod.junction_main",
    files=RELAY_FILES,
    is_updated_in_place=True,
    omits_docstrings=True,
)
RESOURCES = {
    "requests": {"cpu": "20m", "memory": "64Mi"},
    "limits": {"memory": f"{DEFAULT_LIMITS['memory_bytes'] >> 30}Gi"},
}

LEAVE_NODE_S = 15
"""How long the only pod stays on a node that Kubernetes has marked as lost. The default is five minutes."""

create_object = partial(export_objects.create_object, namespace=SITES_NAMESPACE)


def create_all(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the objects that GitOps may own too, which exclude the Secret."""
    yield create_namespace(SITES_NAMESPACE)
    yield create_object("ServiceAccount", JUNCTION)
    rules = [allow("", ["secrets"], ["list", "watch"], names=[JUNCTION]), allow("", ["pods"], ["list", "watch"])]
    yield create_object("Role", JUNCTION, rules=rules)
    yield create_object(
        "RoleBinding",
        JUNCTION,
        roleRef={"apiGroup": RBAC, "kind": "Role", "name": JUNCTION},
        subjects=[{"kind": "ServiceAccount", "name": JUNCTION, "namespace": SITES_NAMESPACE}],
    )
    ingress = [{"ports": [{"port": MESH_PORT}]}, {"from": [{"podSelector": {"matchLabels": PROXY_LABELS}}]}]
    policy = {"policyTypes": ["Ingress", "Egress"], "ingress": ingress, "egress": [{}]}
    yield create_object("NetworkPolicy", JUNCTION, spec={"podSelector": {"matchLabels": JUNCTION_LABELS}, **policy})
    yield create_object("ConfigMap", JUNCTION, binaryData=PROGRAM.binary_data)
    yield _create_service(JUNCTION, [{"name": "sites", "port": MESH_PORT}])
    for each in federation.exposures:
        if each.list_serving_sites(Place(dc.name, SITES_NAMESPACE)):
            ports = [{"name": port.name, "port": port.port, "targetPort": port.proxy_port} for port in each.ports]
            yield _create_service(each.service, ports)
    yield _create_deployment(federation, dc)


def _create_service(name: str, ports: Sequence[Manifest]) -> Manifest:
    service = create_object("Service", name, spec={"selector": JUNCTION_LABELS, "ports": list(ports)})
    service["metadata"]["labels"] |= JUNCTION_LABELS
    return service


def _create_deployment(federation: Federation, dc: Datacenter) -> Manifest:
    probe = datacenter_values.probe_values(federation, dc, "")
    selector = {"matchLabels": JUNCTION_LABELS}
    page = {"httpGet": {"path": "/ready", "port": AGENT_PORT}, "timeoutSeconds": 10}
    container = pod_specs.create_container(
        PROGRAM.name,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        command=PROGRAM.create_command(),
        imagePullPolicy=probe.get("imagePullPolicy") or "IfNotPresent",
        resources=RESOURCES,
        volumeMounts=[PROGRAM.create_mount()],
        startupProbe=page | {"periodSeconds": 1, "failureThreshold": 300},
        livenessProbe=page | {"periodSeconds": 20, "failureThreshold": 3},
    )
    placement = create_placement(probe, dc, selector)
    lost = (
        {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute"}
        for key in ("not-ready", "unreachable")
    )
    placement["tolerations"] = [
        *placement.get("tolerations", ()),
        *(each | {"tolerationSeconds": LEAVE_NODE_S} for each in lost),
    ]
    template = pod_specs.create_template(
        [container],
        labels=JUNCTION_LABELS,
        annotations={"meshkit.dev/program": PROGRAM.digest[:16]},
        serviceAccountName=JUNCTION,
        automountServiceAccountToken=True,
        volumes=[PROGRAM.create_volume(JUNCTION)],
        **placement,
    )
    return create_object("Deployment", JUNCTION, spec={"replicas": 1, "selector": selector, "template": template})


def create_config(
    exposures: Sequence[Exposure], hub: str, sites: Sequence[KnownSite], gateways: Sequence[tuple[str, str, int]]
) -> JunctionConfig:
    """Return the configuration of a hub's junction, with a version that it reports after applying it."""
    place = Place(hub, SITES_NAMESPACE)
    config = JunctionConfig(
        version="",
        namespace=SITES_NAMESPACE,
        gateways=sorted(gateways, key=lambda each: each[0] != hub),
        sites=list(sites),
        called=[port for e in exposures for port in _list_ports(e, e.hostname, e.list_calling_sites(place))],
        offered=[port for e in exposures for port in _list_ports(e, e.offer, e.list_serving_sites(place))],
    )
    return config | {"version": create_digest(config)}


def _list_ports(exposure: Exposure, name: str, sites: list[str]) -> Iterator[SitePort]:
    if not sites:
        return
    for port in exposure.ports:
        yield SitePort(
            key=exposure.get_key(port),
            name=name,
            port=port.port,
            listen=port.proxy_port,
            is_http=port.protocol != "tcp",
            target=exposure.target,
            outage_s=exposure.outage_s,
            sites=sites,
        )


def create_secret(config: JunctionConfig) -> Manifest:
    """Return the Secret with a configuration, which has the junction's keys."""
    return create_object("Secret", JUNCTION, data={CONFIG_KEY: base64.b64encode(json.dumps(config).encode()).decode()})
