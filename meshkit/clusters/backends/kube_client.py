"""Call the Kubernetes API with the settings of a kubeconfig context.

Requests and responses are plain JSON, because the official library's model classes take much memory. For the same
reason, lists are read page by page, and keep only the fields that the caller needs.
https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import asdict, replace
from datetime import datetime
from typing import Any
from urllib.parse import quote, urlencode

import urllib3

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends import kube_errors, kube_requests, kubeconfig_login
from meshkit.clusters.backends.api_server import JSON, Request
from meshkit.clusters.backends.client_protocols import Execution, Manifest, Permission, Ref, Reply
from meshkit.clusters.backends.kube_errors import ExpiredError
from meshkit.clusters.backends.kube_paths import KINDS, build_path
from meshkit.clusters.backends.kube_requests import Requests
from meshkit.clusters.backends.pod_channels import Exec, Forward, PodChannel

FIELD_MANAGER = "meshkit"
MERGE_PATCH = "application/merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"
MIN_TOKEN_S = 600

# The maximum number of lines and bytes that history returns, and the number of bytes to read at a time. The API's
# limitBytes would keep the oldest lines.
HISTORY_LINES = 20_000
HISTORY_BYTES = 2 << 20
REMOVED_LOG = "unable to retrieve container logs for "
"""The start of the text that a kubelet sends with status 200 instead of the log of a removed container."""
CHUNK_BYTES = 1 << 16

PAGE = 250
SMALL_PAGE = 50
LARGE_KINDS = frozenset({"ConfigMap", "CustomResourceDefinition", "Secret"})
"""Kinds whose objects often have hundreds of kilobytes, and which therefore get small pages."""

_METADATA_KEYS = (
    *("name", "namespace", "uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp"),
    *("labels", "annotations", "ownerReferences", "finalizers"),
)
METADATA_FIELDS = tuple(f"metadata.{key}" for key in _METADATA_KEYS)
"""The fields that ``list_metadata`` returns. It omits managedFields, which is often half of an object."""

RESTARTS = 2
METADATA = f"{JSON};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,{JSON}"

ReadPage = Callable[[dict[str, str], str], Manifest]
"""A function that requests a page with these query parameters and this media type."""


def read_list(read_page: ReadPage, kind: str, only: Sequence[str]) -> list[Manifest]:
    """Return the objects of all pages. Start again if the API server has discarded the list's version."""
    for _ in range(RESTARTS):
        try:
            return _read_pages(read_page, kind, only)
        except ExpiredError:
            continue
    return _read_pages(read_page, kind, only)


def keep_fields(value: Any, paths: Sequence[str]) -> Any:
    """Return a value with only the fields at these paths, such as ``spec.ports.port``. No paths keep all fields."""
    if isinstance(value, list) and paths:
        return [keep_fields(item, paths) for item in value]
    if not isinstance(value, dict) or not paths:
        return value
    below: dict[str, list[str]] = {}
    for path in paths:
        key, _, rest = path.partition(".")
        below.setdefault(key, []).append(rest)
    return {key: keep_fields(value[key], rest if all(rest) else ()) for key, rest in below.items() if key in value}


def _read_pages(read_page: ReadPage, kind: str, only: Sequence[str]) -> list[Manifest]:
    accept = METADATA if {path.partition(".")[0] for path in only} == {"metadata"} else JSON
    query = {"limit": str(SMALL_PAGE if kind in LARGE_KINDS else PAGE)}
    items: list[Manifest] = []
    while True:
        page = read_page(query, accept)
        items += keep_fields(page.pop("items") or [], only)  # null in an empty list of metadata
        if not (token := (page.get("metadata") or {}).get("continue")):
            return items
        query["continue"] = token


