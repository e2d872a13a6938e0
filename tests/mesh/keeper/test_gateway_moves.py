"""Test the keeper's decisions about gateway addresses. integration/unattended runs them with Kubernetes and Consul."""

import json
import socket
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

from meshkit.base.pod.keeper_addresses import CONFIG_MAP, Address, get_addresses
from meshkit.base.pod.log import ProgramError, StatusError
from meshkit.base.pod.pod_kubernetes import ApiClient
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SERVICE
from meshkit.mesh.consul.gateway_service import OPTIONS
from meshkit.mesh.keeper.pod import gateway_moves
from meshkit.mesh.keeper.pod.gateway_moves import (
    AddressList,
    GatewayCatalog,
    GatewayRegistration,
    GatewayStatus,
    Move,
    MoveAnnouncement,
)
from meshkit.mesh.keeper.pod.gateway_relay import Relay
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, Settings

OLD = Address("192.0.2.1", 443)
NEW = Address("192.0.2.2", 443)
OTHER = Address("192.0.2.3", 443)
ENTRY = {"Address": "@LAN_ADDRESS@", "Service": {"TaggedAddresses": {"wan": {"Address": OLD.host}}}}


class Api(ApiClient):
    """The objects of a cluster whose load balancer has moved from OLD to NEW."""

    def __init__(self):
        self.chart = {
            "registration.json": json.dumps(ENTRY),
            "spare.json": '{"Service": {"ID": "spare-@NUMBER@"}}',
            "spare-entries": "2",
            "follow-service": "true",
            "primary-gateways": str(OLD),
        }
        self.items = {
            ("configmaps", GATEWAY): {"data": self.chart},
            ("configmaps", CONFIG_MAP): {"metadata": {}},
            ("services", GATEWAY): {"spec": {"clusterIP": "10.0.0.1"}},
        }
        self.objects = ClusterObjects(self, "consul")
        self.move({"ip": NEW.host})

    def move(self, *ingress, options=""):
        status = {"loadBalancer": {"ingress": ingress}}
        self.items["services", GATEWAY_SERVICE] = {"metadata": {"annotations": {OPTIONS: options}}, "status": status}

    def request(self, method, path, item=None, **_):
        key = tuple(path.split("/")[-2:])
        if key not in self.items:
            raise StatusError("not found", 404)
        if method == "PUT":
            self.items[key] = item
        return self.items[key]


@dataclass
class Catalog:
    """Consul's data. ``lists`` has the addresses in each reachable datacenter."""

    datacenter: str = "eks"
    lists: dict = field(default_factory=dict)
    moves: dict = field(default_factory=dict)
    written: list = field(default_factory=list)

    def read_addresses(self, datacenter):
        if datacenter not in self.lists:
            raise ProgramError("no path")
        return dict(self.lists[datacenter])

    def read_service(self):
        return self.written[-1]["Service"] | {"ModifyIndex": 7} if self.written else {}

    def register(self, entry):
        self.written.append(entry)

    def needs_spare_entries(self):
        return True

    def prompt_connection(self, datacenter):
        assert datacenter == "aks"

    def read_move(self, datacenter):
        return self.moves.get(datacenter)

    def write_move(self, datacenter, move):
        self.moves[datacenter] = move


@pytest.fixture
def api():
    return Api()


@pytest.fixture
def relay():
    with Relay("127.0.0.1", 0) as made:
        yield made


def run(task):
    """Run a task, and return the names and labels of its metrics that are 1."""
    return [(each.name, *dict(labels).values()) for each in task.run() for labels, value in each.points if value]


def register(api):
    """Return the host that the keeper registers in an empty catalog."""
    catalog = Catalog()
    run(GatewayRegistration(api.objects, catalog))
    return catalog.read_service()["TaggedAddresses"]["wan"]["Address"]


def test_registration_is_written_once_with_its_spare_entries(api):
    catalog = Catalog()
    for _ in range(2):
        run(GatewayRegistration(api.objects, catalog))
    assert [entry["Service"].get("ID") for entry in catalog.written] == ["spare-1", "spare-2", None]
    assert catalog.written[-1]["Address"] == "10.0.0.1"


