"""Test that a change leaves other Services and open connections alone, and that Envoy keeps nothing of it."""

from contextlib import closing
from http.client import HTTPConnection

import pytest
from datapath.exported_mesh import ExportedMesh
from datapath.mesh import read_json, wait_for
from datapath.sockets import WAIT_S, Server, assert_open, describe, receive
from datapath.web_pods import run_pods


@pytest.fixture
def mesh(tmp_path):
    with ExportedMesh(tmp_path) as made:
        yield made


def read_listeners(pod):
    """Return the time at which Envoy has last changed each listener."""
    found = read_json(pod.ports["ADMIN_PORT"], "/config_dump?resource=dynamic_listeners")["configs"]
    return {each["name"]: each["active_state"]["last_updated"] for each in found if "active_state" in each}


def count_parts(mesh):
    """Return the numbers of chains, listeners and clusters in each Envoy's memory, including replaced ones."""
    patterns = ("limit.*active_connections", "^listener.*downstream_pre_cx_active", "membership_total")
    return [len(pod.read_stats(pattern)) for pod in mesh.pods.values() for pattern in patterns]


def test_rollout_changes_only_the_listeners_of_its_service_and_leaves_nothing(mesh):
    with Server() as server:
        steady = server.open_pair(mesh.expose("steady", "tcp", eks=server.port))
        other = server.open_pair(mesh.export_members("other", server.port, ["a"])["a"])
        first = server.open_pair(mesh.export_members("rolling", server.port, ["pod-0"])["pod-0"])
        parts = count_parts(mesh)
        before = [read_listeners(pod) for pod in mesh.pods.values()]

        for name in (f"pod-{number}" for number in range(1, 6)):
            for end in server.open_pair(mesh.export_members("rolling", server.port, [name])[name]):
                end.close()

        after = [read_listeners(pod) for pod in mesh.pods.values()]
        changed = [{name for name in old if old[name] != new[name]} for old, new in zip(before, after, strict=True)]
        assert changed == [{f"import.{first[0].getpeername()[1]}"}, {"mesh.rolling_shop"}]
        wait_for(lambda: len(read_listeners(mesh.caller)) == len(before[0]) + 1, "the end of the unused listeners")
        assert_open(*first)
        assert receive(server.connect(first[0].getpeername()[1])) == describe(b"")
        for end in first:
            end.close()
        wait_for(lambda: count_parts(mesh) == parts, "the end of all replaced parts")
        assert_open(*steady)
        assert_open(*other)


def test_client_of_deleted_http_port_must_reconnect(mesh):
    with run_pods(1) as (pod,):
        port = mesh.expose("web", "http", eks=pod.port)
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
            connection.request("GET", "/")
            assert connection.getresponse().read().decode() == pod.name
            del mesh.exposures["web"]
            mesh.apply()
            connection.request("GET", "/")
            with connection.getresponse() as response:
                assert (response.status, response.will_close) == (404, True)


def test_listeners_follow_changes_again_after_envoy_has_rejected_a_chain(mesh):
    def set_window(size):
        mesh.limits = mesh.limits | {"window_bytes": size}
        mesh.caller.tell(config=mesh._create_config(mesh.caller_place))

    with run_pods(1) as (pod,):
        port = mesh.expose("web", "http", eks=pod.port)
        set_window(1)
        wait_for(lambda: any(mesh.caller.read_stats("lds.update_rejected").values()), "the rejection")
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
            connection.connect()
            set_window(1 << 17)
            wait_for(lambda: not mesh.caller.read()["unapplied"], "the corrected listeners")
            connection.request("GET", "/")
            assert connection.getresponse().read().decode() == pod.name
