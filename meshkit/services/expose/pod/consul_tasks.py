"""Keep a proxy's intentions, roots, certificate and catalog entry up to date with Consul.

``ConsulReader`` polls the servers of the proxy's datacenter. No outdated permission may return, but a restarted server
answers from old data while it replays its log, unless the read is consistent. A secondary replicates without such
reads, so it can store the primary's old data. The primary must therefore confirm each change of the intentions.

``CacheUpdater`` keeps the last values in a Secret, so that new proxies can start while Consul fails. The reader takes
from there what Consul withholds. ``Registrar`` keeps the proxies in Consul's catalog after their Service got another
address, or the servers lost their data.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Collection
from contextlib import closing
from dataclasses import replace
from datetime import datetime
from http import HTTPStatus

from meshkit.base.pod import pod_http, pod_kubernetes
from meshkit.base.pod.log import ProgramError, StatusError
from meshkit.base.pod.pod_consul import ConsulClient, ConsulConnection, Credentials
from meshkit.services.expose.pod import cached_values
from meshkit.services.expose.pod.agent_state import MissingObjectError, SharedState
from meshkit.services.expose.pod.cached_values import EMPTY, ConsulValues, Intentions, Leaf, choose_leaf, restrict
from meshkit.services.expose.pod.proxy_names import CACHE, MESH_PORT, PROXY, REVOKED_ROOTS_KEY
from meshkit.services.expose.pod.proxy_view import Json, View


def _connect(view: View, timeout_s: float = pod_http.TIMEOUT_S) -> ConsulConnection:
    """Return a connection with the view's address and credentials."""
    credentials = Credentials(view.credentials["ca.crt"], view.credentials["token"])
    server_name = f"server.{view.config['datacenter']}.consul"
    return ConsulClient(f"https://{view.config['consul']}", server_name, lambda: credentials, timeout_s).connect()


ROOTS = "/v1/connect/ca/roots?consistent"
"""The first request to a datacenter. Other paths check the token before they wait for the end of a replay."""

REPLAYING = "Not ready to serve consistent reads"
PRIMARY_TIMEOUT_S = 10.0
"""A server reports its replay after 7 s (rpc_hold_timeout)."""

SIGNING_REASONS = ("CA is uninitialized", "CA has not finished initializing", "primary-dc-down")
"""Parts of the errors of a secondary's servers that have not reached the primary. Consul has no codes for them."""


class NoAuthorityError(ProgramError):
    """Consul lists no root CA."""


class UnconfirmedError(ProgramError):
    """The primary is unreachable, or refuses the request."""


def is_signing_failure(error: Exception) -> bool:
    """Return whether an error shows that the datacenter can't sign certificates."""
    return isinstance(error, NoAuthorityError) or any(reason in str(error) for reason in SIGNING_REASONS)


def _request_intentions(api: ConsulConnection, identity: str, datacenter: str = "") -> Intentions:
    """Return the intentions that a datacenter stores (default: the proxy's own)."""
    path = f"/v1/connect/intentions/match?by=destination&name={identity}&consistent"
    rules = api.request("GET", f"{path}&dc={datacenter}" if datacenter else path)[identity] or ()
    return tuple((each["SourceName"], each.get("Action", "")) for each in rules if not each.get("SourcePeer"))


