"""Define the permissions of the proxies' ServiceAccount, and the token that only the agent's container gets."""

from __future__ import annotations

from meshkit.base.pod.pod_kubernetes import ACCOUNT
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.services.expose.pod.proxy_names import CACHE, PROGRAM_MAP, PROXY, RULES

TOKEN_S = 600
"""The shortest lifetime that Kubernetes allows. A re-created account invalidates the token until its renewal."""

NAMESPACE_FILE = {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
VOLUME: Manifest = {
    "name": "account",
    "projected": {
        "sources": [
            {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_S}},
            {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"downwardAPI": {"items": [NAMESPACE_FILE]}},
        ]
    },
}
MOUNT: Manifest = {"name": "account", "mountPath": ACCOUNT, "readOnly": True}


def create_rules() -> list[Manifest]:
    """Return the rules of the Role. Users can grant only their own verbs, and exposer.yaml has patch but not update."""
    return [
        {"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"]},
        {"apiGroups": [""], "resources": ["services"], "verbs": ["list"]},
        {
            "apiGroups": [""],
            "resources": ["configmaps", "secrets"],
            "resourceNames": [PROXY, RULES],
            "verbs": ["list", "watch"],
        },
        {"apiGroups": [""], "resources": ["secrets"], "resourceNames": [CACHE], "verbs": ["get", "patch"]},
        {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [PROGRAM_MAP], "verbs": ["get"]},
        {
            "apiGroups": ["networking.k8s.io"],
            "resources": ["networkpolicies"],
            "resourceNames": [PROXY],
            "verbs": ["get"],
        },
    ]
