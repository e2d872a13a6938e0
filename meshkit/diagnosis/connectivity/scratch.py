"""Create and delete the scratch namespace. Its name is fixed, so that the clusters' policies can refer to it."""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import ConflictError, MeshkitError, UsageError
from meshkit.base.kubernetes import MANAGED, get_value, kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.mesh.federation import datacenter_values
from meshkit.mesh.federation.context import Context

NAMESPACE = "meshkit-connectivity-test"
REF = Ref("Namespace", NAMESPACE)
OWNER = "meshkit.dev/connectivity-test"
"""The label with the federation whose test has created the namespace."""


def find(context: Context, dc: Datacenter) -> Manifest | None:
    """Return the scratch namespace if it exists. Raise UsageError if no test of this federation has created it."""
    found = context.kube[dc.name].get(REF)
    if found and (get_value(found, "metadata.labels") or {}).get(OWNER) != context.federation.name:
        raise UsageError(
            f"namespace {NAMESPACE} already exists, and no test of federation {context.federation.name} created it",
            hint=f"delete the namespace if you don't need it. Examine it: {kubectl(dc.context, NAMESPACE)} get all",
            scope=dc.name,
        )
    return found


def list_pull_secrets(federation: Federation, dc: Datacenter) -> list[str]:
    """Return the names of the Secrets with which the test's pod and the proxies pull their images."""
    return [each["name"] for each in datacenter_values.probe_values(federation, dc, "").get("imagePullSecrets") or ()]


def create(context: Context, dc: Datacenter) -> None:
    """Create the namespace, with copies of the pull secrets in Consul's namespace."""
    kube = context.kube[dc.name]
    labels = {**MANAGED, OWNER: context.federation.name}
    kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}})
    for name in list_pull_secrets(context.federation, dc):
        if found := kube.get(Ref("Secret", name, dc.namespace)):
            metadata = {"name": name, "namespace": NAMESPACE, "labels": dict(MANAGED)}
            content = {"type": found["type"], "data": found.get("data", {})}
            with suppress(ConflictError):  # some clusters copy their pull secrets into each new namespace
                kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, **content})


def delete(context: Context, dc: Datacenter) -> None:
    """Delete the namespace, and wait until it is gone. Raise MeshkitError if it has a volume or a Helm release."""
    kube = context.kube[dc.name]
    found = find(context, dc)
    if found and get_value(found, "status.phase") != "Terminating":
        lost = ProtectedObjects(dc.name, kube).find_for_delete(REF)
        if kept := [each.title for each in lost if each.kind not in ("Namespace", "Secret")]:
            hint = f"save your data, then delete the namespace: {kubectl(dc.context)} delete namespace {NAMESPACE}"
            raise MeshkitError(f"refusing to delete {', '.join(kept)}, which no test created", hint, scope=dc.name)
        context.approvals.add(lost)  # the plan names the namespace with its Secrets
        kube.delete(REF)
    hint = f"find out what remains: {kubectl(dc.context)} describe namespace {NAMESPACE}"
    context.wait("cleanup", dc.name, lambda: "namespace not deleted yet" if kube.get(REF) else "", hint=hint)
