"""Implement the protocol Consul with the endpoints of python-consul2.

``ConsulClient`` reaches a server through a port forward. ``RelayedConsul`` reads through the observer, which adds a
read-only token. Both create the library's endpoints without its class Consul. In that class, CONSUL_HTTP_ADDR and
similar variables override arguments, although meshkit connects to several datacenters, and some values cause errors.

A call that uses a raw path although the library has an endpoint for it states the reason. A ``repeated`` write is
idempotent, reads the current state first, or has an index that makes Consul refuse it a second time.
"""

from __future__ import annotations

import hashlib
import io
import json
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

import urllib3
from consul import base as consul_base
from consul.base import Consul

from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.files import spool
from meshkit.base.model.observer_protocol import CERTIFICATE
from meshkit.base.process.repeats import repeated
from meshkit.clusters.backends.client_protocols import AnonymousRequest, Keyring, Manifest, Member
from meshkit.clusters.backends.consul_transport import NO_MESH_CA, BaseTransport, Transport, UnknownTokenError
from meshkit.clusters.backends.observer_client import NotRelayedError, Response
from meshkit.clusters.concurrent_calls import PER_SERVER, call_each


class Endpoints:
    """The library's endpoints for one server. They read ``dc``, ``consistency``, ``http`` and ``token`` from here."""

    dc = None
    consistency = "default"

    def __init__(self, http: BaseTransport, token: str) -> None:
        self.http = http
        self.token = token
        self.acl = _Acl(self)
        self.agent = Consul.Agent(self)
        self.catalog = Consul.Catalog(self)
        self.config = Consul.Config(self)
        self.connect = Consul.Connect(self)
        self.health = Consul.Health(self)
        self.kv = Consul.KV(self)
        self.operator = Consul.Operator(self)
        self.query = Consul.Query(self)
        self.status = Consul.Status(self)


class _Acl(Consul.ACL):  # type: ignore[misc]
    """The library's ACL endpoints without legacy tokens, whose constructor emits a DeprecationWarning."""

    def __init__(self, endpoints: Endpoints) -> None:
        self.agent = endpoints
        self.auth_method = Consul.ACL.AuthMethod(endpoints)
        self.policy = Consul.ACL.Policy(endpoints)
        self.roles = Consul.ACL.Roles(endpoints)
        self.tokens = Consul.ACL.Tokens(endpoints)


SERF_STATUS = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}
"""Names of Serf's MemberStatus values. See https://pkg.go.dev/github.com/hashicorp/serf/serf#MemberStatus."""

REGISTER_ARGUMENTS = {
    "Node": "node",
    "Address": "address",
    "NodeMeta": "node_meta",
    "SkipNodeUpdate": "skipnodeupdate",
    "Service": "service",
}
"""The argument of the library's ``catalog.register`` for each key of a catalog entry."""


