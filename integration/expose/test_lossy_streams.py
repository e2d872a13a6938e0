"""Play 500 of the scripts of integration/datapath across a link that loses packets, while gateways are deleted."""

import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from expose.apps import SERVING
from expose.mesh_pods import find_relay_bugs, list_gateways
from expose.scripts_program import PACED_SEEDS, PLAYERS, STARTED
from expose.test_streams import compare_with_direct, expose_scripts, read_server, run_client
from federation.mesh import NAMESPACE, wait_for
from lab_clusters import CUTS_LINKS

pytestmark = [pytest.mark.lab, CUTS_LINKS]


@pytest.fixture
def lossy(store):
    """Yield the applications behind a link that loses 2% of its packets. Redis shows whether the path works."""
    expose_scripts(store)
    store.expose("redis", only_far=True)
    try:
        store.lab.meshkit("lab", "link", *store.lab.names, "--loss", "2%")
        yield store
    finally:
        store.lab.meshkit("lab", "link", *store.lab.names, "--loss", "0%")


def wait_for_path(store):
    """Wait until new connections work. Ten of them pass both calling proxies."""
    script = "for _ in $(seq 10); do timeout 20 redis-cli -h redis get cluster; done"
    wait_for(lambda: store.run(script).split() == [store.far] * 10, "new connections")


def list_started(store):
    return set(map(int, store.run(f"ls {STARTED}", SERVING, "scripts", store.far).split()))


def play_round(store, seeds, contexts):
    """Return the client's lines, and how many scripts have outlived the gateways of some clusters.

    New connections fail while a cluster has no gateway, so the gateways end only after all scripts have started.
    """
    wait_for_path(store)
    gateways = {context: list_gateways(store.lab, context) for context in contexts}
    with ThreadPoolExecutor(1) as pool:
        client = pool.submit(run_client, store, seeds)
        wait_for(lambda: client.done() or list_started(store) >= set(seeds), "the start of all scripts")
        for context, names in gateways.items():
            store.lab.kubectl(context, "-n", NAMESPACE, "delete", "pod", *names, "--grace-period=1")
        survivors = seeds.stop - PACED_SEEDS.start - len(read_server(store))
        sys.stdout.write(f"{survivors} scripts ran after the gateways of {' and '.join(contexts)} had ended\n")
        return client.result(), survivors


def test_packet_loss_and_deleted_gateways_change_no_observation(lossy):
    near, far = lossy.lab.names
    losses = ([near], [far], [near, far], [far], [near])
    rounds = [
        play_round(lossy, range(first, first + PLAYERS), contexts)
        for first, contexts in zip(PACED_SEEDS[::PLAYERS], losses, strict=True)
    ]
    client = [line for lines, _ in rounds for line in lines]
    compare_with_direct(client, read_server=lambda: read_server(lossy), seeds=PACED_SEEDS)
    assert all(survivors for _, survivors in rounds)
    assert find_relay_bugs(lossy.lab) == []