class KubeClient:
    """A Kubernetes client for one kubeconfig context."""

    def __init__(self, context: str, kubeconfig_path: str | None = None, *, person: bool = True) -> None:
        """Load the kubeconfig context. ``person`` is whether the login may prompt the user."""
        self._context = context
        self._api = kubeconfig_login.load(context, kubeconfig_path, person=person)
        self._requests = Requests(context, self._api)
        self._resources: dict[tuple[str, str], Manifest] = {}

    @property
    def context(self) -> str:
        return self._context

    @property
    def server(self) -> str:
        return self._api.endpoint.url

    def version(self) -> str:
        return str(self._requests.json("GET", "/version").get("gitVersion", ""))

    def api_groups(self) -> frozenset[str]:
        return frozenset(str(group["name"]) for group in self._requests.json("GET", "/apis").get("groups") or ())

    def list_namespaced_kinds(self, group: str, version: str) -> Sequence[str]:
        listed = self._requests.json("GET", f"/apis/{quote(group)}/{quote(version)}").get("resources") or ()
        return [
            f"{each['name']}.{version}.{group}"
            for each in listed
            if each["namespaced"] and "/" not in each["name"] and {"list", "delete"} <= {*(each.get("verbs") or ())}
        ]

    def clock(self) -> datetime:
        return self._requests.read_clock()

    def can(self, permission: Permission) -> bool:
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": asdict(permission)},
        }
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        answer = self._requests.json("POST", path, review, is_idempotent=True)
        return bool(answer["status"]["allowed"])

    def request_token(self, account: str, namespace: str, audience: str) -> str:
        body = {"spec": {"audiences": [audience], "expirationSeconds": MIN_TOKEN_S}}
        path = build_path("ServiceAccount", namespace, account, "token")
        return str(self._requests.json("POST", path, body, is_idempotent=True)["status"]["token"])

    def get(self, ref: Ref) -> Manifest | None:
        try:
            return self._requests.json("GET", build_path(ref.kind, ref.namespace, ref.name))
        except NotFoundError:
            return None

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        chosen = {name: value for name, value in (("labelSelector", selector), ("fieldSelector", fields)) if value}

        def read_page(query: dict[str, str], accept: str) -> Manifest:
            page = self._requests.json("GET", build_path(kind, namespace), query=chosen | query, accept=accept)
            if "items" not in page:
                raise kube_errors.create_response_error(self._context, self.server, b"the list has no items")
            return page

        return read_list(read_page, kind, only)

    def list_metadata(self, kind: str, namespace: str = "", *, selector: str = "") -> Sequence[Manifest]:
        found = self.list(kind, namespace, selector=selector, only=METADATA_FIELDS)
        return [item["metadata"] for item in found]

    def validate(self, manifest: Manifest) -> None:
        self._requests.json(
            "POST", self._find_path(manifest), manifest, query={"fieldManager": FIELD_MANAGER, "dryRun": "All"}
        )

    def locate(self, manifest: Manifest, namespace: str) -> Ref | None:
        key = api, kind = manifest["apiVersion"], manifest["kind"]
        group, _, version = api.rpartition("/")
        if key not in self._resources:
            with suppress(NotFoundError):
                listed = (
                    self._requests.json("GET", f"/{'apis' if group else 'api'}/{quote(api)}").get("resources") or ()
                )
                self._resources |= {(api, each["kind"]): each for each in listed if "/" not in each["name"]}
        if not (found := self._resources.get(key)):
            return None
        return Ref(
            kind if KINDS.get(kind) == (api, found["name"]) else f"{found['name']}.{version}.{group}",
            manifest["metadata"]["name"],
            manifest["metadata"].get("namespace") or namespace if found["namespaced"] else "",
        )

    def preview_patch(self, ref: Ref, body: Manifest) -> Manifest:
        path = build_path(ref.kind, ref.namespace, ref.name)
        query = {"fieldManager": FIELD_MANAGER, "dryRun": "All"}
        return self._requests.json("PATCH", path, body, query=query, content_type=MERGE_PATCH)

    def create(self, manifest: Manifest) -> Manifest:
        request = Request("POST", self._find_path(manifest), manifest, query={"fieldManager": FIELD_MANAGER})
        if not (name := manifest["metadata"].get("name")):  # a second request would generate a second name
            return self._requests.parse(self._requests.send(request))
        return kube_requests.complete_write(self._requests, request, f"{request.path}/{quote(name, safe='')}")

    def _find_path(self, manifest: Manifest) -> str:
        """Return the path at which an object of any kind is created."""
        kind = manifest["kind"]
        namespace = manifest["metadata"].get("namespace", "")
        if kind not in KINDS or manifest.get("apiVersion") not in (None, KINDS[kind][0]):
            if not (ref := self.locate(manifest, namespace)):
                raise NotFoundError(f"the cluster has no kind {kind} in {manifest['apiVersion']}", scope=self._context)
            kind = ref.kind
        return build_path(kind, namespace)

    def apply(self, manifest: Manifest) -> Manifest:
        meta = manifest["metadata"]
        path = build_path(manifest["kind"], meta.get("namespace", ""), meta["name"])
        query = {"fieldManager": FIELD_MANAGER, "force": "true"}
        return self._patch(Request("PATCH", path, manifest, query=query, content_type=APPLY_PATCH))

    def patch(self, ref: Ref, body: Manifest, *, subresource: str = "") -> Manifest:
        path = build_path(ref.kind, ref.namespace, ref.name, subresource)
        query = {"fieldManager": FIELD_MANAGER}
        return self._patch(Request("PATCH", path, body, query=query, content_type=MERGE_PATCH))

    def _patch(self, request: Request) -> Manifest:
        if "resourceVersion" in request.body.get("metadata", {}):
            return kube_requests.complete_write(self._requests, request, request.path)
        return self._requests.parse(self._requests.send(replace(request, is_idempotent=True)))

    def delete(self, ref: Ref, *, version: str = "") -> bool:
        options: Manifest = {"propagationPolicy": "Background"}
        if version:
            options["preconditions"] = {"resourceVersion": version}
        return kube_requests.complete_delete(
            self._requests, Request("DELETE", build_path(ref.kind, ref.namespace, ref.name), options)
        )

    def logs(self, pod: str, namespace: str, container: str, *, lines: int = 20) -> str:
        query = {"container": container, "tailLines": str(lines)}
        try:
            response = self._requests.send(Request("GET", build_path("Pod", namespace, pod, "log"), query=query))
        except UnreachableError:
            raise
        except MeshkitError:
            return ""  # 400 before the container starts, 404 if the pod does not exist
        return response.data.decode(errors="replace")

    @repeated
    def history(self, pod: str, namespace: str, container: str, since_s: float, *, previous: bool = False) -> str:
        query = {
            "container": container,
            "sinceSeconds": str(max(1, math.ceil(since_s))),
            "timestamps": "true",
            "tailLines": str(HISTORY_LINES),
            "previous": str(previous).lower(),
        }
        try:
            response = self._requests.send(
                Request("GET", build_path("Pod", namespace, pod, "log"), query=query), stream=True
            )
        except (UnreachableError, ForbiddenError):
            raise
        except MeshkitError:
            return ""  # as in logs, and 400 if the container has not restarted
        try:
            log = _newest_lines(response, HISTORY_BYTES).decode(errors="replace")
        except urllib3.exceptions.HTTPError as error:
            raise kube_errors.create_transport_error(self._context, self.server, error) from error
        return "" if log.startswith(REMOVED_LOG) else log

    @repeated
    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        return self.forward(pod, namespace, port).get(path)

    def exec(
        self, pod: str, namespace: str, container: str, command: Sequence[str]
    ) -> AbstractContextManager[Execution]:
        query = [("container", container), ("stdin", "true"), ("stdout", "true"), ("stderr", "true")]
        query += [("command", word) for word in command]
        path = f"{build_path('Pod', namespace, pod, 'exec')}?{urlencode(query)}"
        return Exec(PodChannel(self._api, path, self._context, pod))

    @repeated
    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        return self.forward(pod, namespace, port).get_bodies(paths)

    def loopback_send(  # noqa: PLR0913 - a pod's port, a message and when to stop reading
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        return self.forward(pod, namespace, port).send(payload, timeout_s, until_closed=until_closed)

    def forward(self, pod: str, namespace: str, port: int, *, local_port: int = 0) -> Forward:
        path = f"{build_path('Pod', namespace, pod, 'portforward')}?ports={port}"
        return Forward(PodChannel(self._api, path, self._context, pod), port, local_port)


def _newest_lines(response: urllib3.BaseHTTPResponse, limit: int) -> bytes:
    """Return the last lines of a response, at most ``limit`` bytes, without keeping the whole response in memory."""
    newest = bytearray()
    truncated = False
    for chunk in response.stream(CHUNK_BYTES):
        newest += chunk
        truncated = truncated or len(newest) > limit
        del newest[:-limit]
    return bytes(newest.partition(b"\n")[2] or newest) if truncated else bytes(newest)
