"""Delete meshkit's objects and create them again from their manifests, as GitOps or a restore does."""

from contextlib import suppress

from federation.mesh import NAMESPACE, wait_for

from meshkit.base.errors import ConflictError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.services.expose.pod.proxy_names import SELECTOR

CREATED_BY_KUBERNETES = ("default", "kube-root-ca.crt")


def recreate(kube, namespace, *kinds):
    """Re-create all of meshkit's objects of these kinds in a namespace. Services get new addresses."""
    selector = "" if namespace == NAMESPACE else SELECTOR
    manifests = {
        Ref(kind, each["metadata"]["name"], namespace): _create_manifest(kind, each)
        for kind in kinds
        for each in kube.list(kind, namespace, selector=selector)
        if each["metadata"]["name"] not in CREATED_BY_KUBERNETES
    }
    assert manifests, f"namespace {namespace} has no {kinds}"
    for ref in manifests:
        kube.delete(ref)
    for manifest in manifests.values():
        with suppress(ConflictError):  # the mesh probe creates the ConfigMaps for its results itself
            kube.create(manifest)


def delete_server_volumes(kube):
    """Delete the volumes of the Consul servers, and wait until the StatefulSet has created empty ones."""

    def list_claims():
        found = kube.list_metadata("PersistentVolumeClaim", NAMESPACE, selector=SERVER_SELECTOR)
        return {each["uid"]: each["name"] for each in found}

    old = list_claims()
    for name in old.values():
        kube.delete(Ref("PersistentVolumeClaim", name, NAMESPACE))
    for each in kube.list_metadata("Pod", NAMESPACE, selector=SERVER_SELECTOR):
        kube.delete(Ref("Pod", each["name"], NAMESPACE))
    wait_for(lambda: len(list_claims().keys() - old.keys()) == len(old), "new volumes")


def _create_manifest(kind, found):
    """Return an object without the fields that Kubernetes has assigned."""
    kept = ("name", "namespace", "labels", "annotations")
    metadata = {key: value for key, value in found["metadata"].items() if key in kept}
    manifest = found | {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata}
    manifest.pop("status", None)
    if kind == "Service" and manifest["spec"]["clusterIP"] != "None":
        for key in ("clusterIP", "clusterIPs", "healthCheckNodePort"):
            manifest["spec"].pop(key, None)
        for port in manifest["spec"]["ports"]:
            port.pop("nodePort", None)
    return manifest
