"""Read the objects of a cluster, and the files and logs of its containers, with whatever rights the user has.

Many users may read only their own namespace, and a trace must still tell them what it can. ``Objects`` reads each
object once, tells a missing object from an unreadable one, and records what the user may not read. A file or a log
that can't be read is empty.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.protocols.header_fields import Fields
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.common.container_readings import HIDDEN
from meshkit.diagnosis.trace.plain.request_headers import hide_values

STAND_IN_LABEL = "meshkit.dev/stand-in"
NODE_FIELDS = ("metadata.name", "spec.podCIDRs", "status.addresses")
WORKLOADS = ("Deployment", "StatefulSet", "daemonsets.v1.apps", "Job")


class Objects:
    """A snapshot of a cluster. ``namespace`` is searched if the user may not search all namespaces."""

    def __init__(self, kube: Kube, namespace: str, unavailable: dict[str, str]) -> None:
        self.kube = kube
        self.context = kube.context
        self.namespace = namespace
        self.is_partial = False
        self._unavailable = unavailable
        self._known: dict[object, Any] = {}
        self._is_unreachable = False

    def list(self, kind: str, namespace: str = "", **options: Any) -> Sequence[Manifest] | None:
        """Return objects like ``Kube.list``, or None if they can't be read. A kind without its CRD has no objects."""
        what = f"{kind.partition('.')[0]} objects in {self.context}/{namespace}".rstrip("/")
        key = kind, namespace, str(options)
        found: Sequence[Manifest] | None = self._read(key, what, lambda: self.kube.list(kind, namespace, **options))
        return found

    def list_custom(self, kind: str, namespace: str = "") -> Sequence[Manifest] | None:
        """Return the objects of an optional API group. RBAC would also deny lists of kinds that don't exist."""
        groups = self._read("groups", f"API groups of {self.context}", self.kube.api_groups)
        return self.list(kind, namespace) if groups is None or kind.split(".", 2)[2] in groups else ()

    def search(self, kind: str, **options: Any) -> Sequence[Manifest]:
        """Return the objects of all namespaces, or else of the own namespace."""
        if (found := self.list(kind, **options)) is None:
            self.is_partial = True
            return self.list(kind, self.namespace, **options) or ()
        return found

    def get(self, kind: str, name: str, namespace: str = "") -> Manifest | None:
        """Return an object, an empty dictionary if it doesn't exist, or None if it can't be read."""
        ref = Ref(kind, name, namespace)
        found: Manifest | None = self._read(ref, f"{ref} in {self.context}", lambda: self.kube.get(ref) or {})
        return found

    def has_secret(self, name: str, namespace: str) -> bool | None:
        """Return whether a Secret exists, or None if that can't be read. Read no Secret's data."""
        what = f"names of the Secrets in {self.context}/{namespace}"
        found = self._read(what, what, lambda: self.kube.list_metadata("Secret", namespace))
        return None if found is None else any(each["name"] == name for each in found)

    def list_pods(self, namespace: str, labels: Manifest) -> Sequence[Manifest] | None:
        """Return the pods with these labels, without finished pods and stand-ins."""
        selector = ",".join([*(f"{key}={value}" for key, value in labels.items()), f"!{STAND_IN_LABEL}"])
        return self.list("Pod", namespace, selector=selector, fields="status.phase!=Succeeded,status.phase!=Failed")

    def list_nodes(self) -> Sequence[Manifest]:
        """Return the names, pod ranges and addresses of the nodes."""
        return self.list("Node", only=NODE_FIELDS) or ()

    def list_ranges(self) -> Sequence[str]:
        """Return the address ranges of the pods and the Services."""
        ranges = [cidr for node in self.list_nodes() for cidr in get_value(node, "spec.podCIDRs") or ()]
        services = self.list("servicecidrs.v1.networking.k8s.io") or ()
        return [*ranges, *(cidr for each in services for cidr in each["spec"]["cidrs"])]

    def get_node_addresses(self) -> dict[str, str]:
        """Return the name of the node for each IP address."""
        return {
            each["address"]: node["metadata"]["name"]
            for node in self.list_nodes()
            for each in node["status"].get("addresses") or ()
            if each["type"].endswith("IP")
        }

    def _read(self, key: object, what: str, read: Callable[[], Any]) -> Any:
        if key not in self._known and not self._is_unreachable:
            try:
                self._known[key] = read()
            except NotFoundError:
                self._known[key] = ()
            except MeshkitError as error:
                self._known[key] = None
                self._is_unreachable = isinstance(error, UnreachableError)
                self._unavailable[what] = "permission denied" if isinstance(error, ForbiddenError) else error.text
        return self._known.get(key)


def get_cluster(clusters: Sequence[Objects], context: str) -> Objects:
    """Return a cluster by its context."""
    return next(each for each in clusters if each.context == context)


WORKLOAD_KINDS = dict(zip(("Deployment", "StatefulSet", "DaemonSet", "Job"), WORKLOADS, strict=True))
"""The kinds of workloads, each with its name in the Kubernetes backend."""


def find_workload(objects: Objects, pod: Manifest) -> Manifest | None:
    """Return the Deployment, StatefulSet, DaemonSet or Job of a pod, or None if it has none that the user can read."""
    namespace = pod["metadata"]["namespace"]
    kind, name = get_controller(pod)
    if kind == "ReplicaSet":
        kind, name = get_controller(objects.get("ReplicaSet", name, namespace) or {})
    if kind in WORKLOAD_KINDS and (workload := objects.get(WORKLOAD_KINDS[kind], name, namespace)):
        return {**workload, "kind": kind}
    return None


def get_controller(manifest: Manifest) -> tuple[str, str]:
    """Return the kind and name of an object's controller. Other projects reuse the names of the built-in kinds."""
    for owner in manifest.get("metadata", {}).get("ownerReferences") or ():
        if owner.get("controller") and owner.get("apiVersion") in ("apps/v1", "batch/v1"):
            return owner["kind"], owner["name"]
    return "", ""


MAX_BYTES = 8 << 20
READ_S = 10.0
SHOWN_LINES = 3
MAX_LENGTH = 500


def read_output(kube: Kube, pod: Manifest, container: str, command: Sequence[str]) -> str:
    """Return the output of a command such as ``cat``, also if some files are missing. After other errors, return ''."""
    data = bytearray()
    try:
        with kube.exec(get_name(pod), pod["metadata"]["namespace"], container, command) as execution:
            for chunk in execution.chunks(time.monotonic() + READ_S):
                data += chunk
                if len(data) > MAX_BYTES:
                    return ""
    except MeshkitError as error:
        if "cat: " not in error.detail:  # the rest of the message depends on the container's language
            return ""
    return data.decode(errors="replace")


def read_log(kube: Kube, pod: Manifest, container: str, since_s: float) -> list[str]:
    """Return the recent lines of a container's log, or no lines if the log can't be read."""
    with suppress(MeshkitError):
        log = kube.history(get_name(pod), pod["metadata"]["namespace"], container, since_s)
        return [line.partition(" ")[2] for line in log.splitlines()]
    return []


def quote_lines(lines: Sequence[str], headers: Fields) -> list[str]:
    """Return the last lines without secrets. Of lines that differ only in numbers, keep the last one."""
    distinct: dict[str, str] = {}
    for line in reversed(lines):
        if line.strip() and len(distinct) < SHOWN_LINES:
            distinct.setdefault(re.sub(r"\d+", "", HIDDEN.sub("", line)), line)
    return [shorten(HIDDEN.sub("", hide_values(each, headers)), MAX_LENGTH) for each in reversed(distinct.values())]
