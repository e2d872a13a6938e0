"""Test what the end of the drain time does in shared proxies."""

from datapath.exported_mesh import ExportedMesh
from datapath.mesh import wait_for
from datapath.sockets import Server, assert_open, describe, receive

from meshkit.expose.pod import envoy


def test_old_listeners_end_with_only_connections_of_changed_ports(tmp_path, monkeypatch):
    monkeypatch.setattr(envoy, "DRAIN_S", 1)
    with ExportedMesh(tmp_path) as mesh, Server() as server:
        steady = server.open_pair(mesh.expose("steady", "tcp", eks=server.port))
        client, _ = server.open_pair(mesh.expose("removed", "tcp", eks=server.port))
        del mesh.exposures["removed"]
        mesh.apply()

        def count_old():
            return [
                count for pod in mesh.pods.values() for count in pod.read_stats("listener_manager.*draining").values()
            ]

        wait_for(lambda: set(count_old()) == {0}, "the end of old listeners")
        assert receive(client) == describe(b"")
        assert_open(*steady)
