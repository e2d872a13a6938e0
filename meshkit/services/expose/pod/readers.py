"""Keep the view up to date. After an error, the last values stay in use, so that traffic continues."""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPException
from typing import Any
from urllib.request import Request, urlopen

from meshkit.base.pod import kubernetes
from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.log import log_bug
from meshkit.services.expose.pod.endpoints import trim_slice
from meshkit.services.expose.pod.names import (
    IMPORT_LABEL,
    MEMBER_LABEL,
    PROGRAM_MAP,
    PROXY,
    PROXY_LABEL,
    SERVICE_LABEL,
    SHARED_VARIABLE,
)
from meshkit.services.expose.pod.peers import SPARE_POLL_S, USED_POLL_S, PeerReport, PeerWatcher
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.task_errors import MISSING
from meshkit.services.expose.pod.view import Json

TIMEOUT_S = 5.0
SERVICES_S = 5.0
OBJECTS_S = 30.0
KEYS_S = 300.0
MAX_KEYS_BYTES = 1 << 20


def watch(api: str, resource: str, **selectors: str) -> Iterator[list[Json]]:
    """Yield the matching objects of this namespace at once and after each change, for a minute."""
    return kubernetes.ApiClient(kubernetes.find_server()).watch(api, resource, **selectors)


def watch_slices() -> Iterator[list[Json]]:
    """Yield the EndpointSlices of Services at once and after each change. Shared proxies serve all namespaces."""
    api = "apis/discovery.k8s.io/v1"
    selector = f"{SERVICE_LABEL},!{MEMBER_LABEL}"
    if not os.environ.get(SHARED_VARIABLE):
        return watch(api, "endpointslices", labelSelector=selector)
    client = kubernetes.ApiClient(kubernetes.find_server())
    return client.follow(f"/{api}/endpointslices", trim_slice, labelSelector=f"{selector},!{IMPORT_LABEL}")


def watch_data(kind: str, name: str, *keys: str) -> Iterator[Json]:
    """Yield the data of a ConfigMap or Secret. Raise ProgramError if the object or one of the keys is missing."""
    for found in watch("api/v1", f"{kind.lower()}s", fieldSelector=f"metadata.name={name}"):
        data = found[0].get("data") if found else None
        if not data or not all(data.get(key) for key in keys):
            raise ProgramError(f"{kind} {name} {MISSING}")
        yield data


def list_services(**selectors: str) -> dict[str, Json]:
    """Return the specs of this namespace's matching Services by name."""
    found = kubernetes.ApiClient(kubernetes.find_server()).list_objects("api/v1", "services", **selectors)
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
        api = kubernetes.ApiClient(kubernetes.find_server())
        if not api.has_object("api/v1", "configmaps", PROGRAM_MAP):
            raise ProgramError(f"ConfigMap {PROGRAM_MAP} {MISSING}")
        if not api.has_object("apis/networking.k8s.io/v1", "networkpolicies", PROXY):
            raise ProgramError(f"NetworkPolicy {PROXY} {MISSING}")
        self._due = time.monotonic() + OBJECTS_S


def watch_peer(state: SharedState, identity: str, report: PeerReport) -> None:
    """Poll a peer until it is removed. ``report`` is its current report in the state."""
    with closing(PeerWatcher(identity)) as watcher:
        while state.get().peers.get(identity) is report:
            try:
                latest = watcher.poll()
            except Exception as error:  # noqa: BLE001 - without polls, the proxy would never fail over
                log_bug("peer", error)
                watcher.close()
            else:
                state.update_peer(identity, before=report, after=latest)
                report = latest
            time.sleep(USED_POLL_S if state.get().applied.is_used(identity) else SPARE_POLL_S)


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
                except (OSError, HTTPException, ValueError, LookupError, TypeError) as error:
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


def _download(url: str) -> Any:
    if not url.startswith("https://"):
        raise ValueError(url)
    with urlopen(Request(url, headers={"User-Agent": PROXY}), timeout=TIMEOUT_S) as response:  # noqa: S310 - see above
        return json.loads(response.read(MAX_KEYS_BYTES))
