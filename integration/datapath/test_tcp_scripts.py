"""Play random scripts directly and through the proxies, and require the same observations on both ends."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from datapath.exported_mesh import ExportedMesh
from datapath.mesh import wait_for
from datapath.sockets import Server
from datapath.tcp_scripts import create_script, play

LARGE = dict(enumerate((5_000_000, 8_000_000, 20_000_000, 20_000_000, 50_000_000, 50_000_000)))
SEEDS = range(300)


def play_all(open_pair):
    """Return the observations by seed. The connections run at the same time, so they also compete for the proxies."""
    pairing = threading.Lock()

    def play_one(seed):
        with pairing:
            ends = open_pair()
        return play(create_script(seed, LARGE.get(seed, 0)), *ends)

    with ThreadPoolExecutor(24) as pool:
        return dict(zip(SEEDS, pool.map(play_one, SEEDS), strict=True))


def play_both(server, port):
    """Return the observations on direct connections, and those through a port of the mesh."""
    return tuple(play_all(lambda each=each: (server.connect(each), server.accept())) for each in (server.port, port))


@pytest.fixture(scope="module")
def observed(mesh):
    with Server() as server:
        return play_both(server, mesh.expose("scripts", "tcp", eks=server.port))


@pytest.mark.parametrize("seed", SEEDS)
def test_ends_observe_what_they_do_on_a_direct_connection(observed, seed):
    direct, exposed = observed
    client, server = create_script(seed, LARGE.get(seed, 0))
    assert [each.size for each in direct[seed]] == [server.size, client.size]
    assert exposed[seed] == direct[seed]


def test_counters_have_every_byte_and_no_error(mesh, observed):
    wait_for(lambda: not mesh.caller.read()["open"], "the end of all connections")
    counts = mesh.count("scripts")
    received, sent = (sum(each[end].size for each in observed[0].values()) for end in (0, 1))
    assert (counts["requests"], counts["received_bytes"], counts["sent_bytes"]) == (len(SEEDS), received, sent)
    assert (counts["errors"], counts["resets"]) == (0, 0)


@pytest.mark.long
def test_member_of_headless_export_behaves_like_a_direct_connection(tmp_path):
    with ExportedMesh(tmp_path) as mesh, Server() as server:
        direct, exposed = play_both(server, mesh.export_members("scripts", server.port, ["a"])["a"])
        assert exposed == direct
        wait_for(lambda: not any(each.read()["open"] for each in mesh.pods.values()), "the end of all connections")
