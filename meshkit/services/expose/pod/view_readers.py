"""Keep the view up to date with Kubernetes, DNS, the other proxies and the issuers of JWTs.

The agent watches its ConfigMaps, its Secret and the EndpointSlices. It polls the Services, each peer, and the public
keys with which Envoy verifies JWTs. After an error, the last values stay in use, so that traffic continues.
"""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from urllib.parse import urlencode, urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

from meshkit.base.pod import pod_http, pod_kubernetes
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_tasks import Task
from meshkit.services.expose.pod.agent_state import MissingObjectError, SharedState
from meshkit.services.expose.pod.peer_routing import SPARE_POLL_S, USED_POLL_S, PeerReport, PeerWatcher
from meshkit.services.expose.pod.proxy_names import (
    IMPORT_LABEL,
    MEMBER_LABEL,
    PROGRAM_MAP,
    PROXY,
    PROXY_LABEL,
    SERVICE_LABEL,
    SHARED_VARIABLE,
)
from meshkit.services.expose.pod.proxy_view import Json, trim_slice

SERVICES_S = 5.0
OBJECTS_S = 30.0

SETTLED_S = 5.0
OWN_POLL_S = 2.0
"""The time for which Envoy may still load new files, and the pause between later polls of the proxy itself."""


def watch(api: str, resource: str, **selectors: str) -> Iterator[list[Json]]:
    """Yield the matching objects of this namespace at once and after each change."""
    client = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    return client.follow(client.get_path(api, resource), **selectors)


def watch_slices() -> Iterator[list[Json]]:
    """Yield the EndpointSlices of Services at once and after each change. Shared proxies serve all namespaces."""
    api = "apis/discovery.k8s.io/v1"
    selector = f"{SERVICE_LABEL},!{MEMBER_LABEL}"
    if not os.environ.get(SHARED_VARIABLE):
        return watch(api, "endpointslices", labelSelector=selector)
    client = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    return client.follow(f"/{api}/endpointslices", trim_slice, labelSelector=f"{selector},!{IMPORT_LABEL}")


def watch_data(kind: str, name: str, *keys: str) -> Iterator[Json]:
    """Yield the data of a ConfigMap or Secret. Raise ProgramError if the object or one of the keys is missing."""
    for found in watch("api/v1", f"{kind.lower()}s", fieldSelector=f"metadata.name={name}"):
        data = found[0].get("data") if found else None
        if not data or not all(data.get(key) for key in keys):
            raise MissingObjectError(kind, name)
        yield data


def list_services(**selectors: str) -> dict[str, Json]:
    """Return the specs of this namespace's matching Services by name."""
    api = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    query = urlencode({"resourceVersion": "0", **selectors})  # from the API server's cache
    found = api.request("GET", f"{api.get_path('api/v1', 'services')}?{query}")["items"]
    return {each["metadata"]["name"]: each["spec"] for each in found}


class ServiceReader:
    """Reads the Services that select the proxies. It polls, because users who expose Services may not watch them."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._due = 0.0

    def __call__(self) -> None:
        """Read the Services if that is due."""
        view = self._state.get().view
        names = {each["service"] for each in view.imports if each["service"]}
        if view.exports:
            names.add(PROXY)
        if not names or time.monotonic() < self._due:
            return
        found = list_services(labelSelector=f"{PROXY_LABEL}=true")
        if not os.environ.get(SHARED_VARIABLE):  # the controller labels all Services, and may be hundreds behind
            for name in names - found.keys():  # a chart's own Service has no label
                found |= list_services(fieldSelector=f"metadata.name={name}")
        self._state.update_view(services={name: found.get(name, {}) for name in names})
        self._due = time.monotonic() + SERVICES_S


class ObjectChecker:
    """Reports deleted objects that a running proxy doesn't read: the program of new pods, and the NetworkPolicy."""

    def __init__(self) -> None:
        self._due = 0.0

    def __call__(self) -> None:
        """Look for the objects if that is due."""
        if time.monotonic() < self._due:
            return
        if not _has_object("api/v1", "configmaps", PROGRAM_MAP):
            raise MissingObjectError("ConfigMap", PROGRAM_MAP)
        if not _has_object("apis/networking.k8s.io/v1", "networkpolicies", PROXY):
            raise MissingObjectError("NetworkPolicy", PROXY)
        self._due = time.monotonic() + OBJECTS_S


def _has_object(api: str, resource: str, name: str) -> bool:
    client = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    return client.find(client.get_path(api, f"{resource}/{name}"), accept=pod_kubernetes.ONLY_METADATA) is not None


