"""Play seeded scripts in both directions between a site and its junction, also while their path fails."""

import random
import signal

import pytest
from datapath.mesh import wait_for
from datapath.sockets import Server, assert_open
from datapath.tcp_scripts import CLEAN_PAIRS
from datapath.test_tcp_scripts import create_scripts, find_differences, play_all, play_through
from ports import reserve_port
from sites.loopback_hub import Hub


@pytest.fixture(params=["calls", "serves"])
def path(request, tmp_path):
    """Yield a hub, a server, and the port that leads to the server through the site."""
    with Hub(tmp_path) as hub, Server() as server:
        hub.join("shed", f"--offer=app={server.port}")
        if request.param == "calls":
            yield hub, server, hub.expose_to("app", server.port, "shed")
        else:
            yield hub, server, hub.serve("shed", "app", server)


def count(hub):
    status = hub.read("shed")
    (usage,) = (*status["called"].values(), *status["offered"].values())
    return usage


def test_ends_observe_what_they_do_on_a_direct_connection(path):
    _, server, port = path
    scripts = create_scripts(range(2, 150))
    assert find_differences(scripts, play_through(scripts, server, port)) == {}


def test_paused_reader_gets_the_megabytes_before_a_late_reset(path):
    _, server, port = path
    scripts = create_scripts([1045])
    for _ in range(4):
        assert find_differences(scripts, play_through(scripts, server, port)) == {}


def test_killed_gateways_change_no_observation(path):
    hub, server, port = path
    scripts = create_scripts(range(300, 400))
    moments = random.Random(1).sample(list(scripts), 4)  # noqa: S311 - test data

    def open_pair(seed):
        if seed in moments:
            since = hub.read("shed")["since"]
            hub.gateway.restart()
            wait_for(lambda: hub.read("shed")["since"] > since, "the loss of the link")
            hub.wait_for_state("shed", "online")
            hub.apply()
        return server.open_pair(port)

    assert find_differences(scripts, play_all(scripts, open_pair)) == {}


def test_counters_have_every_byte(path):
    hub, server, port = path
    scripts = create_scripts(range(450, 480), pairs=CLEAN_PAIRS)
    play_through(scripts, server, port)
    wait_for(lambda: not count(hub)["open"], "the end of all connections")
    sent, received = (sum(each[end].size for each in scripts.values()) for end in (0, 1))
    found = count(hub)
    assert (found["requests"], found["sent_bytes"], found["received_bytes"]) == (len(scripts), sent, received)


@pytest.mark.long
def test_open_stream_moves_to_another_gateway_when_its_own_falls_silent(path):
    hub, server, port = path
    hub.gateways.append(reserve_port())
    hub.start_gateway(hub.gateways[1])
    hub.apply()
    pair = server.open_pair(port)
    hub.gateway.send(signal.SIGSTOP)
    assert_open(*pair)


@pytest.mark.long
@pytest.mark.parametrize("first_seed", [1000, 1500])
def test_thousand_scripts_behave_as_on_a_direct_connection(path, first_seed):
    _, server, port = path
    scripts = create_scripts(range(first_seed, first_seed + 500))
    assert find_differences(scripts, play_through(scripts, server, port)) == {}
