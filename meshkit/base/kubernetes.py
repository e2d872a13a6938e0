"""Read and compare Kubernetes objects and Helm values, which are plain JSON everywhere in meshkit.

API servers leave out empty fields, so these functions accept a missing status, label or list. Programs in pods
contain this module, so it imports only the standard library.
"""

from __future__ import annotations

import base64
import binascii
import re
import shlex
from collections.abc import Mapping
from datetime import datetime
from typing import Any

Manifest = dict[str, Any]

REVISION_LABEL = "meshkit-revision"
DESCRIPTION_LABEL = "meshkit-description"
ZONE_LABEL = "topology.kubernetes.io/zone"
REGION_LABEL = "topology.kubernetes.io/region"
NAMESPACE_LABEL = "kubernetes.io/metadata.name"
OS_LABEL = "kubernetes.io/os"
MAX_LABEL = 63
"""Maximum length of a label's value."""

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
RBAC = "rbac.authorization.k8s.io"

MANAGED = {"app.kubernetes.io/managed-by": "meshkit"}
MANAGED_SELECTOR = "app.kubernetes.io/managed-by=meshkit"
COMMAND_REASON = "MeshkitCommand"
"""The reason of the events that record meshkit's commands."""


def _quote_context(context: str) -> str:
    """Quote a context for a shell. A name with control characters gets the notation $'...' of bash and zsh."""
    if context.isprintable():
        return shlex.quote(context)
    escaped = re.sub(rb"[^ -~]|['\\]", lambda found: b"\\x%02x" % ord(found[0]), context.encode(errors="replace"))
    return f"$'{escaped.decode()}'"


def kubectl(context: str, namespace: str = "") -> str:
    """Return the start of a kubectl command for a hint."""
    return f"kubectl --context {_quote_context(context)}" + (f" -n {namespace}" if namespace else "")


def format_helm(context: str, namespace: str) -> str:
    """Return the start of a Helm command for a hint."""
    return f"helm --kube-context {_quote_context(context)} -n {namespace}"


def parse_version(version: str) -> tuple[int, int] | None:
    """Return the major and minor number of an API server's version, such as ``v1.34.4-eks-1``, or None."""
    numbers = re.match(r"v(\d+)\.(\d+)", version)
    return (int(numbers[1]), int(numbers[2])) if numbers else None


def get_condition(manifest: Manifest, kind: str) -> Manifest:
    """Return a condition from an object's status, or an empty dictionary if the status does not contain it."""
    conditions = (manifest.get("status") or {}).get("conditions") or ()
    return next((condition for condition in conditions if condition["type"] == kind), {})


def has_condition(manifest: Manifest, kind: str) -> bool:
    """Return whether a condition in an object's status is true."""
    return bool(get_condition(manifest, kind).get("status") == "True")


def is_ready(pod: Manifest) -> bool:
    """Return whether a pod is ready."""
    return has_condition(pod, "Ready")


def is_ready_without(pod: Manifest, container: str) -> bool:
    """Return whether a pod is ready, or would be ready without this container."""
    states = pod.get("status", {}).get("containerStatuses", ())
    others = [state["ready"] for state in states if state["name"] != container]
    return is_ready(pod) or (len(others) < len(states) and bool(others) and all(others))


def is_selected(selector: Manifest | None, labels: Mapping[str, str]) -> bool:
    """Return whether a label selector matches. An empty selector matches all labels."""
    selector = selector or {}
    has_labels = (selector.get("matchLabels") or {}).items() <= labels.items()
    return has_labels and all(_is_met(each, labels) for each in selector.get("matchExpressions") or ())


def _is_met(expression: Manifest, labels: Mapping[str, str]) -> bool:
    """Return whether labels meet an expression with the operator In, NotIn, Exists or DoesNotExist."""
    key = expression["key"]
    values = expression.get("values")
    is_found = labels.get(key) in values if values else key in labels
    return is_found if expression["operator"] in ("In", "Exists") else not is_found


def get_name(manifest: Manifest) -> str:
    """Return an object's name."""
    return str(manifest["metadata"]["name"])


def get_labels(manifest: Manifest) -> dict[str, str]:
    """Return an object's labels."""
    return manifest["metadata"].get("labels") or {}