@pytest.mark.parametrize(("version", "is_needed"), [("1.14.11", True), ("1.21.0", False), ("2.1.1", False)])
def test_only_old_servers_need_spare_entries(version, is_needed):
    consul = SimpleNamespace(request=lambda *_: {"Config": {"Version": version}})
    assert GatewayCatalog(consul, "aks").needs_spare_entries() == is_needed


def test_last_host_stays_while_the_load_balancer_has_none(api):
    api.move({"hostname": "new.example"})
    assert register(api) == "new.example"
    api.move()
    assert register(api) == "new.example"


def test_host_stays_while_the_load_balancer_lists_it(api):
    run(AddressList(api.objects, Catalog("eks", {"eks": {"eks": OLD}}), "aks"))
    status = GatewayStatus(api.objects, Settings("eks", "aks", "consul", follows_service=True))
    api.move({"ip": NEW.host}, {"ip": OLD.host})
    assert (register(api), run(status)) == (OLD.host, [])
    api.move({"ip": NEW.host}, {"ip": OTHER.host})
    assert (register(api), run(status)) == (NEW.host, [("meshkit_gateway_address_outdated",)])
    api.move({"ip": OTHER.host}, {"ip": NEW.host})
    assert register(api) == NEW.host


def test_address_from_the_user_replaces_a_followed_one(api):
    assert register(api) == NEW.host
    api.chart["follow-service"] = "false"
    assert register(api) == OLD.host
    assert api.objects.read_data(CONFIG_MAP)["moved"] == ""


@pytest.mark.parametrize(("resolved", "host"), [("10.1.1.1", "new.example"), ("20.1.1.1", OLD.host)])
def test_internal_gateway_follows_only_to_private_addresses(api, monkeypatch, resolved, host):
    monkeypatch.setattr(socket, "gethostbyname_ex", lambda name: (name, [], [resolved]))
    api.move({"hostname": "new.example"}, options='{"internal": true}')
    assert register(api) == host


def test_primary_announces_its_address_until_the_secondary_has_it(api):
    catalog = Catalog("aks", {"aks": {"aks": NEW, "unreachable": OTHER, "eks": OTHER}, "eks": {"aks": OLD}})
    assert run(MoveAnnouncement(api.objects, catalog)) == [("meshkit_gateway_move_pending", "eks")]
    assert catalog.moves == {"eks": Move(OLD, NEW)}
    catalog.lists["eks"]["aks"] = NEW
    assert run(MoveAnnouncement(api.objects, catalog)) == []
    assert catalog.moves == {"eks": None}


def test_unreachable_secondary_is_reported_only_until_it_confirms_a_new_address(api, monkeypatch):
    monkeypatch.setattr(gateway_moves, "CONFIRMED_S", 0)
    register(api)
    catalog = Catalog("aks", {"aks": {"aks": NEW, "eks": OTHER}})
    task = MoveAnnouncement(api.objects, catalog)
    assert run(task) == [("meshkit_gateway_move_pending", "eks")]
    catalog.lists["eks"] = {"aks": NEW}
    assert run(task) == []
    del catalog.lists["eks"]
    assert run(task) == run(task) == []


def test_confirmation_survives_restart_of_keeper_but_not_next_move(api):
    register(api)
    catalog = Catalog("aks", {"aks": {"aks": NEW, "eks": OTHER}, "eks": {"aks": NEW}})
    run(MoveAnnouncement(api.objects, catalog))
    del catalog.lists["eks"]
    assert run(MoveAnnouncement(api.objects, catalog)) == []
    catalog.lists["aks"]["aks"] = Address("192.0.2.4", 443)
    assert run(MoveAnnouncement(api.objects, catalog)) == [("meshkit_gateway_move_pending", "eks")]


