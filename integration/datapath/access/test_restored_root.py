"""Test when a real secondary follows the older root CA that a restore brings back in the primary."""

import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext

import pytest
from datapath.access.servers import TOKEN, Consul, wait_for
from ports import reserve_port

from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.pki import certs

pytestmark = pytest.mark.lab  # for its Consul

WRITES = 300
"""The entries in the primary's log between the snapshot and the rotation. A restore and a restart add about 20."""

LAG_S = 15
"""Longer than a secondary's first three pauses after errors, which take 14 s at most."""


def connect(server: Consul) -> closing[ConsulClient]:
    return closing(ConsulClient(server.datacenter, server.ports["https"], TOKEN, str(server.ca_file)))


def read_root(server: Consul) -> str:
    return server.request("GET", "/v1/connect/ca/roots?consistent")["ActiveRootID"]


def change_settings(primary: Consul, changes: dict[str, object]) -> None:
    with connect(primary) as consul:
        mesh_ca.change_settings(consul, changes)


def wait_for_same_root(primary: Consul, secondary: Consul) -> None:
    wait_for(lambda: read_root(secondary) == read_root(primary), "the primary's root in the secondary")


@contextmanager
def replace_data(primary: Consul) -> Iterator[None]:
    """Start the primary without data. Other ports hide it from the secondary, like a missing mesh gateway."""
    file = primary.folder / "config.json"
    config = json.loads(file.read_text())
    ports = config["ports"] | {"server": reserve_port(), "serf_wan": reserve_port()}
    file.write_text(json.dumps(config | {"ports": ports}))
    primary.restart(is_emptied=True)
    primary.wait_for_ca()
    wait_for(lambda: primary.request("GET", "/v1/acl/token/self"), "the management token")
    yield
    file.write_text(json.dumps(config))


def restore_older_root(primary: Consul, secondary: Consul, *, is_log_lost: bool) -> str:
    """Take a snapshot, rotate the root in both datacenters, and restore the primary. Return the restored root's ID."""
    old = read_root(primary)
    with connect(primary) as consul:
        snapshot = consul.snapshot()
    for number in range(WRITES):
        primary.request("PUT", "/v1/kv/counter", str(number))
    change_settings(primary, {"PrivateKeyType": "ec", "PrivateKeyBits": mesh_ca.KEY_BITS[1]})
    assert read_root(primary) != old
    wait_for_same_root(primary, secondary)

    with replace_data(primary) if is_log_lost else nullcontext(), connect(primary) as consul:
        consul.restore_snapshot(snapshot)
    primary.restart()  # as meshkit does, because servers keep the old CA in memory
    primary.wait_for_ca()
    primary.request("PUT", f"/v1/agent/join/127.0.0.1:{secondary.ports['serf_wan']}?wan=1")
    wait_for(lambda: secondary.request("GET", f"/v1/catalog/nodes?dc={primary.datacenter}"), "a path to the primary")
    assert read_root(primary) == old
    return old


def check_lag(secondary: Consul, root: str) -> None:
    """Check that a secondary keeps another root, although it reaches the primary."""
    end = time.monotonic() + LAG_S
    while time.monotonic() < end:
        assert read_root(secondary) != root
        time.sleep(0.5)


def check_signing(secondary: Consul, root: str) -> None:
    """Check that a secondary signs certificates with an intermediate CA of this root."""
    (active,) = (each for each in secondary.request("GET", "/v1/connect/ca/roots")["Roots"] if each["Active"])
    intermediate = active["IntermediateCerts"][-1]
    assert active["ID"] == root
    assert certs.is_issued_by(intermediate, active["RootCert"])
    assert certs.is_issued_by(secondary.request("GET", "/v1/agent/connect/ca/leaf/web")["CertPEM"], intermediate)


def test_secondary_follows_restored_root_after_changed_setting(primary: Consul, secondary: Consul) -> None:
    root = restore_older_root(primary, secondary, is_log_lost=False)
    check_lag(secondary, root)

    change_settings(primary, {mesh_ca.RESTORED_AT: "2027-01-01T00:00:00+00:00"})

    wait_for_same_root(primary, secondary)
    check_signing(secondary, root)


def test_secondary_needs_restart_if_primary_has_lost_its_log(primary: Consul, secondary: Consul) -> None:
    root = restore_older_root(primary, secondary, is_log_lost=True)
    change_settings(primary, {mesh_ca.RESTORED_AT: "2027-01-01T00:00:00+00:00"})
    check_lag(secondary, root)

    secondary.restart()

    wait_for_same_root(primary, secondary)
    check_signing(secondary, root)