class PeerTask(Task):
    """Polls a peer until it is removed. ``report`` is its current report in the state."""

    def __init__(self, state: SharedState, identity: str, report: PeerReport) -> None:
        super().__init__("peer", self._poll, SPARE_POLL_S, max_retry_s=USED_POLL_S)
        self._state = state
        self._identity = identity
        self._report = report
        self._watcher = PeerWatcher(identity)
        self._versions: Mapping[str, str] = {}
        self._changed_at = 0.0
        self._polled_at = 0.0

    def publish(self, error: Exception | None) -> None:
        """Close the connection after a bug, which can leave a response unread."""
        if error:
            self._watcher.close()

    def _poll(self) -> float | None:
        if self._state.get().peers.get(self._identity) is not self._report:
            self._watcher.close()
            self.stop()
            return None
        if not self._needs_poll():
            return USED_POLL_S
        latest = self._watcher.poll()
        self._state.update_peer(self._identity, before=self._report, after=latest)
        self._report = latest
        return USED_POLL_S if self._state.get().applied.is_used(self._identity) else SPARE_POLL_S

    def _needs_poll(self) -> bool:
        """Return False for most polls of the proxy itself, whose answer changes only with its Envoy's files."""
        snapshot = self._state.get()
        now = time.monotonic()
        if snapshot.versions != self._versions:
            self._versions = snapshot.versions
            self._changed_at = now
        is_settled = now - self._changed_at > SETTLED_S and not self._report.problem
        if snapshot.view.is_own(self._identity) and is_settled and now - self._polled_at < OWN_POLL_S:
            return False
        self._polled_at = now
        return True


def resolve_peers(state: SharedState) -> None:
    """Resolve the Services through which peers are reached. Envoy would do that separately for each cluster."""
    missing = []
    view = state.get().view
    for host in {peer["host"] for identity, peer in view.peers.items() if not view.is_own(identity)}:
        try:
            address = socket.gethostbyname(host)
        except OSError:
            missing.append(host)
        else:
            state.update_view(addresses={**state.get().view.addresses, host: address})
    if missing:
        raise ProgramError(f"can't resolve {', '.join(sorted(missing))}")


KEYS_S = 300.0
DOWNLOAD_S = 15.0
MAX_KEYS_BYTES = 1 << 20
MAX_REDIRECTS = 10
REDIRECTS = (301, 302, 303, 307, 308)


class KeyReader:
    """Reads the public keys of the issuers of JWTs, and repeats that every few minutes."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._keys: dict[tuple[str, str], str] = {}
        self._due: dict[tuple[str, str], float] = {}

    def __call__(self) -> None:
        """Read the keys that are missing or old."""
        exports = self._state.get().view.exports
        wanted = {each["name"]: (jwt["issuer"], jwt["keys"]) for each in exports if (jwt := each["jwt"])}
        failed = []
        for source in set(wanted.values()):
            if time.monotonic() >= self._due.get(source, 0):
                try:
                    self._keys[source] = _read_keys(*source)
                    self._due[source] = time.monotonic() + KEYS_S
                except ProgramError as error:
                    failed.append(f"{source[0]} ({error})")
                except (ValueError, LookupError, TypeError) as error:
                    failed.append(f"{source[0]} ({type(error).__name__})")
        jwks = {name: self._keys[source] for name, source in wanted.items() if source in self._keys}
        self._state.update_view(jwks=jwks)
        if failed:
            raise ProgramError(f"can't read the keys of {', '.join(failed)}")


def _read_keys(issuer: str, keys: str) -> str:
    """Return a JWKS from its text, its URL, or the issuer's OpenID configuration."""
    keys = keys or _download(f"{issuer.rstrip('/')}/.well-known/openid-configuration")["jwks_uri"]
    found = json.loads(keys) if keys.startswith("{") else _download(keys)
    if not found["keys"][0]["kty"]:  # Envoy would reject the whole listener
        raise ValueError(keys)
    return json.dumps(found, sort_keys=True)


def _download(url: str) -> Json:
    """Return a JSON object. Follow redirects, and use the HTTP proxy that some clusters set for all pods."""
    deadline = time.monotonic() + DOWNLOAD_S
    for _ in range(MAX_REDIRECTS + 1):
        if not url.startswith("https://"):
            raise ProgramError("a URL does not start with https://")
        response = pod_http.request(
            url,
            headers={"User-Agent": PROXY},
            proxy="" if proxy_bypass(urlsplit(url).netloc) else getproxies().get("https", ""),
            timeout_s=deadline - time.monotonic(),
            limit=MAX_KEYS_BYTES,
        )
        if response.status == HTTPStatus.OK:
            return response.parse_object("the issuer")
        if response.status not in REDIRECTS or "Location" not in response.headers:
            raise ProgramError(f"the issuer returned status {response.status}")
        url = urljoin(url, response.headers["Location"])
    raise ProgramError(f"more than {MAX_REDIRECTS} redirects")
