"""Simulate the Consul API of one datacenter in a ``FakeWan``."""

from __future__ import annotations

import pickle
import uuid
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime

from fakes import acl_rules, snapshots
from fakes.mesh_ca import FakeMeshCa
from fakes.objects import copied
from fakes.wan import FakeWan, Store
from fakes.workloads import SERVER_ADDRESS
from meshkit.base.errors import MeshkitError, RejectedError, UnreachableError
from meshkit.base.files.spool import Content
from meshkit.clusters.backends.client_protocols import AnonymousRequest, Keyring, Manifest, Member
from meshkit.mesh.consul import config_entries

GATEWAY_PORT = 443
TRUST_DOMAIN = "11111111-2222-3333-4444-555555555555.consul"


class FakeConsul:
    """``base.Consul`` for a client with this ``token``. The fake responds if the datacenter's servers are ready."""

    def __init__(self, wan: FakeWan, datacenter: str, token: str, pod: str = "consul-server-0") -> None:
        self._wan = wan
        self._datacenter = datacenter
        self._token = token
        self._pod = pod

    def leader(self) -> str:
        self._require_servers()
        return f"{SERVER_ADDRESS}:8300"

    def wan_members(self) -> Sequence[Member]:
        store = self._get_authorized_store()
        return [
            Member(
                f"{pod}.{other}",
                other,
                "alive" if self._two_way(other) else "failed",
                SERVER_ADDRESS,
                self._wan.version(other),
            )
            for other in sorted(store.met | {self._datacenter})
            for pod in self._wan.servers(other)
        ]

    def lan_members(self) -> Sequence[Member]:
        self._get_authorized_store()
        return [
            Member("consul-server-0", self._datacenter, "alive", SERVER_ADDRESS, self._wan.version(self._datacenter))
        ]

    def keyrings(self) -> Sequence[Keyring]:
        rings = {name: self._wan.gossip_keys(name) for name in self._list_reachable()}
        installed = Counter(key for ring in rings.values() for key in ring)
        return [
            Keyring(self._datacenter, wan=True, installed=installed, used=Counter(ring[0] for ring in rings.values())),
            *(Keyring(name, wan=False, installed=Counter(ring), used={ring[0]: 1}) for name, ring in rings.items()),
        ]

    def install_gossip_key(self, key: str) -> None:
        for name in self._list_reachable():
            if key not in self._wan.gossip_keys(name):
                self._wan.gossip_keys(name).append(key)

    def use_gossip_key(self, key: str) -> None:
        for name in self._list_reachable():
            if key not in self._wan.gossip_keys(name):
                raise RejectedError("Requested key is not in the keyring", scope=self._datacenter)
            self._wan.gossip_keys(name).sort(key=lambda each: each != key)

    def remove_gossip_key(self, key: str) -> None:
        for name in self._list_reachable():
            if key == self._wan.gossip_keys(name)[0]:
                raise RejectedError("Removing the primary key is not allowed", scope=self._datacenter)
            if key in self._wan.gossip_keys(name):
                self._wan.gossip_keys(name).remove(key)

    def _list_reachable(self) -> list[str]:
        store = self._get_authorized_store()
        return [name for name in sorted(store.met | {self._datacenter}) if self._two_way(name)]

    def services(self, datacenter: str) -> Mapping[str, Sequence[str]]:
        self._get_authorized_store()
        self._require(datacenter)
        probe = self._wan.helms[datacenter].values("mesh-probe", self._wan.namespace).get("service")
        names = ["consul"]
        if self._wan.gateway(datacenter):
            names.append("mesh-gateway")
        if probe:
            names += [probe, f"{probe}-sidecar-proxy"]
        names += [name for name, proxies in self._wan.store(datacenter).health if not proxies and name not in names]
        return {name: [] for name in names}

    def instances(self, service: str, datacenter: str) -> Sequence[Manifest]:
        if service not in self.services(datacenter):
            return []
        node = "consul-server-0" if service == "consul" else service
        entry = {"Node": node, "Address": SERVER_ADDRESS, "Datacenter": datacenter, "ServiceName": service}
        return [entry | {"ServiceID": service, "ServiceAddress": SERVER_ADDRESS, "ServicePort": 8300}]

    def health(self, service: str, datacenter: str, *, proxies: bool = False, matching: str = "") -> Sequence[Manifest]:
        self._get_authorized_store()
        self._require(datacenter)
        known = self._wan.store(datacenter).health.get((service, proxies))
        if known is None and service == "consul" and not proxies:
            known = [{"Node": {"Node": "consul-server-0"}, "Service": {"ID": "consul"}, "Checks": []}]
        return [] if matching else copied(known or [])

    def discovery_chain(self, service: str, datacenter: str) -> Manifest:
        self._get_authorized_store()
        target = {"Service": service, "Datacenter": datacenter}
        return {"Chain": {"Protocol": "tcp", "Default": True, "Targets": {f"{service}.{datacenter}": target}}}

    def allowed(self, source: str, destination: str) -> bool:
        rule = config_entries.find_matching_intention(
            config_entries.intentions(self.config_entries(config_entries.INTENTIONS)), source, destination
        )
        return rule is not None and rule.action == "allow"

    def config_entries(self, kind: str) -> Sequence[Manifest]:
        entries = self._get_authorized_store().entries
        return [copied(entry) for (found, _), entry in sorted(entries.items()) if found == kind]

    def write_config_entry(self, entry: Manifest, *, cas: int | None = None) -> bool:
        store = self._writable()
        if not entry.get("Kind") or not entry.get("Name"):
            raise MeshkitError("consul: Request decoding failed: Kind and Name are needed", scope=self._datacenter)
        with self._wan.lock:
            current = cas in (None, _modified(store, entry["Kind"], entry["Name"]))
            if current:
                store.put(entry)
        return current

    def delete_config_entry(self, kind: str, name: str, *, cas: int | None = None) -> bool:
        store = self._writable()
        with self._wan.lock:
            current = cas is None or (kind, name) not in store.entries or cas == _modified(store, kind, name)
            if current:
                store.entries.pop((kind, name), None)
        return current

    def policies(self) -> Mapping[str, Manifest]:
        found = self._get_authorized_store().policies
        return {name: {k: v for k, v in policy.items() if k != "Rules"} for name, policy in found.items()}

    def policy_rules(self, names: Collection[str]) -> Mapping[str, str]:
        found = self._get_authorized_store().policies
        return {name: policy["Rules"] for name, policy in found.items() if name in names}

    def write_policy(self, name: str, rules: str, description: str) -> None:
        policies = self._writable().policies
        known = policies.get(name, {"ID": str(uuid.uuid4())})
        policies[name] = known | {"Name": name, "Rules": rules, "Description": description, "Hash": hash(rules)}

    def delete_policy(self, name: str) -> None:
        self._writable().policies.pop(name, None)

    def token(self, secret: str) -> Manifest | None:
        self._require_servers()
        found = self._wan.store(self._datacenter).tokens.get(secret)
        return copied(found) | {"SecretID": secret} if found else None

    def authorize(self, secret: str, rights: Sequence[tuple[str, str, str]]) -> Sequence[bool]:
        self._require_servers()
        store = self._wan.store(self._datacenter)
        if secret not in store.tokens and secret != "anonymous":
            raise UnreachableError("consul: ACL not found", scope=self._datacenter)
        rules = acl_rules.list_rules(store.tokens.get(secret, {}), store.policies, self._datacenter)
        return [acl_rules.is_allowed(rules, *right) for right in rights]

    def write_token(self, secret: str, accessor: str, body: Manifest) -> None:
        store = self._writable()
        for policy in body.get("Policies") or ():
            if policy["Name"] not in store.policies:
                raise MeshkitError(f"consul: No such ACL policy with name {policy['Name']!r}", scope=self._datacenter)
        known = store.tokens.get(secret)
        others = tuple(store.tokens.values())  # other threads add tokens
        if known is None and accessor in (token["AccessorID"] for token in others):
            raise MeshkitError("consul: Invalid Token: AccessorID is already in use", scope=self._datacenter)
        store.tokens[secret] = {"AccessorID": known["AccessorID"] if known else accessor, **copied(body)}

    def tokens(self) -> Sequence[Manifest]:
        found = self._get_authorized_store().tokens
        return [copied(token) | {"SecretID": secret} for secret, token in found.items()]

    def use_agent_token(self, secret: str) -> None:
        self._get_authorized_store().agent_tokens[self._pod] = secret

    def delete_token(self, accessor: str) -> None:
        store = self._writable()
        for secret, token in tuple(store.tokens.items()):
            if token["AccessorID"] == accessor:
                del store.tokens[secret]

    def roles(self) -> Sequence[Manifest]:
        self._get_authorized_store()
        return []

    def count_local_data(self) -> Mapping[str, int]:
        store = self._get_authorized_store()
        return {
            "KV entry": len(store.keys),
            "local ACL token": sum(bool(token.get("Local")) for token in store.tokens.values()),
            "ACL auth method": len(store.auth_methods),
            "prepared query": 0,
        }

    def close_acl_bootstrap(self) -> bool:
        store = self._get_authorized_store()
        was_open = not store.is_bootstrap_closed
        store.is_bootstrap_closed = True
        return was_open

    def accepts_without_token(self, request: AnonymousRequest) -> bool:
        return (self._pod, request) in self._get_authorized_store().holes

    def delete_auth_method(self, name: str) -> None:
        self._writable().auth_methods.discard(name)

    def acl_replication(self) -> Manifest:
        self._get_authorized_store()
        primary = self._wan.primary(self._datacenter)
        if primary == self._datacenter:
            return {"Enabled": False, "Running": False, "SourceDatacenter": "", "ReplicationType": ""}
        running = self._wan.replicates(self._datacenter)
        stamp = datetime(2026, 1, 1, 12, tzinfo=UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        never = "0001-01-01T00:00:00Z"
        return {
            "Enabled": True,
            "Running": running,
            "SourceDatacenter": primary,
            "ReplicationType": "tokens",
            "ReplicatedIndex": 10 if running else 0,
            "ReplicatedTokenIndex": 10 if running else 0,
            "LastSuccess": stamp if running else never,
            "LastError": never if running else stamp,
        }

    def gateways(self) -> Mapping[str, Sequence[Manifest]]:
        store = self._get_authorized_store()
        known = (store.met | {self._datacenter}) - store.forgotten
        return {other: [self._gateway(other)] for other in sorted(known) if self._wan.gateway(other)}

    def ca_roots(self) -> Manifest:
        self._get_authorized_store()
        roots = self._mesh_ca.roots(primary=self._is_primary)
        return {"TrustDomain": TRUST_DOMAIN, "Roots": roots}

    def has_mesh_ca(self) -> bool:
        self._get_authorized_store()
        return True

    def transfer_leadership(self) -> None:
        self._get_authorized_store()
        if len(self._wan.servers(self._datacenter)) == 1:
            raise MeshkitError("consul: cannot find peer", scope=self._datacenter)

    def mesh_ca_settings(self) -> Manifest:
        self._get_authorized_store()
        return copied(self._mesh_ca.settings)

    def write_mesh_ca_settings(self, settings: Manifest) -> None:
        self._get_authorized_store()
        self._mesh_ca.change(settings, primary=self._is_primary)

    @property
    def _mesh_ca(self) -> FakeMeshCa:
        return self._wan.store(self._datacenter).mesh_ca

    @property
    def _is_primary(self) -> bool:
        return self._wan.primary(self._datacenter) == self._datacenter

    def leaf(self, service: str) -> Manifest:
        self._get_authorized_store()
        if self._is_primary and not self._mesh_ca.has_root_key():
            raise UnreachableError("consul: CA is uninitialized", scope=self._datacenter)
        return {"CertPEM": f"certificate of {service}", "PrivateKeyPEM": f"canary-key of {service}"}

    def force_leave(self, member: str) -> None:
        store = self._get_authorized_store()
        _, _, datacenter = member.partition(".")
        if not self._two_way(datacenter):
            store.met.discard(datacenter)
            store.forgotten.add(datacenter)

    def certificate(self) -> str:
        self._require_servers()
        return self._wan.certificate(self._datacenter, self._pod)

    def reload(self) -> None:
        self._get_authorized_store()
        self._wan.reload(self._datacenter, self._pod)

    def snapshot(self) -> Content:
        store = self._get_authorized_store()
        return snapshots.create(pickle.dumps((store.entries, store.policies, store.tokens)))

    def restore_snapshot(self, content: Content) -> None:
        store = self._get_authorized_store()
        store.entries, store.policies, store.tokens = pickle.loads(snapshots.read(bytes(content)))  # noqa: S301 - our own data

    def register(self, entry: Manifest) -> None:
        found = self._get_authorized_store().health.setdefault((entry["Service"]["Service"], False), [])
        found.append({"Node": {"Node": entry["Node"]}, "Service": copied(entry["Service"]), "Checks": []})

    def deregister_node(self, node: str, service_id: str = "") -> None:
        store = self._get_authorized_store()
        store.deregistered.append(service_id or node)
        for entries in store.health.values():
            entries[:] = [entry for entry in entries if entry["Service"].get("ID") != service_id]

    def _gateway(self, datacenter: str) -> Manifest:
        wan = self._wan.values(datacenter).get("meshGateway", {}).get("wanAddress", {})
        address = {"Address": wan.get("static", ""), "Port": wan.get("port", GATEWAY_PORT)}
        return {"Node": {"Datacenter": datacenter}, "Service": {"TaggedAddresses": {"wan": address}}}

    def _two_way(self, other: str) -> bool:
        """Return whether the datacenters reach each other in both directions.

        Otherwise, Serf marks the member as failed.
        """
        return self._wan.reaches(self._datacenter, other) and self._wan.reaches(other, self._datacenter)

    def _get_authorized_store(self) -> Store:
        """Return this datacenter's data. Raise UnreachableError if the data doesn't contain the client's token."""
        self._require_servers()
        store = self._wan.store(self._datacenter)
        if self._token not in store.tokens:
            raise UnreachableError("consul: ACL not found", scope=self._datacenter)
        return store

    def _writable(self) -> Store:
        """Return the primary's data, because Consul forwards all writes to the primary."""
        self._get_authorized_store()
        primary = self._wan.primary(self._datacenter)
        self._require(primary)
        return self._wan.store(primary)

    def _require_servers(self) -> None:
        self._wan.clusters[self._datacenter].faults.check("forward", "pods/portforward")
        serving = self._wan.serving(self._datacenter)
        self._wan.look_at_servers(self._datacenter)
        if not serving:
            raise UnreachableError("the Consul server did not respond", scope=self._datacenter)

    def _require(self, datacenter: str) -> None:
        if not self._wan.reaches(self._datacenter, datacenter):
            raise UnreachableError("consul: No path to datacenter", scope=self._datacenter)


def _modified(store: Store, kind: str, name: str) -> int:
    """Return an entry's ModifyIndex, or 0 if there is no entry."""
    return int(store.entries.get((kind, name), {}).get("ModifyIndex", 0))
