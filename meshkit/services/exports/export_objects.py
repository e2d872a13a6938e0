"""Create the objects that ServiceExports need in addition to the proxies.

Each cluster gets the CustomResourceDefinitions of the Multi-Cluster Services API, a controller, and a CoreDNS that
answers for the exported Services. Roles give rights to the controller, the shared proxies, the DNS server and teams.

The controller writes in all namespaces, which RBAC can't limit to its own objects. An admission policy does that, and
is created before the rights.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from meshkit.base.kubernetes import MANAGED, RBAC
from meshkit.base.model.exposure import CONTROLLER, CONTROLLER_PORT, NONE, PROXY_LABELS, SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import RUNTIME, Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.clusters.protected_objects import CRD
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.dns.dns_zones import EXPORTS_PORT, EXPORTS_SERVER, EXPORTS_TTL_S
from meshkit.services.exports.pod.export_documents import PEERS
from meshkit.services.expose.planning import probe_policy
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS, create_digest
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL, PROXY, SERVICE_LABEL
from meshkit.services.expose.proxy_objects import EVICTION_POLICY, create_placement

COMPONENT = "meshkit.dev/exports"
"""The label of the pods of the controller and the DNS server. Its value is their Deployment."""


def create_object(kind: str, name: str, namespace: str = SHARED_NAMESPACE, **body: Any) -> Manifest:
    """Return an object with meshkit's label. Objects of the whole cluster have an empty namespace."""
    metadata: Manifest = {"name": name, "labels": dict(MANAGED)}
    if namespace:
        metadata["namespace"] = namespace
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


GROUP = "multicluster.x-k8s.io"
VERSIONS = ("v1alpha1", "v1beta1")
"""CoreDNS 1.14 reads the first version, and the API's current clients use the second."""

DEFINITIONS = {kind: Ref(CRD, f"{KINDS[kind][1]}.{GROUP}") for kind in ("ServiceExport", "ServiceImport")}


def create_definitions() -> list[Manifest]:
    """Return the CRDs of ServiceExport and ServiceImport."""
    described = yaml.safe_load(Path(__file__).with_name("definitions.yaml").read_text(encoding="utf-8"))
    return [_create_definition(kind, described[kind]) for kind in DEFINITIONS]


def _create_definition(kind: str, described: Manifest) -> Manifest:
    versions = [
        {
            "name": name,
            "served": True,
            "storage": name == VERSIONS[-1],
            "subresources": {"status": {}},
            "additionalPrinterColumns": described["columns"],
            "schema": {"openAPIV3Schema": described["schema"]},
        }
        for name in VERSIONS
    ]
    names = {"kind": kind, "plural": KINDS[kind][1], "shortNames": described["shortNames"]}
    spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": versions}
    return create_object(CRD, DEFINITIONS[kind].name, namespace="", spec=spec)


DISCOVERY = "discovery.k8s.io"
WATCH = ("list", "watch")
READ = ("get", *WATCH)
APPLY = ("create", "patch")
"""A server-side apply names its object, so resourceNames limit its creations too."""

WRITE = (*APPLY, "delete")

VALIDATIONS = {
    "the controller of ServiceExports may change only its own objects": (
        f"variables.versions.all(each, has(each.metadata.labels) && '{IMPORT_LABEL}' in each.metadata.labels)"
    ),
    "the controller of ServiceExports may not change the endpoints of a Service": (
        "request.resource.resource != 'endpointslices' || "
        f"variables.versions.all(each, !has(each.metadata.labels) || !('{SERVICE_LABEL}' in each.metadata.labels))"
    ),
    "the controller of ServiceExports may create Services only with a cluster IP": (
        "request.resource.resource != 'services' || object == null || "
        "(object.spec.type == 'ClusterIP' && !has(object.spec.externalIPs))"
    ),
}
"""What RBAC can't express, as CEL by message. Foreign slices or external IPs could redirect any Service."""


def _create_for_controller() -> Iterator[Manifest]:
    """Yield the controller's account, which marks an installation until the end. Its limits precede its rights."""
    yield create_object("ServiceAccount", CONTROLLER)
    yield from _create_admission_policy()
    in_cluster = [
        allow("", ["namespaces", "services"], WATCH),
        allow("apps", ["statefulsets"], WATCH),
        allow(GROUP, ["serviceexports"], WATCH),
        allow(GROUP, ["serviceexports/status", "serviceimports/status"], ["patch"]),
        allow(GROUP, ["serviceimports"], [*WATCH, *WRITE]),
        allow(DISCOVERY, ["endpointslices"], [*WATCH, *WRITE]),
    ]
    yield from _grant(CONTROLLER, in_cluster)
    in_namespace = [
        allow("", ["services"], WRITE),
        allow("", ["configmaps"], READ, names=[CONTROLLER_SETTINGS]),
        allow("", ["configmaps"], [*READ, *APPLY], names=[PROXY, PEERS]),
        allow("networking.k8s.io", ["networkpolicies"], [*READ, *APPLY], names=[PROXY]),
        allow("networking.k8s.io", ["networkpolicies"], ["get", "patch"], names=[probe_policy.NAME]),
    ]
    yield from _grant(CONTROLLER, in_namespace, SHARED_NAMESPACE)