def test_primary_asks_a_current_secondary_again_after_the_next_move(api):
    catalog = Catalog("aks", {"aks": {"aks": OLD, "eks": OTHER}, "eks": {"aks": OLD}})
    task = MoveAnnouncement(api.objects, catalog)
    run(task)
    catalog.lists["eks"]["aks"] = OTHER
    assert run(task) == []
    catalog.lists["aks"]["aks"] = NEW
    assert run(task) == [("meshkit_gateway_move_pending", "eks")]


@pytest.mark.parametrize(
    ("listed", "move", "target"),
    [(OLD, None, None), (OLD, Move(OLD, NEW), NEW), (NEW, None, NEW), (OTHER, Move(OLD, NEW), OTHER)],
    ids=["unchanged", "announced", "replicated", "outdated announcement"],
)
def test_relay_and_list_get_the_newest_address(api, relay, listed, move, target):
    run(AddressList(api.objects, Catalog("eks", {"eks": {"aks": listed}}, {"eks": move}), "aks", relay))
    assert relay.target == target
    assert get_addresses(api.items["configmaps", CONFIG_MAP]) == {"aks": target or OLD}


def test_new_keeper_relays_without_consul(api, relay):
    run(AddressList(api.objects, Catalog("eks", {"eks": {"aks": NEW}}), "aks"))
    with pytest.raises(ProgramError):
        run(AddressList(api.objects, Catalog(), "aks", relay))
    assert relay.target == NEW


def test_outdated_keeper_does_not_relay_to_former_primary(api, relay):
    """The servers' configuration has the address OLD, which here belongs to the promoted datacenter gke."""
    run(AddressList(api.objects, Catalog("eks", {"eks": {"aks": NEW, "gke": OLD}}), "aks", relay))
    assert relay.target is None


def test_killed_relay_resets_the_connections_of_servers():
    program = (
        "import sys; from meshkit.mesh.keeper.pod.gateway_relay import Relay\n"
        "relay = Relay('127.0.0.1', 0); relay.target = ('127.0.0.1', int(sys.argv[1]))\n"
        "print(relay.server_address[1], flush=True); relay.serve_forever()"
    )
    with socket.create_server(("127.0.0.1", 0)) as gateway:
        command = [sys.executable, "-c", program, str(gateway.getsockname()[1])]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as keeper, ExitStack() as stack:
            stack.callback(keeper.kill)
            server = stack.enter_context(socket.create_connection(("127.0.0.1", int(keeper.stdout.readline()))))
            server.sendall(b"ping")
            assert stack.enter_context(gateway.accept()[0]).recv(4, socket.MSG_WAITALL) == b"ping"
            keeper.kill()
            with pytest.raises(ConnectionResetError):
                server.recv(1)


def test_relay_copies_both_directions_and_their_ends(relay):
    with socket.create_server(("127.0.0.1", 0)) as gateway, socket.create_connection(relay.server_address) as server:
        relay.target = Address(*gateway.getsockname())
        relay.handle_request()
        server.sendall(b"request")
        server.shutdown(socket.SHUT_WR)
        with gateway.accept()[0] as accepted:
            assert accepted.recv(100, socket.MSG_WAITALL) == b"request"
            accepted.sendall(b"response")
        assert server.recv(100, socket.MSG_WAITALL) == b"response"


def test_relay_without_a_target_closes_connections(relay):
    with socket.create_connection(relay.server_address) as server:
        relay.handle_request()
        assert server.recv(1) == b""


def test_status_reports_problems_without_writing_to_consul(api):
    run(AddressList(api.objects, Catalog("eks", {"eks": {"eks": OLD}}), "aks"))
    status = GatewayStatus(api.objects, Settings("eks", "aks", "consul", follows_service=True))
    assert run(status) == [("meshkit_gateway_address_outdated",)]
    assert run(GatewayStatus(api.objects, Settings("eks", "aks", "consul"))) == []
    api.move({"ip": OLD.host})
    assert run(status) == []
    api.move()
    assert run(status) == [("meshkit_gateway_object_missing", f"address of Service {GATEWAY_SERVICE}")]
    del api.items["services", GATEWAY_SERVICE]
    assert run(status) == [("meshkit_gateway_object_missing", f"Service {GATEWAY_SERVICE}")]