class ConsulApi:
    """A client for the Consul servers of one datacenter, with any transport."""

    def __init__(self, datacenter: str, transport: BaseTransport, token: str) -> None:
        self._datacenter = datacenter
        self._transport = transport
        self._client = Endpoints(self._transport, token)

    def close(self) -> None:
        """Close the connections, so that the port forward can end."""
        self._transport.close()

    def leader(self) -> str:
        return str(self._client.status.leader() or "")

    def wan_members(self) -> Sequence[Member]:
        return [_parse_member(entry) for entry in self._client.agent.members(wan=True)]

    def lan_members(self) -> Sequence[Member]:
        return [_parse_member(entry) for entry in self._client.agent.members(wan=False)]

    def keyrings(self) -> Sequence[Keyring]:
        return [
            Keyring(datacenter=each["Datacenter"], wan=each["WAN"], installed=each["Keys"], used=each["PrimaryKeys"])
            for each in self._client.operator.keyring.list()
        ]

    @repeated
    def install_gossip_key(self, key: str) -> None:
        self._client.operator.keyring.create(key)

    @repeated
    def use_gossip_key(self, key: str) -> None:
        self._client.operator.keyring.update(key)

    @repeated
    def remove_gossip_key(self, key: str) -> None:
        self._client.operator.keyring.delete(key)

    def services(self, datacenter: str) -> Mapping[str, Sequence[str]]:
        _, services = self._client.catalog.services(dc=datacenter)
        return services or {}

    def instances(self, service: str, datacenter: str) -> Sequence[Manifest]:
        _, instances = self._client.catalog.service(service, dc=datacenter)
        return instances or []

    def health(self, service: str, datacenter: str, *, proxies: bool = False, matching: str = "") -> Sequence[Manifest]:
        if not proxies and not matching:
            _, instances = self._client.health.service(service, dc=datacenter)
            return instances or []
        # The library has no filters, and no endpoint for sidecars.
        params = [("dc", datacenter)] + ([("filter", matching)] if matching else [])
        kind = "connect" if proxies else "service"
        return self._request("get", f"/v1/health/{kind}/{service}", params=params) or []

    def discovery_chain(self, service: str, datacenter: str) -> Manifest:
        # The library's class DiscoveryChain has no methods.
        return self._request("get", f"/v1/discovery-chain/{service}", params=[("compile-dc", datacenter)]) or {}

    def allowed(self, source: str, destination: str) -> bool:
        self._wait_for_replay()
        return bool(self._client.connect.intentions.check(source=source, destination=destination)["Allowed"])

    def config_entries(self, kind: str) -> Sequence[Manifest]:
        return self._client.config.list(kind) or []

    @repeated
    def write_config_entry(self, entry: Manifest, *, cas: int | None = None) -> bool:
        # The library omits the number 0, which would replace an entry that was created in the meantime.
        index = None if cas is None else str(cas)
        return self._client.config.put(entry, cas=index) is not False

    @repeated
    def delete_config_entry(self, kind: str, name: str, *, cas: int | None = None) -> bool:
        if cas is None:
            return bool(self._client.config.delete(kind, name))
        # The library's config.delete has no cas, and ignores the body that reports a conflict.
        return self._request("delete", f"/v1/config/{kind}/{name}", params=[("cas", str(cas))]) is not False

    def acl_replication(self) -> Manifest:
        return self._client.acl.replication() or {}

    def force_leave(self, member: str) -> None:
        # The library's agent.force_leave can neither choose the WAN pool nor prune.
        self._request("put", f"/v1/agent/force-leave/{member}", params=[("wan", ""), ("prune", "")])

    def certificate(self) -> str:
        return self._transport.read_certificate()

    @repeated
    def reload(self) -> None:
        self._request("put", "/v1/agent/reload")  # not in the library

    def policies(self) -> Mapping[str, Manifest]:
        return {entry["Name"]: entry for entry in self._client.acl.policy.list()}

    def policy_rules(self, names: Collection[str]) -> Mapping[str, str]:
        # Read policies by ID, because Consul returns "ACL not found" for unknown names and unknown tokens.
        known = {name: entry["ID"] for name, entry in self.policies().items() if name in names}
        found = call_each(lambda each: self._client.acl.policy.get(policy_id=each), known.values(), limit=PER_SERVER)
        return {name: policy["Rules"] for name, policy in zip(known, found, strict=True)}

    @repeated
    def write_policy(self, name: str, rules: str, description: str) -> None:
        known = self.policies().get(name)
        if known is None:
            self._client.acl.policy.create(name=name, description=description, rules=rules)
        elif self._client.acl.policy.get(policy_id=known["ID"])["Rules"] != rules:
            self._client.acl.policy.update(policy_id=known["ID"], name=name, description=description, rules=rules)

    @repeated
    def delete_policy(self, name: str) -> None:
        if known := self.policies().get(name):
            self._client.acl.policy.delete(policy_id=known["ID"])

    def token(self, secret: str) -> Manifest | None:
        try:
            return self._client.acl.tokens.self(token=secret) or {}
        except (UnknownTokenError, ForbiddenError, NotFoundError):
            return None

    @repeated
    def authorize(self, secret: str, rights: Sequence[tuple[str, str, str]]) -> Sequence[bool]:
        body = [{"Resource": resource, "Segment": name, "Access": access} for resource, name, access in rights]
        found = self._request("post", "/v1/internal/acl/authorize", body=body, token=secret)  # not in the library
        return [bool(entry["Allow"]) for entry in found]

    @repeated
    def write_token(self, secret: str, accessor: str, body: Manifest) -> None:
        known = self.token(secret)
        whole = {"SecretID": secret, "AccessorID": known["AccessorID"] if known else accessor, **body}
        if known:
            self._client.acl.tokens.update(whole, accessor_id=whole["AccessorID"])
        else:
            self._client.acl.tokens.create(whole)

    def tokens(self) -> Sequence[Manifest]:
        return self._client.acl.tokens.list() or []

    @repeated
    def use_agent_token(self, secret: str) -> None:
        self._request("put", "/v1/agent/token/agent", body={"Token": secret})  # not in the library

    @repeated
    def delete_token(self, accessor: str) -> None:
        self._wait_for_replay()  # Consul reports success for a token that it has not replayed yet
        with suppress(NotFoundError):
            self._client.acl.tokens.delete(accessor_id=accessor)

    def roles(self) -> Sequence[Manifest]:
        return self._client.acl.roles.list() or []

    def count_local_data(self) -> Mapping[str, int]:
        keys = None
        with suppress(NotFoundError):  # there is no entry
            _, keys = self._client.kv.get("", keys=True)
        return {
            "KV entry": len(keys or ()),
            "local ACL token": sum(bool(token.get("Local")) for token in self.tokens()),
            "ACL auth method": len(self._client.acl.auth_method.list() or ()),
            "prepared query": len(self._client.query.list() or ()),
        }

    def close_acl_bootstrap(self) -> bool:
        # No request reads this state. A bootstrap that succeeds is the last one, so only its token must be deleted.
        try:
            created = self._transport.put(_parse_body, "/v1/acl/bootstrap")  # the library would send the token
        except ForbiddenError:
            return False
        try:
            self.delete_token(created["AccessorID"])
        except MeshkitError as error:
            raise MeshkitError(
                f"the ACL bootstrap was open, and meshkit can't delete the token that it has created: {error.text}",
                hint=f"delete the token: meshkit consul -- acl token delete -id {created['AccessorID']}",
                scope=self._datacenter,
            ) from error
        return True

    def accepts_without_token(self, request: AnonymousRequest) -> bool:
        token = self._client.token
        if request == "bootstrap":
            if self.token(token) is None:  # meshkit couldn't delete a new token
                raise UnknownTokenError("Consul doesn't have the management token", scope=self._datacenter)
            return self.close_acl_bootstrap()
        # No service or node has this name. Others can't guess it, and so can't get its certificate from the cache.
        name = f"meshkit-test-{hashlib.sha256(token.encode()).hexdigest()[:24]}"
        method, target, data = {
            "certificate": ("GET", f"/v1/agent/connect/ca/leaf/{name}", ""),
            "tokens": ("GET", "/v1/acl/tokens?stale", ""),
            "snapshot": ("GET", "/v1/snapshot?stale", ""),
            "catalog write": ("PUT", "/v1/catalog/deregister", json.dumps({"Node": name})),
            "intention write": ("DELETE", f"/v1/config/service-intentions/{name}", ""),
        }[request]
        if request == "certificate" and not self._transport.is_accepted(method, target, token):
            raise UnknownTokenError("Consul refused a certificate for the management token", scope=self._datacenter)
        return self._transport.is_accepted(method, target, data=data)

    @repeated
    def delete_auth_method(self, name: str) -> None:
        with suppress(NotFoundError):
            self._client.acl.auth_method.delete(name)

    def ca_roots(self) -> Manifest:
        return self._client.connect.certificates.list() or {}

    def has_mesh_ca(self) -> bool:
        try:
            return bool(self.ca_roots().get("Roots"))
        except UnreachableError as error:
            if NO_MESH_CA in error.text:
                return False
            raise

    def transfer_leadership(self) -> None:
        self._request("post", "/v1/operator/raft/transfer-leader")  # not in the library

    def mesh_ca_settings(self) -> Manifest:
        self._wait_for_replay()
        return self._client.connect.certificates.current() or {}

    def write_mesh_ca_settings(self, settings: Manifest) -> None:
        # The library's certificates.put drops the setting ForceWithoutCrossSigning.
        self._request("put", "/v1/connect/ca/configuration", body=settings)

    def leaf(self, service: str) -> Manifest:
        # The path in the library's leaf_certificates lacks /v1.
        return self._request("get", f"/v1/agent/connect/ca/leaf/{service}") or {}

    def gateways(self) -> Mapping[str, Sequence[Manifest]]:
        return self._request("get", "/v1/internal/federation-states/mesh-gateways") or {}  # not in the library

    def snapshot(self) -> spool.Content:
        # The library's snapshot.get holds the whole snapshot in memory.
        return self._transport.transfer_snapshot("GET", self._client.token)

    def restore_snapshot(self, content: spool.Content) -> None:
        # The library's snapshot.put has no timeout of its own, and a restore takes far longer than other requests.
        self._transport.transfer_snapshot("PUT", self._client.token, content)

    @repeated
    def register(self, entry: Manifest) -> None:
        self._client.catalog.register(**{REGISTER_ARGUMENTS[key]: value for key, value in entry.items()})

    @repeated
    def deregister_node(self, node: str, service_id: str = "") -> None:
        self._client.catalog.deregister(node, service_id=service_id, dc=self._datacenter)

    def _wait_for_replay(self) -> None:
        """Wait until the leader has replayed its log, before a request that ignores the parameter ``consistent``."""
        self.token(self._client.token)

    def _request(
        self,
        method: str,
        path: str,
        *,
        params: list[tuple[str, str]] | None = None,
        body: Manifest | Sequence[Manifest] | None = None,
        token: str | None = None,
    ) -> Any:
        """Send a request to a raw path, if the library's endpoint is missing or unsuitable.

        ``path`` is not escaped yet. Return the parsed JSON, or None for an empty body.
        """
        headers = {"X-Consul-Token": token or self._client.token}
        data = "" if body is None else json.dumps(body)
        send = getattr(self._transport, method)
        return send(_parse_body, path, params=params, data=data, headers=headers)