def get_containers(pod: Manifest) -> list[Manifest]:
    """Return the containers that keep running in a pod, including native sidecars."""
    sidecars = (each for each in pod["spec"].get("initContainers") or () if each.get("restartPolicy") == "Always")
    return [*pod["spec"]["containers"], *sidecars]


def get_claim_names(pod: Manifest) -> list[str]:
    """Return the names of a pod's volume claims, including the claims that Kubernetes creates for ephemeral volumes."""
    names = []
    for volume in get_value(pod, "spec.volumes") or ():
        if "ephemeral" in volume:
            names.append(f"{get_name(pod)}-{volume['name']}")
        elif name := get_value(volume, "persistentVolumeClaim.claimName"):
            names.append(name)
    return names


def get_latest_start(pod: Manifest) -> datetime | None:
    """Return when the pod's newest running container started, or None if no container is running."""
    containers = pod.get("status", {}).get("containerStatuses", ())
    times = (container.get("state", {}).get("running", {}).get("startedAt") for container in containers)
    return max((datetime.fromisoformat(time) for time in times if time), default=None)


def load_balancer_address(service: Manifest) -> str:
    """Return the load balancer's IP address or host name from a Service's status, or an empty string."""
    ingress = (service.get("status", {}).get("loadBalancer") or {}).get("ingress") or []
    return str(ingress[0].get("ip") or ingress[0].get("hostname") or "") if ingress else ""


def secret_text(secret: Manifest | None, key: str) -> str:
    """Return the value of a Secret's key, or an empty string if the value is missing or not text."""
    try:
        return base64.b64decode(secret["data"][key]).decode() if secret else ""
    except (KeyError, binascii.Error, UnicodeDecodeError):
        return ""


def create_release_labels(revision: int, description: str) -> dict[str, str]:
    """Return the labels that describe a Helm revision.

    One label contains the revision's number, because later revisions can inherit the labels.
    """
    return {REVISION_LABEL: str(revision), DESCRIPTION_LABEL: re.sub(r"[^\w.-]", ".", description)[:MAX_LABEL]}


def get_release_description(metadata: Manifest) -> str | None:
    """Return the description of a Helm revision from the metadata of its Secret, or None if meshkit didn't label it."""
    labels = metadata.get("labels") or {}
    if labels.get(REVISION_LABEL) != labels.get("version") or DESCRIPTION_LABEL not in labels:
        return None
    return str(labels[DESCRIPTION_LABEL]).replace(".", " ")


def get_value(values: Any, path: str) -> Any:
    """Return a value by its dotted path, or None."""
    for key in path.split("."):
        values = values.get(key) if isinstance(values, Mapping) else None
    return values


def create_namespace(name: str) -> Manifest:
    """Create the manifest of a namespace that meshkit owns."""
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": MANAGED}}


def find_difference(wanted: Any, found: Any, path: str = "") -> str:
    """Return the path of the first difference, or an empty string. Omit the values, because they may be secret.

    Empty and missing fields are equal, because API servers may leave out empty fields.
    """
    if wanted == found:
        return ""
    if isinstance(wanted, Mapping):
        below = found if isinstance(found, Mapping) else {}
        inner = (find_difference(value, below.get(key), f"{path}.{key}") for key, value in wanted.items())
        return next(filter(None, inner), "")
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        pairs = zip(wanted, found, strict=True)
        inner = (find_difference(mine, theirs, f"{path}.{number}") for number, (mine, theirs) in enumerate(pairs))
        return next(filter(None, inner), "")
    return path.lstrip(".") if wanted or found else ""


def create_patch(old: Any, new: Any) -> Any:
    """Return the merge patch that turns one value into another."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {key: create_patch(old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}


def merge_values(base: Mapping[str, Any], over: Mapping[str, Any]) -> dict[str, Any]:
    """Merge ``over`` into ``base`` as Helm does: merge mappings and replace other values."""
    merged = dict(base)
    for key, value in over.items():
        below = merged.get(key)
        merged[key] = merge_values(below, value) if isinstance(below, Mapping) and isinstance(value, Mapping) else value
    return merged
