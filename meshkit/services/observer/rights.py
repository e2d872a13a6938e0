"""Define the rights of the observer, of on-call engineers and of teams."""

from __future__ import annotations

import json
from collections.abc import Iterator

from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import NAME, NAMESPACE, ON_CALL, TEAM
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.manifests import FEDERATION_CONFIGMAP
from meshkit.probes.pod.expected_exposures import INDEX
from meshkit.services.exports.definitions import GROUP
from meshkit.services.exports.manifests import create_object
from meshkit.services.exports.rights import DISCOVERY, RBAC, allow
from meshkit.services.expose.pod.proxy_names import PROXY, RULES
from meshkit.services.observer.pod.allowlist import MESH_WORKLOADS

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


def create_for_on_call() -> Iterator[Manifest]:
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


def create_for_observer(dc: Datacenter) -> Iterator[Manifest]:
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
