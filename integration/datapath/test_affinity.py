"""Test session affinity, also with the older Envoy that users may have chosen."""

import pytest
from datapath.mesh import Mesh
from datapath.relays import restart_relay
from datapath.web_pods import get, run_pods

from meshkit.lab import toolchain

CLIENTS = [f"127.0.1.{number}" for number in range(1, 41)]


@pytest.fixture(scope="module", params=["proxy_envoy", "envoy"])
def mesh(request, tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(toolchain, "proxy_envoy", getattr(toolchain, request.param))
        with Mesh(tmp_path_factory.mktemp("mesh")) as made:
            yield made


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_each_client_stays_with_one_pod_while_that_pod_exists(mesh, protocol):
    with run_pods(3) as pods:
        port = mesh.expose(protocol, protocol, {"affinity": True}, eks=[each.port for each in pods])
        chosen = {client: get(port, client=client) for client in CLIENTS}
        assert len(set(chosen.values())) == 3
        assert {client: get(port, client=client) for client in CLIENTS} == chosen

        removed = next(each for each in pods if (200, each.name) == chosen[CLIENTS[0]])
        mesh.targets[protocol]["eks"].remove(removed.port)
        mesh.apply()

        moved = {answer for client, answer in chosen.items() if get(port, client=client) != answer}
        assert moved == {(200, removed.name)}
        assert not [name for each in pods for name in each.headers if "meshkit" in name]


def test_clients_keep_their_pods_among_many_and_after_restart(mesh):
    with run_pods(70) as pods:
        port = mesh.expose("many", "tcp", {"affinity": True}, eks=[each.port for each in pods])
        chosen = {client: get(port, client=client) for client in CLIENTS}
        assert len(set(chosen.values())) > 10

        restart_relay(mesh.server())
        mesh.targets["many"]["eks"].reverse()
        mesh.wait_for_states("many", eks="ready")

        assert {client: get(port, client=client) for client in CLIENTS} == chosen
