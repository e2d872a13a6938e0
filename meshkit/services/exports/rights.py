"""Define the rights of the controller, the shared proxies, the DNS server and teams."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.services.exports.definitions import GROUP
from meshkit.services.exports.manifests import DNS_SERVER, create_object
from meshkit.services.exports.pod.documents import PEERS
from meshkit.services.expose.planning.sites import CONTROLLER_SETTINGS
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL, PROXY, SERVICE_LABEL

RBAC = "rbac.authorization.k8s.io"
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


def create_for_controller() -> Iterator[Manifest]:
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
    ]
    yield from _grant(CONTROLLER, in_namespace, SHARED_NAMESPACE)


def create_for_proxies() -> Iterator[Manifest]:
    """Yield the right of the shared proxies to find the pods of all namespaces."""
    return _grant(PROXY, [allow(DISCOVERY, ["endpointslices"], WATCH)])


def create_for_dns() -> Iterator[Manifest]:
    """Yield the account of the DNS server."""
    yield create_object("ServiceAccount", DNS_SERVER)
    rules = [
        allow("", ["namespaces", "services"], WATCH),
        allow(DISCOVERY, ["endpointslices"], WATCH),
        allow(GROUP, ["serviceimports"], WATCH),
    ]
    yield from _grant(DNS_SERVER, rules)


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