def _confirm_intentions(api: ConsulConnection, view: View, local: Intentions) -> Intentions:
    """Return the primary's intentions. Raise StatusError during its replay, and UnconfirmedError if it fails."""
    primary = api.request("GET", "/v1/acl/replication")["SourceDatacenter"]
    if not primary:
        return local
    try:
        with closing(_connect(view, PRIMARY_TIMEOUT_S)) as remote:
            remote.request("GET", f"{ROOTS}&dc={primary}")
            return _request_intentions(remote, view.config["identity"], primary)
    except ProgramError as error:
        if REPLAYING in str(error):
            raise
        raise UnconfirmedError(f"can't confirm new permissions with the primary {primary}: {error}") from error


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
        self._active_root: Json = {}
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
            with closing(_connect(view)) as api:
                unconfirmed = self._read_access(api)
                if time.monotonic() >= self._leaf_at or _is_outdated(self._leaf, self._active_root):
                    self._read_leaf(api, view.config["identity"])
                is_outdated = _is_outdated(self._leaf, self._active_root)
                self._state.update_view(issuer="" if is_outdated else self._active_root.get("ID", ""))
        except Exception:
            self._leaf_at = 0.0  # a server that has restarted may be unable to sign
            self._use_cache()
            raise
        if unconfirmed:
            raise ProgramError(unconfirmed)

    def _read_access(self, api: ConsulConnection) -> str:
        """Update the roots and the intentions. Return the reason if a permission doesn't apply yet."""
        began = time.time()
        revoked = self._state.get().view.credentials.get(REVOKED_ROOTS_KEY, "").split()
        trust_domain, trusted = _read_roots(api, revoked)
        roots = "\n".join(each["RootCert"] for each in trusted)
        self._active_root = next((each for each in trusted if each.get("Active")), {})
        if not roots:  # a denial must apply without a CA too
            self._use_cache()
        view = self._state.get().view
        trust_domain = trust_domain or view.trust_domain
        intentions, read_at, unconfirmed = self._read_intentions(api, trust_domain, began)
        cached = self._get_cached(trust_domain)
        if roots and (cached is None or cached.roots != roots):
            read_at = began
        self._state.update_view(
            trust_domain=trust_domain,
            roots=roots or view.roots,
            root_ids=tuple(each.get("ID", "") for each in trusted) or view.root_ids,
            intentions=intentions,
            intentions_read_at=read_at,
        )
        self._has_intentions = True
        if not roots:
            raise NoAuthorityError("the datacenter has no mesh CA yet")
        return unconfirmed

    def _read_intentions(self, api: ConsulConnection, trust_domain: str, began: float) -> tuple[Intentions, float, str]:
        """Return the intentions to apply, their time, and the reason if they lack a permission of the datacenter.

        Unchanged intentions keep their time. They may be outdated, and must not replace another replica's denial.
        """
        view = self._state.get().view
        local = _request_intentions(api, view.config["identity"])
        known = self._list_known(trust_domain)
        if known and all(intentions == local for _, intentions in known):
            return local, max(known)[0], ""
        try:
            return _confirm_intentions(api, view, local), began, ""
        except UnconfirmedError as error:
            snapshot = self._state.get()
            if not known and snapshot.cached is None and "cache" not in snapshot.errors:
                raise  # the Secret has not been read yet, and may contain a denial
            read_at, last = max(self._list_known(trust_domain), default=(began, local))
            allowed = restrict(local, last)
            return allowed, read_at if allowed == last else began, "" if allowed == local else str(error)

    def _list_known(self, trust_domain: str) -> list[tuple[float, Intentions]]:
        """Return the proxy's intentions and the cached ones, with their times."""
        view = self._state.get().view
        known = [] if view.intentions is None else [(view.intentions_read_at, tuple(view.intentions))]
        if cached := self._get_cached(trust_domain):
            known.append((cached.read_at, cached.intentions))
        return known

    def _get_cached(self, trust_domain: str) -> ConsulValues | None:
        cached = self._state.get().cached
        return cached if cached and cached != EMPTY and trust_domain in ("", cached.trust_domain) else None

    def _read_leaf(self, api: ConsulConnection, identity: str) -> None:
        try:
            found = api.request("GET", f"/v1/agent/connect/ca/leaf/{identity}")
        except StatusError as error:
            if is_signing_failure(error):
                self._refusal = str(error)
                self._refused_until = time.monotonic() + REFUSAL_S
            raise
        leaf: Leaf = {key: found[key] for key in LEAF_KEYS}
        # The old and the new key may have signed within the same second, so the times can't decide between them.
        if _is_outdated(leaf, self._active_root) or not _is_outdated(self._leaf, self._active_root):
            leaf = choose_leaf(self._leaf, leaf)
        if leaf == self._leaf and time.monotonic() < self._refused_until:
            raise ProgramError(self._refusal)
        self._refused_until = 0.0
        self._leaf = leaf
        self._state.update_view(leaf=leaf)
        lifetime = datetime.fromisoformat(leaf["ValidBefore"]) - datetime.fromisoformat(leaf["ValidAfter"])
        self._leaf_at = time.monotonic() + min(LEAF_S, LEAF_SHARE * lifetime.total_seconds())

    def _use_cache(self) -> None:
        """Take the cached values that are newer than the proxy's, unless Consul has just returned its own.

        A running proxy takes only denials, because the clock of another node can make an old permission look newer.
        """
        view = self._state.get().view
        cached = self._get_cached(view.trust_domain)
        if cached is None:
            return
        is_newer = not self._has_intentions and (view.intentions is None or cached.read_at > view.intentions_read_at)
        if view.intentions is None:
            self._state.update_view(intentions=cached.intentions, intentions_read_at=cached.read_at)
        elif is_newer:
            self._state.update_view(intentions=restrict(cached.intentions, tuple(view.intentions)))
        if is_newer or not view.roots:
            self._state.update_view(trust_domain=cached.trust_domain, roots=cached.roots)
        self._state.update_view(leaf=choose_leaf(view.leaf, cached.leaf))


