"""Create containers, pod templates and Jobs. They pass Pod Security ``restricted``, unless they need raw sockets.

Keyword arguments in camel case are fields of the Kubernetes API. The charts follow the same rules.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.base.kubernetes import MANAGED, OS_LABEL, Manifest

# Another mesh's proxy would accept each connection itself, so that all targets would seem reachable. A sidecar would
# also keep a Job from ending. The labels are for Istio's sidecars and its ambient mode.
NO_MESH_LABELS = {"sidecar.istio.io/inject": "false", "istio.io/dataplane-mode": "none"}
NO_MESH_ANNOTATIONS = {"linkerd.io/inject": "disabled", "consul.hashicorp.com/connect-inject": "false"}

LINUX_NODES = {OS_LABEL: "linux"}


@dataclass(frozen=True)
class User:
    """The IDs with which a pod or a container runs. The platform or the image chooses an ID that is None."""

    uid: int | None = None
    gid: int | None = None

    def create_security(self) -> Manifest:
        """Return the fields that the security contexts of both pods and containers accept."""
        ids = {"runAsUser": self.uid, "runAsGroup": self.gid}
        given = {key: value for key, value in ids.items() if value is not None}
        return {"runAsNonRoot": self.uid != 0, "seccompProfile": {"type": "RuntimeDefault"}, **given}


DEFAULT_USER = User(uid=100, gid=1000)
ASSIGNED_USER = User()
"""The user for OpenShift, which assigns the IDs and refuses others."""

ROOT = User(uid=0, gid=0)
"""The user for NET_RAW. Added capabilities need root, because Kubernetes doesn't support ambient ones."""


def create_container(
    name: str, *, image: str, command: Sequence[str], user: User | None = None, **fields: Any
) -> Manifest:
    """Return a container with a read-only root file system. Only ``ROOT`` gets a capability, which is NET_RAW.

    Pass ``user`` for a container in a pod of others. Pass ``resources`` unless the container is ephemeral.
    """
    security = {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"], "add": ["NET_RAW"]} if user == ROOT else {"drop": ["ALL"]},
        **(user.create_security() if user else {}),
    }
    return {"name": name, "image": image, "command": list(command), **fields, "securityContext": security}


def create_template(
    containers: Sequence[Manifest],
    *,
    user: User,
    labels: Mapping[str, str],
    annotations: Mapping[str, str] | None = None,
    security: Mapping[str, Any] | None = None,
    **fields: Any,
) -> Manifest:
    """Return a pod template that opts out of service meshes. ``security`` adds to the pod's security context.

    Unless ``fields`` differ, the pod runs on a Linux node, without a token for the API server.
    """
    metadata = {"labels": {**labels, **NO_MESH_LABELS}, "annotations": {**(annotations or {}), **NO_MESH_ANNOTATIONS}}
    spec = {
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "nodeSelector": dict(LINUX_NODES),
        **fields,
        "securityContext": {**(security or {}), **user.create_security()},
        "containers": list(containers),
    }
    return {"metadata": metadata, "spec": spec}


def create_job(  # noqa: PLR0913 - most are keyword-only
    name: str,
    template: Manifest,
    *,
    namespace: str,
    deadline_s: int,
    kept_s: int = 0,
    labels: Mapping[str, str] | None = None,
) -> Manifest:
    """Return a Job that disappears even if meshkit is killed.

    Kubernetes stops the Job after ``deadline_s``, and deletes it ``kept_s`` after its end. If the template's containers
    never restart, the Job doesn't replace a failed pod either.
    """
    spec = {"activeDeadlineSeconds": deadline_s, "ttlSecondsAfterFinished": kept_s, "template": template}
    if template["spec"]["restartPolicy"] == "Never":
        spec["backoffLimit"] = 0
    metadata = {"name": name, "namespace": namespace, "labels": {**(labels or {}), **MANAGED}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}


def create_pod(name: str, template: Manifest, *, namespace: str) -> Manifest:
    """Return a template's pod for a dry run. Controllers would hide the refusals of quotas and admission policies."""
    metadata = template["metadata"] | {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}


def create_owner_reference(owner: Manifest) -> Manifest:
    """Return a reference with which Kubernetes deletes an object together with the existing ``owner``."""
    metadata = owner["metadata"]
    return {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]}
