"""Test that proxies, commands and the mesh probe use no old data of real Consul servers."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest
from datapath.access.servers import TOKEN, WAIT_S, wait_for
from datapath.mesh import CALLER, Mesh

from meshkit.base.errors import UnreachableError
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.probes.pod import agent_config, mesh_certificate
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod import cached_values
from meshkit.services.expose.pod.consul_tasks import ConsulReader
from meshkit.services.expose.pod.proxy_agent import Agent, ProxyTask

pytestmark = pytest.mark.lab  # for its Consul


class ConsulMesh(Mesh):
    """Proxies that read from Consul as soon as they get credentials."""

    def __init__(self, folder, *servers):
        super().__init__(folder)
        self.consul = {each.datacenter: each for each in servers}

    def _create_config(self, place):
        return super()._create_config(place) | {"consul": self.consul[place.datacenter].address}


class Reader(Agent):
    """The agent of a proxy with the identity shop, which polls on request."""

    def __init__(self, server, credentials, cached=None):
        super().__init__()
        settings = {"identity": "shop", "consul": server.address, "datacenter": server.datacenter}
        self.state.update_view(config=settings, credentials=credentials)
        self.state.record(cached=cached)
        self._task = ProxyTask(self.state, "consul", ConsulReader(self.state))

    @property
    def view(self):
        return self.state.get().view

    def poll(self):
        self._task.run_once()
        return not self._task.failure

    def admits(self):
        self.poll()
        return self.view.is_allowed("web")


def call(port):
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status


def connect(server):
    return closing(ConsulClient(server.datacenter, server.ports["https"], TOKEN, str(server.ca_file)))


def read_first_answer(read):
    answers = []

    def has_answer():
        with suppress(UnreachableError):
            answers.append(read())
        return bool(answers)

    wait_for(has_answer, "an answer")
    return answers[0]


@pytest.mark.parametrize("primary", ["eks", "aks"], ids=["in the primary", "in a secondary"], indirect=True)
def test_proxy_admits_no_denied_caller_while_primary_replays(tmp_path, primary, secondary, application):
    with ConsulMesh(tmp_path, primary, secondary) as mesh:
        port = mesh.expose("web", "http", eks=application)
        source = get_identity(CALLER)
        destination = get_identity(mesh.server().place)
        for place, pod in mesh.pods.items():
            pod.tell(credentials=mesh.consul[place.datacenter].create_credentials(get_identity(place), primary))
        wait_for(lambda: call(port) == 403, "the default denial")
        primary.write_intention(source, destination, "allow")
        wait_for(lambda: call(port) == 204, "the permission")
        primary.slow_down_replay()
        primary.write_intention(source, destination, "deny")
        wait_for(lambda: call(port) == 403, "the denial")
        statuses = set()

        def has_caught_up():
            statuses.add(call(port))
            return mesh.consul["eks"].read_action(destination) == "deny"

        primary.restart()
        mesh.consul["eks"].wait_for_action(destination, "allow")
        wait_for(has_caught_up, "the end of the replay")

        assert statuses == {403}
        primary.write_intention(source, destination, "allow")
        wait_for(lambda: call(port) == 204, "the new permission")


def test_first_answers_during_replay_are_current(primary, tmp_path):
    reader = Reader(primary, primary.create_credentials("shop", primary))
    source = agent_config.CertificateSource(
        server=f"https://{primary.address}",
        server_name="server.aks.consul",
        ca=str(primary.ca_file),
        service="shop",
        token_file="",
        directory=str(tmp_path),
    )
    deleted = primary.request("PUT", "/v1/acl/token", {"Description": "deleted"})
    primary.write_intention("web", "shop", "allow")
    primary.slow_down_replay()
    primary.write_intention("web", "shop", "deny")
    primary.request("DELETE", f"/v1/acl/token/{deleted['AccessorID']}")
    late = primary.request("PUT", "/v1/acl/token", {"Description": "late"})
    primary.request("PUT", "/v1/connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})

    def has_both_roots():
        wait_for(lambda: reader.poll() or reader.view.roots, "the proxy's roots")
        return reader.view.roots.count("BEGIN") == 2

    with connect(primary) as client, ThreadPoolExecutor(8) as pool:
        checks = {
            "proxy's roots": has_both_roots,
            "probe's roots": lambda: mesh_certificate._fetch_roots(source).count("BEGIN") == 2,
            "roots": lambda: len(client.ca_roots()["Roots"]) == 2,
            "CA settings": lambda: client.mesh_ca_settings()["Config"].get("PrivateKeyBits") == 384,
            "intentions": lambda: client.config_entries("service-intentions")[0]["Sources"][0]["Action"] == "deny",
            "decision": lambda: not client.allowed("web", "shop"),
            "token": lambda: client.token(deleted["SecretID"]) is None,
        }
        primary.restart()
        primary.wait_for_action("shop", "allow")
        deletion = pool.submit(read_first_answer, lambda: client.delete_token(late["AccessorID"]))
        results = dict(zip(checks, pool.map(read_first_answer, checks.values()), strict=True))
        deletion.result()
        primary.wait_for_ca()
        results["deletion"] = client.token(late["SecretID"]) is None

    assert [name for name, is_current in results.items() if not is_current] == []


def test_restored_primary_takes_effect_in_all_datacenters(primary, secondary):
    readers = [Reader(each, each.create_credentials("shop", primary)) for each in (primary, secondary)]
    primary.write_intention("web", "shop", "allow")
    with connect(primary) as client:
        snapshot = client.snapshot()
        primary.write_intention("web", "shop", "deny")
        secondary.wait_for_action("shop", "deny")
        wait_for(lambda: all(each.poll() and not each.admits() for each in readers), "the denial")
        primary.restart(is_emptied=True)
        primary.wait_for_ca()
        client.restore_snapshot(snapshot)
    primary.restart()
    primary.wait_for_ca()
    primary.request("PUT", f"/v1/agent/join/127.0.0.1:{secondary.ports['serf_wan']}?wan=1")

    wait_for(lambda: all(each.admits() for each in readers), "the restored permission")


def test_restored_secondary_without_primary_admits_no_denied_caller(primary, secondary):
    credentials = secondary.create_credentials("shop", primary)
    running = Reader(secondary, credentials)
    primary.write_intention("web", "shop", "allow")
    secondary.wait_for_action("shop", "allow")
    with connect(secondary) as client:
        snapshot = client.snapshot()
        primary.write_intention("web", "shop", "deny")
        wait_for(lambda: running.poll() and not running.admits(), "the denial")
        primary.close()
        client.restore_snapshot(snapshot)
    secondary.wait_for_ca()
    new = Reader(secondary, credentials, cached_values.get_values(running.view))

    assert (secondary.read_action("shop"), running.admits(), new.admits()) == ("allow", False, False)
    assert new.view.leaf


def test_permission_stays_while_emptied_secondary_catches_up(primary, secondary):
    credentials = secondary.create_credentials("shop", primary)
    running = Reader(secondary, credentials)
    for number in range(300):  # a secondary copies 100 entries a second, in the order of their names
        primary.write_intention("web", f"other-{number}", "allow")
    primary.write_intention("web", "shop", "allow")
    wait_for(lambda: running.poll() and running.admits(), "the permission")
    new = Reader(secondary, credentials, cached_values.get_values(running.view))

    def has_caught_up():
        assert (running.admits(), new.admits()) == (True, True)
        return secondary.read_action("shop") == "allow"

    secondary.restart(is_emptied=True)
    wait_for(has_caught_up, "the replication")