class ConsulClient(ConsulApi):
    """A client that reaches a server through a port forward."""

    def __init__(self, datacenter: str, port: int, token: str, ca_file: str) -> None:
        super().__init__(datacenter, Transport(datacenter, port, ca_file), token)


def _parse_body(response: consul_base.Response) -> Any:
    return json.loads(response.body) if response.body else None


def _parse_member(entry: Manifest) -> Member:
    return Member(
        name=entry["Name"],
        datacenter=entry["Tags"].get("dc", ""),
        status=SERF_STATUS.get(entry["Status"], "none"),
        address=entry["Addr"],
        version=entry["Tags"].get("build", "").partition(":")[0],  # a commit follows the colon
    )


class RelayedConsul(ConsulApi):
    """A client without a token. For all that ``get`` doesn't relay, it raises ``refusal``, the reason for that lack."""

    def __init__(self, datacenter: str, get: Callable[[str], Response], refusal: MeshkitError) -> None:
        super().__init__(datacenter, _RelayedTransport(datacenter, get, refusal), token="")
        self._refusal = refusal

    def token(self, secret: str) -> Manifest | None:  # noqa: ARG002 - as in the protocol
        """Raise the refusal, because None would mean that Consul doesn't have the token."""
        raise self._refusal

    def _wait_for_replay(self) -> None:
        self.config_entries("service-intentions")


class _RelayedTransport(BaseTransport):
    def __init__(self, datacenter: str, get: Callable[[str], Response], refusal: MeshkitError) -> None:
        super().__init__(datacenter, port=0)
        self._get = get
        self._refusal = refusal

    def close(self) -> None:
        """Do nothing, because each request has its own connection."""

    def read_certificate(self) -> str:
        return self._exchange("GET", CERTIFICATE, "", {}).data.decode()

    def transfer_snapshot(self, method: str, token: str, content: spool.Content = b"") -> spool.Content:
        del method, token, content
        raise self._refusal

    def is_accepted(self, method: str, target: str, token: str = "", data: str = "") -> bool:
        del method, target, token, data
        raise self._refusal  # the observer would add its token

    def _exchange(self, method: str, target: str, data: str, headers: Mapping[str, str]) -> urllib3.BaseHTTPResponse:
        del data, headers
        if method != "GET":
            raise self._refusal
        try:
            response = self._get(target)
        except NotRelayedError:
            raise self._refusal from None
        return urllib3.HTTPResponse(io.BytesIO(response.text.encode()), response.headers, response.status)