def create_for_proxies() -> Iterator[Manifest]:
    """Yield the right of the shared proxies to find the serving and the calling pods of all namespaces."""
    return _grant(PROXY, [allow(DISCOVERY, ["endpointslices"], WATCH), allow("", ["pods"], WATCH)])


def _create_for_dns() -> Iterator[Manifest]:
    """Yield the account of the DNS server."""
    yield create_object("ServiceAccount", EXPORTS_SERVER)
    rules = [
        allow("", ["namespaces", "services"], WATCH),
        allow(DISCOVERY, ["endpointslices"], WATCH),
        allow(GROUP, ["serviceimports"], WATCH),
    ]
    yield from _grant(EXPORTS_SERVER, rules)


def create_for_teams() -> Iterator[Manifest]:
    """Yield additions to the roles view and edit, which admin includes. Teams can't write ServiceImports."""
    rules = {
        "view": allow(GROUP, ["serviceexports", "serviceimports"], READ),
        "edit": allow(GROUP, ["serviceexports"], [*WRITE, "update", "deletecollection"]),
    }
    for name, rule in rules.items():
        role = create_object("ClusterRole", f"meshkit-exports-{name}", namespace="", rules=[rule])
        role["metadata"]["labels"][f"{RBAC}/aggregate-to-{name}"] = "true"
        yield role


def allow(group: str, resources: Sequence[str], verbs: Sequence[str], names: Sequence[str] = ()) -> Manifest:
    """Return a rule of a role."""
    rule = {"apiGroups": [group], "resources": list(resources), "verbs": list(verbs)}
    return rule | {"resourceNames": list(names)} if names else rule


def _grant(account: str, rules: list[Manifest], namespace: str = "") -> Iterator[Manifest]:
    kind = "Role" if namespace else "ClusterRole"
    yield create_object(kind, account, namespace, rules=rules)
    yield create_object(
        f"{kind}Binding",
        account,
        namespace,
        roleRef={"apiGroup": RBAC, "kind": kind, "name": account},
        subjects=[{"kind": "ServiceAccount", "name": account, "namespace": SHARED_NAMESPACE}],
    )


def _create_admission_policy() -> Iterator[Manifest]:
    rules = [
        {"apiGroups": [group], "apiVersions": ["*"], "resources": [name], "operations": ["CREATE", "UPDATE", "DELETE"]}
        for group, name in (("", "services"), (DISCOVERY, "endpointslices"), (GROUP, "serviceimports"))
    ]
    user = f"system:serviceaccount:{SHARED_NAMESPACE}:{CONTROLLER}"
    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": rules},
        "matchConditions": [{"name": "controller", "expression": f"request.userInfo.username == '{user}'"}],
        "variables": [{"name": "versions", "expression": "[object, oldObject].filter(each, each != null)"}],
        "validations": [{"message": text, "expression": expression} for text, expression in VALIDATIONS.items()],
    }
    yield create_object("ValidatingAdmissionPolicy", CONTROLLER, namespace="", spec=spec)
    binding = {"policyName": CONTROLLER, "validationActions": ["Deny"]}
    yield create_object("ValidatingAdmissionPolicyBinding", CONTROLLER, namespace="", spec=binding)


PROGRAM = Program(
    name="controller",
    module="meshkit.services.exports.pod.controller_main",
    files=(
        RUNTIME,
        "meshkit/services/exports/pod/*.py",
        "meshkit/services/expose/planning/*.py",
        "meshkit/services/expose/pod/denial_reader.py",
        "meshkit/services/expose/pod/denials.py",
        "meshkit/services/expose/pod/proxy_view.py",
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
    yield from create_for_teams()
    if federation.zone != NONE:
        yield from create_dns_server(federation, dc)


def create_controller(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the controller with its rights and those of the proxies. Only the proxies can read its document."""
    yield from _create_for_controller()
    yield from create_for_proxies()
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
    yield from _create_for_dns()
    protocols = ("TCP", "UDP")
    yield _create_policy(EXPORTS_SERVER, {"ports": [{"protocol": each, "port": EXPORTS_PORT} for each in protocols]})
    corefile = COREFILE.format(zone=federation.zone, port=EXPORTS_PORT, ttl=EXPORTS_TTL_S)
    files = create_object("ConfigMap", EXPORTS_SERVER, data={"Corefile": corefile})
    yield files
    ports = [{"name": each.lower(), "protocol": each, "port": 53, "targetPort": EXPORTS_PORT} for each in protocols]
    yield _create_service(EXPORTS_SERVER, ports)
    budget = {"maxUnavailable": 1, "selector": _select(EXPORTS_SERVER), EVICTION_POLICY: "AlwaysAllow"}
    yield create_object("PodDisruptionBudget", EXPORTS_SERVER, spec=budget)
    container = pod_specs.create_container(
        "dns",
        image=f"{federation.image_registry or mesh_images.DEFAULT}/{COREDNS}",
        command=["/coredns", "-conf", "/dns/Corefile"],
        readinessProbe=_create_readiness(READY_PORT),
    )
    # The image's program has this file capability, and doesn't start without it.
    container["securityContext"]["capabilities"]["add"] = ["NET_BIND_SERVICE"]
    probe = datacenter_values.probe_values(federation, dc, "")
    yield _create_deployment(probe, dc, container, name=EXPORTS_SERVER, digest=create_digest(files), replicas=2)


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
