"""Define how waits treat the pods of Consul and the mesh probe, and which settings fix these pods' problems."""

from __future__ import annotations

from meshkit.base.kubernetes import get_labels
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.pod_problems import PodRules
from meshkit.mesh.consul.consul_names import INJECTOR
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_RELEASE

PROXY_SELECTOR = ",".join(f"{key}={value}" for key, value in PROXY_LABELS.items())
MESH_PODS = (
    *({"app": "consul", "component": name} for name in ("server", "mesh-gateway", "connect-injector")),
    {"app": "mesh-probe", "release": PROBE_RELEASE},
    PROXY_LABELS,
)
"""The labels of the pods that commands connect to or wait for."""

MEMORY_VALUES = {
    ("server", "consul"): "values.server",
    ("mesh-gateway", "mesh-gateway"): "values.meshGateway",
    ("connect-injector", "sidecar-injector"): "values.connectInject",
    ("webhook-cert-manager", "webhook-cert-manager"): "values.webhookCertManager",
    ("server-acl-init", "server-acl-init-job"): "values.global.acls",
    ("mesh-probe", "echo"): "probe",
    ("mesh-probe", "sidecar"): "probe",
    ("mesh-probe", AGENT_CONTAINER): "probe.agent",
    ("mesh-keeper", "keeper"): "probe.keeper",
}
"""The keys in mesh.yaml that contain the resources of a container, by its pod's component or app, and its name."""


class ConsulPodRules(PodRules):
    """The rules for the pods of a federation."""

    optional_containers = (AGENT_CONTAINER,)
    pull_secrets = "global.imagePullSecrets"
    other_registry = "another registry with --image-registry"

    def is_replaced(self, pod: Manifest) -> bool:
        """Return False for the official chart's Jobs, whose pods fail whenever a container crashes."""
        labels = pod["metadata"].get("labels") or {}
        return not (labels.get("app") == "consul" and "job-name" in labels)

    def is_expected(self, pod: str, event: Manifest) -> bool:
        """Return True for the official chart's injector while it waits for a Secret that another pod creates."""
        return event.get("reason") == "FailedMount" and pod.startswith(INJECTOR)

    def create_memory_hint(self, pod: Manifest, container: str) -> str:
        """Return a hint with the container's key in mesh.yaml."""
        labels = pod["metadata"].get("labels") or {}
        if key := MEMORY_VALUES.get((labels.get("component", labels.get("app", "")), container)):
            return (
                f"raise {key}.resources.limits.memory in mesh.yaml, then apply the file: meshkit federate -f mesh.yaml"
            )
        return super().create_memory_hint(pod, container)


CONSUL_PODS = ConsulPodRules()


def is_mesh_pod(pod: Manifest) -> bool:
    """Return whether a pod is a Consul server, a mesh gateway, an injector, a mesh probe or a proxy of an exposure."""
    return any(labels.items() <= get_labels(pod).items() for labels in MESH_PODS)