def _is_outdated(leaf: Leaf, active_root: Json) -> bool:
    """Return whether a certificate lacks the ID of the key with which the datacenter signs.

    This searches the certificate's bytes, because the standard library can't read its Authority Key Identifier.
    """
    if not leaf or not active_root.get("SigningKeyID"):
        return False
    first = "".join(leaf["CertPEM"].partition(ssl.PEM_FOOTER)[:2])
    return bytes.fromhex(active_root["SigningKeyID"].replace(":", "")) not in ssl.PEM_cert_to_DER_cert(first)


def _read_roots(api: ConsulConnection, revoked: Collection[str]) -> tuple[str, list[Json]]:
    """Return the trust domain and the trusted roots, which are empty if the datacenter has no CA yet.

    A restore can make a revoked root the active one again. Without that root, all connections would fail.
    """
    try:
        found = api.request("GET", ROOTS)
    except StatusError as error:
        if is_signing_failure(error):
            return "", []
        raise
    return found["TrustDomain"], [
        each for each in found["Roots"] or () if each.get("Active") or each.get("ID") not in revoked
    ]


CACHE_INTERVAL_S = 10.0
MAX_SKEW_S = 5.0
"""A stored time that lies further in the future doesn't count against intentions that Consul has just returned."""

FRESH_S = 15.0
"""The age up to which the proxy's own intentions count as just returned."""


class CacheUpdater:
    """Reads the Secret, and writes it if this proxy has newer values. All replicas do that."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._compared: ConsulValues | None = None
        self._due = 0.0

    def __call__(self) -> None:
        """Update the Secret if the proxy's values have changed, or if a comparison is due."""
        view = self._state.get().view
        if not view.config:
            return
        own = cached_values.get_values(view)
        if own == self._compared and time.monotonic() < self._due:
            return
        try:
            self._update(view.config["identity"], own)
        except StatusError as error:
            if error.status == HTTPStatus.CONFLICT:  # another replica was faster, so the next call compares again
                return
            raise
        self._compared = own
        self._due = time.monotonic() + CACHE_INTERVAL_S

    def _update(self, identity: str, own: ConsulValues | None) -> None:
        api = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
        path = api.get_path("api/v1", f"secrets/{CACHE}")
        secret = api.find(path)
        if secret is None:
            raise MissingObjectError("Secret", CACHE)
        stored = cached_values.decode(secret.get("data") or {}, identity)
        is_fresh = own is not None and 0 <= time.time() - own.read_at < FRESH_S
        if stored and is_fresh and stored.read_at > time.time() + MAX_SKEW_S:
            stored = replace(stored, read_at=0.0)
        self._state.record(cached=stored or cached_values.EMPTY)
        if own is None:
            return
        wanted = cached_values.merge(stored, own) if stored else own
        if wanted != stored:
            metadata = {"resourceVersion": secret["metadata"]["resourceVersion"]}
            api.request("PATCH", path, {"metadata": metadata, "data": cached_values.encode(wanted)})
            self._state.record(cached=wanted)


CATALOG_INTERVAL_S = 10.0


def create_writes(identity: str, address: str) -> tuple[Json, Json]:
    """Return a preliminary registration and the final one.

    In older versions of Consul, a gateway's watch misses the write during which it starts (hashicorp/consul#16871).
    A new service starts such a watch. Of two different writes, the watch always gets one.
    """
    node: Json = {"Node": identity, "Address": address}
    service = {"ID": identity, "Service": identity, "Address": address, "Port": MESH_PORT, "Connect": {"Native": True}}
    return node | {"Service": service | {"Meta": {"meshkit-write": "first"}}}, node | {"Service": service}


class Registrar:
    """Registers the Service of serving proxies if the catalog lacks its address."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._due = 0.0

    def __call__(self) -> None:
        """Compare the catalog with the Service if that is due."""
        snapshot = self._state.get()
        view = snapshot.view
        service = view.services.get(PROXY)
        # After an error of the task services, the address may be outdated.
        if service is None or not view.credentials or "services" in snapshot.errors or time.monotonic() < self._due:
            return
        address = service.get("clusterIP", "None")
        if address == "None":
            raise MissingObjectError("Service", PROXY)
        try:
            with closing(_connect(view)) as api:
                _register(api, view.config["identity"], address)
        except ProgramError:
            if "consul" not in self._state.get().errors:  # otherwise, that task reports the cause
                raise
        self._due = time.monotonic() + CATALOG_INTERVAL_S


def _register(api: ConsulConnection, identity: str, address: str) -> None:
    found = api.request("GET", f"/v1/catalog/service/{identity}")
    if all((each["ServiceAddress"], each["ServicePort"]) != (address, MESH_PORT) for each in found):
        for write in create_writes(identity, address):
            api.request("PUT", "/v1/catalog/register", write)
