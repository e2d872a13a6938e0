"""Test the settings that the agent writes for the relay."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from meshkit.services.expose.pod import relay_control
from meshkit.services.expose.pod.agent_state import Applied
from meshkit.services.expose.pod.peer_routing import Routing
from meshkit.services.expose.pod.proxy_names import MESH_PORT, PROXY, SERVICE_LABEL
from meshkit.services.expose.pod.proxy_view import Detour, View
from meshkit.services.expose.pod.relay.relay_contract import CERTIFICATE_FILE, SETTINGS_FILE

PEERS = {
    "own": {"datacenter": "aks", "host": PROXY, "port": MESH_PORT},
    "far": {"datacenter": "eks", "host": "gateway", "port": 8443},
}
PORT = {"key": "db.5432", "name": "db", "port": 5432, "protocol": "tcp"}
IMPORT = PORT | {"listen": 21000, "peers": {"aks": "own", "eks": "far"}, "outage_s": 20}
EXPORT = PORT | {"service": "db", "port_name": "", "host": "", "callers": {"far": "eks"}, "jwt": None}
CONFIG = {"datacenter": "aks", "identity": "own", "peers": PEERS, "imports": [IMPORT], "exports": [EXPORT]}
READY = {"ready": True}
TERMINATING = {"ready": False, "serving": True, "terminating": True}


def create_slice(service, conditions):
    """Return an EndpointSlice with these conditions by address."""
    return {
        "metadata": {"labels": {SERVICE_LABEL: service}},
        "addressType": "IPv4",
        "ports": [{"port": 15432}],
        "endpoints": [{"addresses": [address], "conditions": each} for address, each in conditions.items()],
    }


VIEW = View(
    config=CONFIG,
    trust_domain="mesh.consul",
    leaf={"CertPEM": "certificate", "PrivateKeyPEM": "private key"},
    intentions=[("far", "allow")],
    addresses={"gateway": "192.0.2.1", PROXY: "192.0.2.2"},
    slices=[create_slice("db", {"192.0.2.11": READY, "192.0.2.12": READY, "192.0.2.13": TERMINATING})],
)


def create_settings(routing=None, **changes):
    return relay_control.create_settings(Applied(replace(VIEW, **changes), {"db.5432": routing or Routing()}))


def test_peer_is_dialed_through_the_gateway_with_its_names():
    peer = create_settings()["peers"]["far"]
    assert peer["addresses"] == [("192.0.2.1", 8443)]
    assert peer["server_name"] == "far.default.eks.internal.mesh.consul"
    assert peer["spiffe_id"] == "spiffe://mesh.consul/ns/default/dc/eks/svc/far"


def test_own_namespace_needs_no_lane_through_the_network():
    peer = create_settings(Routing({"aks": 1}))["peers"]["own"]
    assert (peer["addresses"], peer["server_name"], peer["is_used"]) == ([], "", False)


@pytest.mark.parametrize(("weights", "is_used"), [({"eks": 1}, True), ({"aks": 1}, False)])
def test_only_a_peer_with_traffic_is_used(weights, is_used):
    assert create_settings(Routing(weights), responsive_peers={"far"})["peers"]["far"]["is_used"] == is_used
    assert not create_settings(Routing(weights))["peers"]["far"]["is_used"]


def test_responsive_peer_gets_more_attempts():
    assert create_settings()["peers"]["far"]["attempts"] == relay_control.USUAL_ATTEMPTS
    peer = create_settings(responsive_peers=frozenset({"far"}))["peers"]["far"]
    assert peer["attempts"] == relay_control.RESPONSIVE_ATTEMPTS


def test_detour_replaces_the_gateways_and_shortens_the_attempts():
    detour = Detour(gateways=(("192.0.2.7", 8443),), connect_timeout_s=0.4, renewals=3)
    peer = create_settings(detours={"far": detour})["peers"]["far"]
    assert (peer["addresses"], peer["renewals"]) == ([("192.0.2.7", 8443)], 3)
    assert (peer["timeout_s"], peer["attempts"]) == (0.4, relay_control.SHORT_ATTEMPTS)


def test_import_has_the_decision():
    (port,) = create_settings(Routing({"aks": 1}, lost=frozenset({"eks"})))["imports"]
    assert (port["weights"], port["lost"]) == ({"aks": 1}, ["eks"])
    assert (port["is_http"], port["listen"], port["outage_s"]) == (False, 21000, 20)


@pytest.mark.parametrize(
    ("fields", "targets"),
    [
        ({}, [("192.0.2.11", 15432), ("192.0.2.12", 15432)]),
        ({"host": "db.example"}, [("db.example", 5432)]),
        ({"protocol": "grpc"}, []),
    ],
    ids=["ready pods", "host", "Envoy chooses"],
)
def test_export_has_its_callers_and_targets(fields, targets):
    (port,) = create_settings(config=CONFIG | {"exports": [EXPORT | fields]})["exports"]
    assert (port["callers"], port["targets"]) == (["spiffe://mesh.consul/ns/default/dc/eks/svc/far"], targets)


def test_terminating_pod_serves_while_no_pod_is_ready():
    (port,) = create_settings(slices=[create_slice("db", {"192.0.2.13": TERMINATING})])["exports"]
    assert (port["targets"], port["skips_pods"]) == ([("192.0.2.13", 15432)], False)


def test_siblings_include_terminating_proxies():
    settings = create_settings(slices=[create_slice(PROXY, {"192.0.2.21": READY, "192.0.2.22": TERMINATING})])
    assert settings["siblings"] == [("192.0.2.21", MESH_PORT), ("192.0.2.22", MESH_PORT)]
    assert settings["ready_siblings"] == [("192.0.2.21", MESH_PORT)]


@pytest.mark.parametrize(
    "changes",
    [
        {"leaf": VIEW.leaf | {"CertPEM": "renewed"}},
        {"roots": "another root"},
        {"intentions": [("far", "deny")]},
        {"config": CONFIG | {"limits": {"connections": 1}}},
    ],
    ids=["certificate", "roots", "intentions", "limit"],
)
def test_version_changes_only_with_the_settings(changes):
    assert create_settings()["version"] == create_settings()["version"] != create_settings(**changes)["version"]


def test_files_are_written_for_an_absent_relay_and_only_one_has_the_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = relay_control.RelayFiles()

    files.update(Applied(VIEW))

    text = Path(SETTINGS_FILE).read_text()
    assert ("private key" in text, "private key" in Path(CERTIFICATE_FILE).read_text()) == (False, True)
    assert json.loads(text)["version"] == files.version
    assert relay_control.find_unapplied({relay_control.RELAY: files.version}) == [relay_control.RELAY]
