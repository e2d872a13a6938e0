"""Read the intentions, the mesh's roots and the proxy's certificate. Use the cache for those that Consul withholds."""

from __future__ import annotations

import time
from contextlib import closing
from datetime import datetime

from meshkit.expose.pod import task_errors
from meshkit.expose.pod.consul_api import ConsulApi
from meshkit.expose.pod.consul_values import Leaf, choose_leaf
from meshkit.expose.pod.state import SharedState
from meshkit.pods.inside.errors import ProgramError, StatusError

LEAF_KEYS = ("CertPEM", "PrivateKeyPEM", "ValidAfter", "ValidBefore")
LEAF_S = 30.0
LEAF_SHARE = 0.01
"""The longest pause between two requests for the certificate, in seconds and as a share of its lifetime."""

REFUSAL_S = 30.0
"""The time for which a refusal to sign counts. Other servers still return the certificates that they have cached."""


class ConsulReader:
    """Updates the view's values from Consul."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._has_intentions = False
        self._leaf: Leaf = {}
        """The newest certificate that Consul itself has returned."""
        self._leaf_at = 0.0
        self._refusal = ""
        self._refused_until = 0.0

    def __call__(self) -> None:
        """Read everything once. Raise Consul's error also if the cache has replaced the values."""
        snapshot = self._state.get()
        view = snapshot.view
        self._has_intentions = False
        if not (view.config and view.credentials):
            if "credentials" in snapshot.errors:
                self._use_cache()
            return
        try:
            with closing(ConsulApi(view)) as api:
                self._read_intentions(api, view.config["identity"])
                self._read_roots(api)
                if time.monotonic() >= self._leaf_at:
                    self._read_leaf(api, view.config["identity"])
        except Exception:
            self._leaf_at = 0.0  # a server that has restarted may be unable to sign
            self._use_cache()
            raise

    def _read_intentions(self, api: ConsulApi, identity: str) -> None:
        began = time.time()
        rules = api.request("GET", f"/v1/connect/intentions/match?by=destination&name={identity}")[identity] or ()
        intentions = tuple((each["SourceName"], each.get("Action", "")) for each in rules if not each.get("SourcePeer"))
        self._state.update_view(intentions=intentions, intentions_read_at=began)
        self._has_intentions = True

    def _read_roots(self, api: ConsulApi) -> None:
        found = api.request("GET", "/v1/agent/connect/ca/roots")
        if not found["Roots"]:
            raise ProgramError(task_errors.NO_CA)
        roots = "\n".join(each["RootCert"] for each in found["Roots"])
        self._state.update_view(trust_domain=found["TrustDomain"], roots=roots)

    def _read_leaf(self, api: ConsulApi, identity: str) -> None:
        try:
            found = api.request("GET", f"/v1/agent/connect/ca/leaf/{identity}")
        except StatusError as error:
            if task_errors.classify("consul", str(error)) == task_errors.CANNOT_SIGN:
                self._refusal = str(error)
                self._refused_until = time.monotonic() + REFUSAL_S
            raise
        leaf = choose_leaf(self._leaf, {key: found[key] for key in LEAF_KEYS})
        if leaf == self._leaf and time.monotonic() < self._refused_until:
            raise ProgramError(self._refusal)
        self._refused_until = 0.0
        self._leaf = leaf
        self._state.update_view(leaf=leaf)
        lifetime = datetime.fromisoformat(leaf["ValidBefore"]) - datetime.fromisoformat(leaf["ValidAfter"])
        self._leaf_at = time.monotonic() + min(LEAF_S, LEAF_SHARE * lifetime.total_seconds())

    def _use_cache(self) -> None:
        """Take the cached values that are newer than the proxy's, unless Consul has just returned its own."""
        snapshot = self._state.get()
        view = snapshot.view
        cached = snapshot.cached
        if cached is None or view.trust_domain not in ("", cached.trust_domain):
            return
        is_newer = not self._has_intentions and (view.intentions is None or cached.read_at > view.intentions_read_at)
        if is_newer:
            self._state.update_view(intentions=cached.intentions, intentions_read_at=cached.read_at)
        if is_newer or not view.roots:
            self._state.update_view(trust_domain=cached.trust_domain, roots=cached.roots)
        self._state.update_view(leaf=choose_leaf(view.leaf, cached.leaf))
