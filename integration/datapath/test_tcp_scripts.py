"""Play seeded scripts directly and through the proxies, and require the same observations on both ends."""

import random
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Semaphore

import pytest
from datapath.exported_mesh import ExportedMesh
from datapath.mesh import wait_for
from datapath.relays import create_impatient_mesh, restart_gateways, restart_relay
from datapath.sockets import RESET, Server
from datapath.tcp_scripts import CLEAN_PAIRS, create_script, play, predict

LARGE = dict(enumerate((5_000_000, 8_000_000, 20_000_000, 20_000_000, 50_000_000, 50_000_000)))
PLAYERS = 24


def create_scripts(seeds, **options):
    return {seed: create_script(seed, LARGE.get(seed, 0), **options) for seed in seeds}


def play_all(scripts, open_pair):
    """Return the observations by seed. The connections run at the same time, so they also compete for the proxies."""
    free_players = Semaphore(PLAYERS)
    playing = {}
    with ThreadPoolExecutor(PLAYERS) as pool:
        for seed, script in scripts.items():
            free_players.acquire()
            playing[seed] = pool.submit(play, script, *open_pair(seed))
            playing[seed].add_done_callback(lambda _: free_players.release())
    return {seed: each.result() for seed, each in playing.items()}


def play_through(scripts, server, port):
    """Play without waiting for an answer first, so that a script's first steps overtake the stream's start."""
    return play_all(scripts, lambda _: (server.connect(port), server.accept()))


def play_with_restarts(scripts, server, mesh, name, restart):
    """Restart a hop before one in 25 scripts, while the earlier ones run."""
    port = mesh.expose(name, "tcp", eks=server.port)
    moments = random.Random(min(scripts)).sample(list(scripts), len(scripts) // 25)  # noqa: S311 - test data

    def open_pair(seed):
        if seed in moments:
            restart()
            mesh.wait_for_states(name, eks="ready")
        return server.open_pair(port)

    return play_all(scripts, open_pair)


def find_differences(scripts, observed):
    """Return the observed and the expected values of the seeds that differ from a direct connection."""
    expected = {seed: (predict(client, server), predict(server, client)) for seed, (client, server) in scripts.items()}
    return {seed: (observed[seed], expected[seed]) for seed in scripts if observed[seed] != expected[seed]}


def wait_for_last_stream(mesh):
    wait_for(lambda: not any(each.read()["open"] for each in mesh.pods.values()), "the end of all connections")
    mesh.apply()  # fails if a relay has logged a bug


def compare_with_direct(mesh, name, seeds, *, kills_gateways):
    scripts = create_scripts(seeds)
    with Server() as server:
        direct = play_through(scripts, server, server.port)
        if kills_gateways:
            exposed = play_with_restarts(scripts, server, mesh, name, partial(restart_gateways, mesh))
        else:
            exposed = play_through(scripts, server, mesh.expose(name, "tcp", eks=server.port))
    assert find_differences(scripts, direct) == {}
    assert find_differences(scripts, exposed) == {}
    wait_for_last_stream(mesh)


def test_ends_observe_what_they_do_on_a_direct_connection(mesh):
    compare_with_direct(mesh, "scripts", range(300), kills_gateways=False)
    assert mesh.count("scripts")["errors"] == 0


def test_killed_gateways_change_no_observation(mesh):
    compare_with_direct(mesh, "gateways", range(300, 450), kills_gateways=True)


@pytest.mark.parametrize("datacenter", ["aks", "eks"], ids=["calling", "serving"])
def test_killed_relay_leaves_first_bytes_and_reset(tmp_path, datacenter):
    scripts = create_scripts(range(500, 575))
    with create_impatient_mesh(tmp_path) as mesh, Server() as server:
        observed = play_with_restarts(scripts, server, mesh, "killed", partial(restart_relay, mesh.server(datacenter)))
        wait_for_last_stream(mesh)
    differences = find_differences(scripts, observed)
    assert differences
    for seed, (found, expected) in differences.items():
        for received, whole, sender in zip(found, expected, reversed(scripts[seed]), strict=True):
            assert received in (whole, sender.describe_start(received.size, RESET)), seed


def test_counters_have_every_byte_and_no_error(mesh):
    scripts = create_scripts(range(450, 500), pairs=CLEAN_PAIRS)
    with Server() as server:
        play_through(scripts, server, mesh.expose("counted", "tcp", eks=server.port))
    wait_for_last_stream(mesh)
    counts = mesh.count("counted")
    sent, received = (sum(each[end].size for each in scripts.values()) for end in (0, 1))
    assert (counts["requests"], counts["received_bytes"], counts["sent_bytes"]) == (len(scripts), received, sent)
    assert (counts["errors"], counts["resets"]) == (0, 0)


@pytest.mark.long
@pytest.mark.parametrize("first_seed", range(1000, 11_000, 500))
def test_ten_thousand_scripts_behave_as_on_a_direct_connection(mesh, first_seed):
    seeds = range(first_seed, first_seed + 500)
    compare_with_direct(mesh, f"many-{first_seed}", seeds, kills_gateways=first_seed % 1000 == 0)


@pytest.mark.long
def test_member_of_headless_export_behaves_like_a_direct_connection(tmp_path):
    scripts = create_scripts(range(300))
    with ExportedMesh(tmp_path) as mesh, Server() as server:
        exposed = play_through(scripts, server, mesh.export_members("scripts", server.port, ["a"])["a"])
        assert find_differences(scripts, exposed) == {}
        wait_for_last_stream(mesh)
