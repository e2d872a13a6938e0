"""Provide contract tests for implementations of ``base.Consul``."""

from __future__ import annotations

import uuid
from typing import get_args

import pytest

from meshkit.base.errors import MeshkitError, RejectedError
from meshkit.clusters.backends.client_protocols import AnonymousRequest, Consul
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import GossipKey


def _unique() -> str:
    return f"contract-{uuid.uuid4().hex[:8]}"


def _index(consul: Consul, name: str) -> int:
    return next(int(e["ModifyIndex"]) for e in consul.config_entries("service-intentions") if e["Name"] == name)


class ConsulContract:
    """Contract tests for Consul clients.

    Subclasses provide the fixtures ``consul``, a client of the primary, and ``primary``, the primary's name.
    """

    VERSION = "2.1.1"

    def test_leader_has_address(self, consul: Consul) -> None:
        assert ":" in consul.leader()

    def test_server_uses_its_certificate_after_reload(self, consul: Consul, primary: str) -> None:
        consul.reload()
        assert f"server.{primary}.consul" in certs.inspect(consul.certificate()).sans.dns

    def test_unknown_token_is_none(self, consul: Consul) -> None:
        assert consul.token(str(uuid.uuid4())) is None

    def test_write_policy_updates_existing_policy(self, consul: Consul) -> None:
        name = _unique()
        for description in ("first", "second"):
            consul.write_policy(name, 'node_prefix "" { policy = "read" }', description)
        assert consul.policies()[name]["Name"] == name
        assert len({policy["ID"] for policy in consul.policies().values() if policy["Name"] == name}) == 1

    def test_policy_rules_returns_last_written_rules(self, consul: Consul) -> None:
        name = _unique()
        for rules in ('\nnode_prefix "" { policy = "read" }\n', '\nnode_prefix "" { policy = "write" }\n'):
            consul.write_policy(name, rules, "")
            assert consul.policy_rules({name, _unique()}) == {name: rules}

    def test_policy_can_be_deleted_twice(self, consul: Consul) -> None:
        name = _unique()
        consul.write_policy(name, 'node_prefix "" { policy = "read" }', "")
        for _ in range(2):
            consul.delete_policy(name)
        assert name not in consul.policies()

    def test_write_token_updates_existing_token(self, consul: Consul) -> None:
        policy, secret, accessor = _unique(), str(uuid.uuid4()), str(uuid.uuid4())
        consul.write_policy(policy, 'node_prefix "" { policy = "read" }', "")
        for policies in ([], [{"Name": policy}]):
            consul.write_token(secret, accessor, {"Description": policy, "Policies": policies, "Local": False})
            held = consul.token(secret)
            assert held is not None
            assert (held["AccessorID"], held["SecretID"]) == (accessor, secret)
            assert [entry["Name"] for entry in held.get("Policies") or ()] == [entry["Name"] for entry in policies]
            assert secret in [token["SecretID"] for token in consul.tokens()]
        for _ in range(2):
            consul.delete_token(accessor)
        assert consul.token(secret) is None

    def test_authorize_applies_policies_and_identities(self, consul: Consul) -> None:
        policy, secret, accessor = _unique(), str(uuid.uuid4()), str(uuid.uuid4())
        consul.write_policy(policy, 'node "hidden" { policy = "deny" }', "")
        identities = [{"ServiceName": "web"}, {"ServiceName": "far", "Datacenters": ["elsewhere"]}]
        consul.write_token(secret, accessor, {"Policies": [{"Name": policy}], "ServiceIdentities": identities})
        expected = {
            ("service", "web", "write"): True,
            ("service", "far", "write"): False,
            ("service", "far", "read"): True,
            ("intention", "web", "read"): True,
            ("node", "other", "read"): True,
            ("node", "hidden", "read"): False,
            ("acl", "", "write"): False,
        }
        assert consul.authorize(secret, list(expected)) == list(expected.values())
        assert consul.authorize("anonymous", [("service", "web", "write")]) == [False]
        consul.delete_token(accessor)

    def test_deleting_missing_auth_method_succeeds(self, consul: Consul) -> None:
        consul.delete_auth_method(_unique())

    def test_config_entry_can_be_written_replaced_and_deleted(self, consul: Consul) -> None:
        name = _unique()
        for action in ("allow", "deny"):
            source = {"Name": "somebody", "Action": action}
            consul.write_config_entry({"Kind": "service-intentions", "Name": name, "Sources": [source]})
            found = [e for e in consul.config_entries("service-intentions") if e["Name"] == name]
            assert [s["Action"] for e in found for s in e["Sources"]] == [action]
        for _ in range(2):
            consul.delete_config_entry("service-intentions", name)
        assert name not in [e["Name"] for e in consul.config_entries("service-intentions")]

    def test_check_and_set_keeps_concurrent_changes(self, consul: Consul) -> None:
        name = _unique()
        entry = {"Kind": "service-intentions", "Name": name, "Sources": [{"Name": "first", "Action": "allow"}]}
        assert consul.write_config_entry(entry, cas=0) is True
        read = _index(consul, name)
        assert consul.write_config_entry(entry | {"Sources": [{"Name": "second", "Action": "allow"}]}, cas=0) is False
        assert consul.write_config_entry(entry | {"Sources": [{"Name": "third", "Action": "allow"}]}, cas=read) is True
        assert consul.write_config_entry(entry | {"Sources": [{"Name": "fourth", "Action": "deny"}]}, cas=read) is False
        assert consul.delete_config_entry("service-intentions", name, cas=read) is False
        (found,) = [e for e in consul.config_entries("service-intentions") if e["Name"] == name]
        assert [source["Name"] for source in found["Sources"]] == ["third"]
        for _ in range(2):  # deleting a missing entry succeeds with any index
            assert consul.delete_config_entry("service-intentions", name, cas=found["ModifyIndex"]) is True
        assert consul.write_config_entry(entry, cas=found["ModifyIndex"]) is False
        assert name not in [e["Name"] for e in consul.config_entries("service-intentions")]

    def test_config_entry_with_escaped_name_can_be_deleted(self, consul: Consul) -> None:
        name = f"{_unique()}+1"
        source = {"Name": "somebody", "Action": "allow"}
        consul.write_config_entry({"Kind": "service-intentions", "Name": name, "Sources": [source]})
        assert consul.delete_config_entry("service-intentions", name, cas=_index(consul, name)) is True
        assert name not in [e["Name"] for e in consul.config_entries("service-intentions")]

    def test_service_can_be_registered_and_deregistered(self, consul: Consul, primary: str) -> None:
        name = _unique()
        for identity in ("first", "second"):
            service = {"ID": f"{name}-{identity}", "Service": name, "Port": 80}
            consul.register({"Node": name, "Address": "127.0.0.1", "Service": service})
        consul.deregister_node(name, f"{name}-first")
        (found,) = consul.health(name, primary)
        assert (found["Node"]["Node"], found["Service"]["ID"]) == (name, f"{name}-second")
        consul.deregister_node(name)

    def test_config_entries_is_empty_for_unused_kind(self, consul: Consul) -> None:
        assert list(consul.config_entries("service-splitter")) == []

    def test_catalog_contains_servers(self, consul: Consul, primary: str) -> None:
        assert "consul" in consul.services(primary)
        assert [entry["ServiceName"] for entry in consul.instances("consul", primary)] == ["consul"]
        assert list(consul.instances("missing", primary)) == []

    def test_wan_members_contains_own_servers(self, consul: Consul, primary: str) -> None:
        members = {member.name: member for member in consul.wan_members()}
        assert members[f"consul-server-0.{primary}"].status == "alive"
        assert members[f"consul-server-0.{primary}"].datacenter == primary

    def test_lan_members_contains_server(self, consul: Consul, primary: str) -> None:
        assert [(each.name, each.datacenter, each.status) for each in consul.lan_members()] == [
            ("consul-server-0", primary, "alive")
        ]

    def test_gossip_key_can_be_installed_and_removed(self, consul: Consul, primary: str) -> None:
        new = GossipKey.create().reveal()
        before = consul.keyrings()
        (old,) = before[0].used
        for _ in range(2):
            consul.install_gossip_key(new)
        assert [ring.installed[new] for ring in consul.keyrings()] == [ring.installed[old] for ring in before]
        for _ in range(2):
            consul.remove_gossip_key(new)
        assert {(ring.datacenter, ring.wan) for ring in consul.keyrings()} >= {(primary, True), (primary, False)}
        assert [ring.installed for ring in consul.keyrings()] == [ring.used for ring in before]

    def test_invalid_use_of_gossip_keys_is_rejected(self, consul: Consul) -> None:
        (used,) = consul.keyrings()[0].used
        with pytest.raises(RejectedError):
            consul.remove_gossip_key(used)
        with pytest.raises(RejectedError):
            consul.use_gossip_key(GossipKey.create().reveal())

    def test_gateways_has_public_address(self, consul: Consul, primary: str) -> None:
        addresses = [gateway["Service"]["TaggedAddresses"]["wan"]["Address"] for gateway in consul.gateways()[primary]]
        assert all(addresses)

    def test_primary_has_no_acl_replication(self, consul: Consul) -> None:
        assert consul.acl_replication()["Enabled"] is False

    def test_health_returns_instances_with_nodes_and_checks(self, consul: Consul, primary: str) -> None:
        (found,) = consul.health("consul", primary)
        assert {"Node", "Service", "Checks"} <= found.keys()
        assert found["Service"]["ID"] == "consul"
        assert list(consul.health("missing", primary)) == []
        assert list(consul.health("missing", primary, proxies=True)) == []
        assert list(consul.health("consul", primary, matching='Service.Meta.version == "none"')) == []

    def test_discovery_chain_defaults_to_service(self, consul: Consul, primary: str) -> None:
        chain = consul.discovery_chain("missing", primary)["Chain"]
        assert chain["Default"] is True
        assert [(t["Service"], t["Datacenter"]) for t in chain["Targets"].values()] == [("missing", primary)]

    def test_allowed_follows_intentions(self, consul: Consul) -> None:
        name = _unique()
        assert consul.allowed("somebody", name) is False
        source = {"Name": "somebody", "Action": "allow"}
        consul.write_config_entry({"Kind": "service-intentions", "Name": name, "Sources": [source]})
        assert consul.allowed("somebody", name) is True
        consul.delete_config_entry("service-intentions", name)

    def test_servers_report_their_version(self, consul: Consul) -> None:
        assert {member.version for member in (*consul.lan_members(), *consul.wan_members())} == {self.VERSION}

    def test_primary_has_mesh_ca(self, consul: Consul) -> None:
        assert consul.has_mesh_ca()

    def test_server_refuses_requests_without_token(self, consul: Consul) -> None:
        assert [each for each in get_args(AnonymousRequest) if consul.accepts_without_token(each)] == []

    def test_acl_bootstrap_is_closed_by_management_token_in_configuration(self, consul: Consul) -> None:
        before = len(consul.tokens())
        assert not consul.close_acl_bootstrap()
        assert len(consul.tokens()) == before

    def test_local_tokens_are_counted_as_local_data(self, consul: Consul) -> None:
        before = consul.count_local_data()
        accessor = str(uuid.uuid4())
        consul.write_token(str(uuid.uuid4()), accessor, {"Description": _unique(), "Local": True})
        after = consul.count_local_data()
        consul.delete_token(accessor)
        assert after == {**before, "local ACL token": before["local ACL token"] + 1}
        assert after.keys() == {"KV entry", "local ACL token", "ACL auth method", "prepared query"}

    def test_unknown_role_is_not_listed(self, consul: Consul) -> None:
        assert _unique() not in [role["Name"] for role in consul.roles()]

    def test_only_server_keeps_leadership(self, consul: Consul) -> None:
        with pytest.raises(MeshkitError, match="cannot find peer"):
            consul.transfer_leadership()

    def test_other_key_length_creates_another_mesh_ca(self, consul: Consul) -> None:
        def read_roots() -> dict[str, bool]:
            return {root["RootCert"]: root["Active"] for root in consul.ca_roots()["Roots"]}

        before, settings = read_roots(), consul.mesh_ca_settings()
        assert settings["Provider"] == "consul"
        length = {256: 384, 384: 256}[settings["Config"].get("PrivateKeyBits", 256)]
        config = settings["Config"] | {"PrivateKeyType": "ec", "PrivateKeyBits": length}
        consul.write_mesh_ca_settings(settings | {"Config": config})
        (created,) = read_roots().keys() - before.keys()
        assert [root for root, is_active in read_roots().items() if is_active] == [created]
