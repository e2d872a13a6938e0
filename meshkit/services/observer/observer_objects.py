"""Create the objects of a cluster's observer, and the roles of on-call engineers and teams.

Both roles may forward a port only to the observer. The observer itself may forward to the mesh's pods, and an admission
policy limits that by the pods' names, which RBAC can't do.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from meshkit.base.kubernetes import RBAC, create_namespace
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.observer_protocol import LABELS, NAME, NAMESPACE, ON_CALL, PORT, TEAM
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.pod_program import RUNTIME, Program
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.probes.pod.expected_exposures import INDEX
from meshkit.services.exports.export_objects import DISCOVERY, GROUP, allow, create_object
from meshkit.services.expose.pod.proxy_names import PROXY, RULES
from meshkit.services.expose.proxy_objects import create_placement
from meshkit.services.observer.pod.page_allowlist import MESH_WORKLOADS

READ = ("get", "list")
FORWARD = allow("", ["pods/portforward"], ["get", "create"])
"""A WebSocket needs the verb get, and from Kubernetes 1.35 also create."""

WORKLOADS = (
    allow("", ["pods", "services", "endpoints", "events"], READ),
    allow("apps", ["deployments", "replicasets", "statefulsets", "daemonsets"], READ),
    allow(DISCOVERY, ["endpointslices"], READ),
    allow("networking.k8s.io", ["networkpolicies"], READ),
)
APPLICATIONS = (
    *WORKLOADS,
    allow("", ["configmaps", "namespaces", "persistentvolumeclaims", "resourcequotas"], READ),
    allow("", ["pods/log"], ["get"]),
    allow("batch", ["jobs", "cronjobs"], READ),
    allow("networking.k8s.io", ["ingresses"], READ),
    allow("policy", ["poddisruptionbudgets"], READ),
    allow(GROUP, ["serviceexports", "serviceimports"], READ),
)
OBSERVER_ACCESS = (allow("", ["pods"], READ), FORWARD)


def _create_for_on_call() -> Iterator[Manifest]:
    """Yield the role that sees all namespaces. Its port forward is in a Role, so that no binding can widen it."""
    in_cluster = [
        *APPLICATIONS,
        allow("", ["nodes", "persistentvolumes"], READ),
        allow("coordination.k8s.io", ["leases"], READ),
        allow("networking.k8s.io", ["servicecidrs"], READ),
        allow("consul.hashicorp.com", ["proxydefaults", "servicedefaults"], READ),
        allow("consul.hashicorp.com", ["serviceresolvers", "serviceintentions"], READ),
    ]
    yield create_object("ClusterRole", ON_CALL, namespace="", rules=in_cluster)
    yield create_object("ServiceAccount", ON_CALL, NAMESPACE, automountServiceAccountToken=False)
    yield create_object("Role", ON_CALL, NAMESPACE, rules=[*OBSERVER_ACCESS, _allow_tokens(ON_CALL)])


def create_for_teams(dc: Datacenter, *, has_exports: bool) -> Iterator[Manifest]:
    """Yield the role for a team's own namespace, and its parts in meshkit's namespaces.

    These parts lack logs and the records of outages, which can show other teams' requests.
    """
    documents = allow(
        "", ["configmaps"], ["get"], names=[FEDERATION_CONFIGMAP, INDEX, RULES, keeper_addresses.CONFIG_MAP]
    )
    yield create_object("Role", TEAM, dc.namespace, rules=[*WORKLOADS, documents])
    yield create_object("Role", TEAM, NAMESPACE, rules=list(OBSERVER_ACCESS))
    yield create_object("ClusterRole", TEAM, namespace="", rules=[*APPLICATIONS, _allow_tokens(TEAM)])
    if has_exports:
        yield create_object("Role", TEAM, SHARED_NAMESPACE, rules=[*WORKLOADS, allow("", ["configmaps"], ["get"])])


def _create_for_observer(dc: Datacenter) -> Iterator[Manifest]:
    """Yield the observer's account. Its limits precede its rights."""
    yield create_object("ServiceAccount", NAME, NAMESPACE)
    yield from _create_admission_policy(dc)
    in_cluster = [
        FORWARD,
        allow("authentication.k8s.io", ["tokenreviews"], ["create"]),
        allow("", ["serviceaccounts"], ["list"], names=[TEAM]),
    ]
    yield from _grant(in_cluster, namespace="")
    yield from _grant([allow("", ["secrets"], ["get"], names=[NAME])], NAMESPACE)
    addresses = [allow("", ["pods"], ["list"]), allow("", ["configmaps"], ["get"], names=[keeper_addresses.CONFIG_MAP])]
    yield from _grant(addresses, dc.namespace)


