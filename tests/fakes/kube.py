"""Simulate a Kubernetes cluster with load balancers and with workloads that become ready."""

from __future__ import annotations

import itertools
import threading
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from fakes import objects, workloads
from fakes.agent import Agents
from fakes.balancer import Balancer
from fakes.captures import Captures
from fakes.clock import FakeClock
from fakes.definitions import DEFINITION, Kinds
from fakes.faults import Faults
from fakes.loopback import Loopback
from fakes.nodes import Nodes
from fakes.objects import copied
from fakes.volumes import SecretVolumes
from fakes.workloads import Rollout
from meshkit.base.errors import ConflictError, MeshkitError, NoResponseError, NotFoundError, UnreachableError
from meshkit.clusters.backends.client_protocols import Execution, Manifest, Permission, Ref, Reply
from meshkit.clusters.backends.kube_client import METADATA_FIELDS, keep_fields
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.mesh.federation.mesh_components import DRAINING_LABEL

Key = tuple[str, str, str]
Answer = Callable[[str, int, str], tuple[int, str] | None]
"""A function that returns the response of a pod's port for a path, or None to close the connection."""

Admission = Callable[[Manifest, Manifest | None], None]
"""A function that is called before each write with the new and the old object.

It can raise an error to reject the write.
"""

NAMESPACE_LINGERS = 2
"""Number of times that a deleted namespace can be read before it disappears."""


@dataclass
class LoadBalancers:
    """The addresses that the cloud gives to Services of type LoadBalancer.

    With empty ``ip`` and ``hostname``, Services never get an address.
    """

    ip: str = "203.0.113.1"
    hostname: str = ""
    polls: int = 0

    def look(self) -> list[Manifest]:
        """Return the ingress for a Service's status. The ingress is empty for the first ``polls`` calls."""
        if self.polls > 0:
            self.polls -= 1
            return []
        return [{"hostname": self.hostname}] if self.hostname else [{"ip": self.ip}] if self.ip else []