def _allow_tokens(account: str) -> Manifest:
    return allow("", ["serviceaccounts/token"], ["create"], names=[account])


def _grant(rules: list[Manifest], namespace: str) -> Iterator[Manifest]:
    kind = "Role" if namespace else "ClusterRole"
    yield create_object(kind, NAME, namespace, rules=rules)
    yield create_object(
        f"{kind}Binding",
        NAME,
        namespace,
        roleRef={"apiGroup": RBAC, "kind": kind, "name": NAME},
        subjects=[{"kind": "ServiceAccount", "name": NAME, "namespace": NAMESPACE}],
    )


def _create_admission_policy(dc: Datacenter) -> Iterator[Manifest]:
    """Limit the port forwards by the starts of the pods' names, which RBAC can't do."""
    rule = {"apiGroups": [""], "apiVersions": ["*"], "resources": ["pods/portforward"], "operations": ["CONNECT"]}
    user = f"system:serviceaccount:{NAMESPACE}:{NAME}"
    is_own_pod = (
        f"request.name.startsWith('{PROXY}-') || (request.namespace == '{dc.namespace}' && "
        f"{json.dumps(MESH_WORKLOADS)}.exists(each, request.name.startsWith(each + '-')))"
    )
    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": [rule]},
        "matchConditions": [{"name": "observer", "expression": f"request.userInfo.username == '{user}'"}],
        "validations": [{"message": "the observer may connect only to meshkit's pods", "expression": is_own_pod}],
    }
    yield create_object("ValidatingAdmissionPolicy", NAME, namespace="", spec=spec)
    binding = {"policyName": NAME, "validationActions": ["Deny"]}
    yield create_object("ValidatingAdmissionPolicyBinding", NAME, namespace="", spec=binding)


PROGRAM = Program(
    name="observer",
    module="meshkit.services.observer.pod.observer_main",
    files=(
        RUNTIME,
        "meshkit/services/observer/pod/*.py",
        "meshkit/services/expose/pod/proxy_names.py",
        "meshkit/mesh/consul/consul_names.py",
        "meshkit/base/model/observer_protocol.py",
    ),
    is_updated_in_place=True,
)
RESOURCES = {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "256Mi"}}
REPLICAS = 2
"""The on-call engineer also needs an observer while a node is lost."""

CONNECT = ["python3", "-IS", "-c", f"import socket; socket.create_connection(('127.0.0.1', {PORT}))"]
"""The kubelet's own probes can't reach loopback. This command runs only at the start, because it takes CPU time."""


def create_all(federation: Federation, dc: Datacenter) -> Iterator[Manifest]:
    """Yield the objects that GitOps may own too, which exclude the Secret."""
    yield create_namespace(NAMESPACE)
    yield from create_for_teams(dc, has_exports=bool(federation.service_exports))
    yield from _create_for_on_call()
    yield from _create_for_observer(dc)
    policy = {"podSelector": {"matchLabels": LABELS}, "policyTypes": ["Ingress", "Egress"], "egress": [{}]}
    yield create_object("NetworkPolicy", NAME, NAMESPACE, spec=policy)
    yield create_object("ConfigMap", NAME, NAMESPACE, binaryData=PROGRAM.binary_data)
    yield _create_deployment(federation, dc)


def _create_deployment(federation: Federation, dc: Datacenter) -> Manifest:
    probe = datacenter_values.probe_values(federation, dc, "")
    selector = {"matchLabels": LABELS}
    container = pod_specs.create_container(
        PROGRAM.name,
        image=probe.get("imagePython") or DEFAULT_IMAGE,
        command=PROGRAM.create_command(dc.namespace, SHARED_NAMESPACE),
        imagePullPolicy=probe.get("imagePullPolicy") or "IfNotPresent",
        resources=RESOURCES,
        volumeMounts=[PROGRAM.create_mount()],
        startupProbe={"exec": {"command": CONNECT}, "periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 60},
    )
    template = pod_specs.create_template(
        [container],
        labels=LABELS,
        annotations={"meshkit.dev/program": PROGRAM.digest[:16]},
        serviceAccountName=NAME,
        automountServiceAccountToken=True,
        volumes=[PROGRAM.create_volume(NAME)],
        **create_placement(probe, dc, selector),
    )
    spec = {"replicas": REPLICAS, "selector": selector, "template": template}
    return create_object("Deployment", NAME, NAMESPACE, spec=spec)