class FakeCluster:
    """``base.Kube`` for a cluster in memory. A new cluster has namespaces, a node and a StorageClass."""

    def __init__(self, context: str = "aks", clock: FakeClock | None = None, *, skew_s: float = 0.0) -> None:
        self._context = context
        self._time = clock or FakeClock()
        self.lock = threading.RLock()
        self._versions = itertools.count(1)
        self._objects: dict[Key, Manifest] = {}
        self._applied: dict[Key, Manifest] = {}
        self._lingering: dict[str, int] = {}
        self.faults = Faults(context, self._time)
        self.skew_s = skew_s
        self.gitversion = "v1.34.4"
        self.extension_kinds: list[str] = []  # of extension API servers, as plural.version.group
        self.groups = {"apps", "batch", "networking.k8s.io", "policy", "rbac.authorization.k8s.io", "storage.k8s.io"}
        self.load_balancers = LoadBalancers()
        self.rollouts: dict[Key, Rollout] = {}
        self.pod_logs: dict[tuple[str, str], str] = {}
        self.answer: Answer | None = None
        self.agents = Agents()
        self.proxies: Any = None
        self.balancer = Balancer(self)
        self.captures = Captures()
        self.nodes = Nodes(self, self._time)
        self.loopback = Loopback(context)
        self.volumes = SecretVolumes(self, self._time)
        self.admission: Admission | None = None
        self.validators: list[Callable[[Manifest], None]] = []
        self.controllers: list[Callable[[], None]] = []
        for name in ("default", "kube-system"):
            self.put({"kind": "Namespace", "metadata": {"name": name}})
        self.put(
            {
                "kind": "Node",
                "metadata": {"name": f"{context}-node"},
                "spec": {"providerID": f"meshkit-lab://{context}"},
                "status": {"allocatable": {"cpu": "4", "memory": "8Gi"}},
            }
        )
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        self.put({"kind": "StorageClass", "metadata": {"name": "standard", "annotations": default}})

    # Methods for tests, which bypass the API.

    def put(self, manifest: Manifest) -> Manifest:
        """Create or replace an object without checking permissions, faults or its namespace."""
        if manifest["kind"] == "Namespace":
            manifest = {"apiVersion": "v1"} | manifest  # as from a real API server; owner references need it
        with self.lock:
            return copied(self._store(_key(manifest), manifest))

    def remove(self, ref: Ref) -> None:
        """Delete an object and the objects that it owns."""
        with self.lock:
            self._remove((ref.kind, ref.namespace, ref.name))

    def find(self, ref: Ref) -> Manifest | None:
        """Return an object like ``get``, but ignore faults and don't advance the start of workloads."""
        with self.lock:
            return copied(self.held(ref))

    def held(self, ref: Ref) -> Manifest | None:
        """Return the stored object, which the caller must not change."""
        return self._objects.get((ref.kind, ref.namespace, ref.name))

    def every(self, kind: str) -> list[Manifest]:
        """Return all objects of a kind. Ignore faults and don't advance the start of workloads."""
        with self.lock:
            return [copied(self._objects[key]) for key in sorted(key for key in self._objects if key[0] == kind)]

    def everything(self) -> list[str]:
        """Return all objects as ``kind namespace/name``, sorted."""
        return sorted(f"{kind} {namespace}/{name}" for kind, namespace, name in self._objects)

    def list_lasting(self, namespace: str) -> list[str]:
        """Return the objects in a namespace except for events, which Kubernetes deletes after an hour."""
        return [each for each in self.everything() if f" {namespace}/" in each and not each.startswith("Event ")]

    def terminate(self, namespace: str) -> None:
        """Start to delete a namespace that a finalizer keeps."""
        with self.lock:
            self._objects["Namespace", "", namespace]["status"] = {"phase": "Terminating"}

    @property
    def time(self) -> datetime:
        """Return the time according to the cluster's clock."""
        return (self._time.now() + timedelta(seconds=self.skew_s)).replace(microsecond=0)

    # base.Kube

    @property
    def context(self) -> str:
        return self._context

    @property
    def server(self) -> str:
        return f"https://{self._context}.example:6443"

    def version(self) -> str:
        self.faults.check("get", "version")
        return self.gitversion

    def api_groups(self) -> frozenset[str]:
        self.faults.check("get", "apis")
        return frozenset(self.groups)

    def list_namespaced_kinds(self, group: str, version: str) -> Sequence[str]:
        self.faults.check("get", f"{group}/{version}")
        known = (f"{plural}.{version}.{group}" for api, plural in KINDS.values() if api == f"{group}/{version}")
        return [*known, *(kind for kind in self.extension_kinds if kind.endswith(f".{version}.{group}"))]

    def clock(self) -> datetime:
        self.faults.check("get", "version")
        return self.time

    def can(self, permission: Permission) -> bool:
        self.faults.check("create", "selfsubjectaccessreviews")
        return self.faults.allows(permission.verb, permission.resource)

    def request_token(self, account: str, namespace: str, audience: str) -> str:
        self.faults.check("create", "serviceaccounts/token")
        return f"{namespace}:{account}:{audience}"

    def get(self, ref: Ref) -> Manifest | None:
        ref = self._plain(ref)
        self.faults.check("get", objects.resource_of(ref.kind))
        with self.lock:
            self._settle(ref.kind, ref.namespace, ref.name)
            return self.find(ref)

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        kind = self._plain(Ref(kind, "")).kind
        self.faults.check("list", objects.resource_of(kind))
        with self.lock:
            if kind not in self.extension_kinds:
                self._kinds().require(kind)
            self._settle(kind, namespace, "")
            chosen = [
                copied(manifest)
                for (found, where, _), manifest in sorted(self._objects.items())
                if found == kind and namespace in ("", where) and objects.matches(manifest, selector, fields)
            ]
        # The API server omits these fields in lists.
        return [
            keep_fields({k: v for k, v in item.items() if k not in ("kind", "apiVersion")}, only) for item in chosen
        ]

    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        return [item["metadata"] for item in self.list(kind, namespace, selector=selector, only=METADATA_FIELDS)]

    def validate(self, manifest: Manifest) -> None:
        self.faults.check("create", objects.resource_of(manifest["kind"]))
        with self.lock:
            self._require_new(manifest)
        for validator in self.validators:
            validator(copied(manifest))

    def locate(self, manifest: Manifest, namespace: str) -> Ref | None:
        kind, metadata = manifest["kind"], manifest["metadata"]
        if kind not in KINDS:
            return None
        return Ref(kind, metadata["name"], "" if kind == "Namespace" else metadata.get("namespace") or namespace)

    def preview_patch(self, ref: Ref, body: Manifest) -> Manifest:
        self.faults.check("patch", objects.resource_of(ref.kind))
        return objects.merge_patch(self.find(ref), body)

    def create(self, manifest: Manifest) -> Manifest:
        self.faults.check("create", objects.resource_of(manifest["kind"]))
        with self.lock:
            self._require_new(manifest)
            self._admit(manifest, None)
            return copied(self._store(_key(manifest), manifest))

    def apply(self, manifest: Manifest) -> Manifest:
        self.faults.check("apply", objects.resource_of(manifest["kind"]))
        key = _key(manifest)
        with self.lock:
            self._require_namespace(key)
            found = self._objects.get(key, {})
            left = objects.without(found, self._applied.get(key, {}), manifest)
            self._applied[key] = copied(manifest)
            return copied(self._store(key, objects.merge(left, manifest)))

    def patch(self, ref: Ref, body: Manifest, *, subresource: str = "") -> Manifest:
        ref = self._plain(ref)
        resource = objects.resource_of(ref.kind)
        self.faults.check("patch", f"{resource}/{subresource}" if subresource == "ephemeralcontainers" else resource)
        key = (ref.kind, ref.namespace, ref.name)
        with self.lock:
            found = self._objects.get(key)
            if found is None:
                raise NotFoundError(f'{self._context}: {objects.resource_of(ref.kind)} "{ref.name}" not found')
            asked = body.get("metadata", {}).get("resourceVersion")
            if asked not in (None, found["metadata"]["resourceVersion"]):
                raise ConflictError(f"{ref} has been modified; apply to the latest version", scope=self._context)
            changed = {k: v for k, v in body.items() if (k == "status") == (subresource == "status")}
            if subresource == "ephemeralcontainers":
                changed |= {"status": self.captures.admit(self._context, found, body)}
            if not subresource:
                self._admit(objects.merge_patch(found, changed), found)
            patched = copied(self._store(key, objects.merge_patch(found, changed)))
            if patched["metadata"].get("deletionTimestamp") and not patched["metadata"].get("finalizers"):
                self._remove(key)
            return patched

    def delete(self, ref: Ref, *, version: str = "") -> bool:
        ref = self._plain(ref)
        self.faults.check("delete", objects.resource_of(ref.kind))
        key = (ref.kind, ref.namespace, ref.name)
        with self.lock:
            if key not in self._objects:
                return False
            if version not in ("", self._objects[key]["metadata"]["resourceVersion"]):
                raise ConflictError(
                    f"{ref}: the ResourceVersion in the precondition does not match", scope=self._context
                )
            if self._objects[key]["metadata"].get("finalizers"):
                self._objects[key]["metadata"].setdefault("deletionTimestamp", self._stamp())
            elif ref.kind == "Namespace":
                self._empty(ref.name)
            else:
                self._remove(key)
            return True

    def logs(self, pod: str, namespace: str, container: str, *, lines: int = 20) -> str:
        self.faults.check("get", "pods/log")
        if self.find(Ref("Pod", pod, namespace)) is None:
            return ""
        self.nodes.require(pod, namespace)
        return "".join(self.pod_logs.get((pod, container), "").splitlines(keepends=True)[-lines:])

    def history(self, pod: str, namespace: str, container: str, since_s: float, *, previous: bool = False) -> str:
        del since_s
        self.faults.check("get", "pods/log")
        if self.find(Ref("Pod", pod, namespace)) is None:
            return ""
        lines = self.pod_logs.get((pod, f"{container} before" if previous else container), "").splitlines(keepends=True)
        return "".join(f"2026-01-01T00:00:00Z {line}" for line in lines)

    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        self.faults.check("forward", "pods/portforward")
        self._require_pod(pod, namespace)
        if pod.startswith("meshkit-proxy"):
            return self.proxies(namespace, path)
        where = f"port {port} of pod {pod}"
        if self.answer is None:
            raise UnreachableError(f"can't reach {where}", detail="connection refused", scope=self._context)
        if (response := self.answer(pod, port, path)) is None:
            raise NoResponseError(f"{where} closed the connection without a response", scope=self._context)
        return response

    @contextmanager
    def exec(self, pod: str, namespace: str, container: str, command: Sequence[str]) -> Iterator[Execution]:
        self.faults.check("exec", "pods/exec")
        self._require_pod(pod, namespace)
        if command[0] == "sha256sum":
            yield self.volumes.run_sha256sum(pod, namespace, command[1])
            return
        if container in {state["name"] for state in self._containers(pod, namespace, "ephemeralContainerStatuses")}:
            with self.captures.run(pod, command) as execution:
                yield execution
            return
        assert container in {state["name"] for state in self._containers(pod, namespace, "containerStatuses")}
        if command[0] == "curl":
            yield self.balancer.connect(command)
            return
        if command[0] == "cat":
            yield self.loopback.sockets(pod)
            return
        with self.agents.run(command) as execution:
            yield execution

    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        self.faults.check("forward", "pods/portforward")
        self._require_pod(pod, namespace)
        return [self.loopback.get(pod, port, path) for path in paths]

    def loopback_send(  # noqa: PLR0913 - a pod's port, a message and when to stop reading
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        del until_closed  # the replies have only one part
        self.faults.check("forward", "pods/portforward")
        self._require_pod(pod, namespace)
        return self.loopback.send(pod, port, payload, timeout_s)

    @contextmanager
    def forward(self, pod: str, namespace: str, port: int, *, local_port: int = 0) -> Iterator[int]:
        self.faults.check("forward", "pods/portforward")
        self._require_pod(pod, namespace)
        yield local_port or 10_000 + port

    # Internal rules.

    def _kinds(self) -> Kinds:
        return Kinds(self._context, [m for (kind, _, _), m in self._objects.items() if kind == DEFINITION])

    def _plain(self, ref: Ref) -> Ref:
        if "." not in ref.kind:
            return ref
        with self.lock:
            return replace(ref, kind=self._kinds().plain(ref.kind))

    def _admit(self, manifest: Manifest, found: Manifest | None) -> None:
        if self.admission:
            self.admission(copied(manifest), copied(found))

    def _store(self, key: Key, manifest: Manifest) -> Manifest:
        """Store an object with the API server's metadata. The version of an unchanged object stays the same."""
        manifest = copied(manifest)
        found = self._objects.get(key)
        meta = manifest["metadata"]
        before = found["metadata"] if found else {}
        meta["uid"] = before.get("uid") or str(uuid.uuid4())
        meta["creationTimestamp"] = before.get("creationTimestamp") or self._stamp()
        meta["generation"] = before.get("generation", 1)
        meta["resourceVersion"] = before.get("resourceVersion", "0")
        _add_defaults(manifest)
        if found is None or manifest.get("spec") != found.get("spec"):
            meta["generation"] = before.get("generation", 0) + 1
        if manifest != found:
            meta["resourceVersion"] = str(next(self._versions))
        self._objects[key] = manifest
        return manifest

    def settle(self, kind: str, namespace: str, name: str) -> None:
        """Advance the start of a workload, for callers that only read its pods."""
        with self.lock:
            self._settle(kind, namespace, name)

    def _settle(self, kind: str, namespace: str, name: str) -> None:
        """Simulate what controllers do before these objects are read."""
        for controller in self.controllers:
            controller()
        for definition in self._kinds().terminating():
            self._clean_up(definition)
        for key in [k for k in self._objects if k[0] == kind and namespace in ("", k[1]) and name in ("", k[2])]:
            manifest = self._objects[key]
            if kind in workloads.WORKLOADS:
                self._roll_out(key, manifest)
            elif kind == "Service" and manifest["spec"].get("type") == "LoadBalancer":
                if not manifest["status"]["loadBalancer"].get("ingress"):
                    manifest["status"] = {"loadBalancer": {"ingress": self.load_balancers.look()}}
            elif kind == "Namespace" and key[2] in self._lingering:
                self._lingering[key[2]] -= 1
                if self._lingering[key[2]] <= 0:
                    del self._lingering[key[2]], self._objects[key]

    def _clean_up(self, kind: str) -> None:
        """Delete all objects of a kind whose CRD is being deleted, and then the CRD."""
        for key in [key for key in self._objects if key[0] == kind]:
            self.delete(Ref(*(key[0], key[2], key[1])))
        if not any(key[0] == kind for key in self._objects):
            names = [k for k, m in self._objects.items() if k[0] == DEFINITION and m["spec"]["names"]["kind"] == kind]
            for key in names:
                self._remove(key)

    def _roll_out(self, key: Key, manifest: Manifest) -> None:
        rollout = self.rollouts.get(key, Rollout())
        reason = rollout.look()
        manifest["status"] = workloads.status(manifest, reason)
        owned = {k: m for k, m in self._objects.items() if k[0] == "Pod" and _owned_by(m, manifest["metadata"]["uid"])}
        # A ReplicaSet replaces pods that no longer have its labels.
        detached = {pod[2] for pod, found in owned.items() if DRAINING_LABEL in found["metadata"]["labels"]}
        names = [f"{name}-new" if name in detached else name for name in workloads.pod_names(manifest)]
        for pod in owned:
            if pod[2] not in {*names, *detached}:
                self._remove(pod)
        for name in names:
            pod = workloads.pod(manifest, name, reason, rollout.changes)
            self.nodes.place(pod, manifest)
            self._store(_key(pod), pod)

    def _require_namespace(self, key: Key) -> None:
        if not key[1]:
            return
        namespace = self._objects.get(("Namespace", "", key[1]))
        if namespace is None:
            raise NotFoundError(f'{self._context}: namespaces "{key[1]}" not found')
        if namespace["status"]["phase"] == "Terminating" and key not in self._objects:
            raise MeshkitError(
                f"namespace {key[1]} is being deleted",
                hint="wait until the namespace is deleted, then run the command again",
                scope=self._context,
            )

    def _require_new(self, manifest: Manifest) -> None:
        key = _key(manifest)
        self._kinds().require_lasting(manifest["kind"])
        self._require_namespace(key)
        if key in self._objects:
            raise ConflictError(f'{self._context}: {objects.resource_of(key[0])} "{key[2]}" already exists')

    def _require_pod(self, pod: str, namespace: str) -> None:
        if self.find(Ref("Pod", pod, namespace)) is None:
            raise NotFoundError(f'{self._context}: pods "{pod}" not found')
        self.nodes.require(pod, namespace)

    def _containers(self, pod: str, namespace: str, part: str) -> Sequence[Manifest]:
        found = self.find(Ref("Pod", pod, namespace)) or {}
        states: Sequence[Manifest] = found.get("status", {}).get(part, ())
        return states

    def _empty(self, namespace: str) -> None:
        """Start to delete a namespace. Its objects disappear immediately, and the namespace disappears later."""
        for key in [k for k in self._objects if k[1] == namespace]:
            self._objects.pop(key, None)
        self._objects["Namespace", "", namespace]["status"] = {"phase": "Terminating"}
        self._lingering.setdefault(namespace, NAMESPACE_LINGERS)

    def _remove(self, key: Key) -> None:
        gone = self._objects.pop(key, None)
        self._applied.pop(key, None)
        if gone:
            uid = gone["metadata"]["uid"]
            for owned in [k for k, m in self._objects.items() if _owned_by(m, uid)]:
                self._remove(owned)

    def _stamp(self) -> str:
        return self._time.now().strftime("%Y-%m-%dT%H:%M:%SZ")


def _key(manifest: Manifest) -> Key:
    meta = manifest["metadata"]
    return manifest["kind"], meta.get("namespace", ""), meta["name"]


def _owned_by(manifest: Manifest, uid: str) -> bool:
    return any(owner["uid"] == uid for owner in manifest["metadata"].get("ownerReferences") or ())


def _add_defaults(manifest: Manifest) -> None:
    """Add defaults of the API server."""
    kind = manifest["kind"]
    if kind == "Namespace":
        manifest.setdefault("status", {"phase": "Active"})
    elif kind == "Secret":
        manifest.setdefault("type", "Opaque")
    elif kind == "Service":
        manifest["spec"].setdefault("clusterIP", "10.43.0.10")
        manifest["spec"].setdefault("sessionAffinity", "None")
        manifest.setdefault("status", {"loadBalancer": {}})
    elif kind in workloads.WORKLOADS:
        manifest["spec"].setdefault("replicas", 1)
        manifest.setdefault("status", {})


__all__ = ["Answer", "FakeCluster", "LoadBalancers", "Rollout"]
