"""Test how a pool follows the demand, with real lanes from a relay to itself."""

from functools import partial

import pytest

from linux_only import needs_linux
from meshkit.services.expose.pod.relay.calling_lanes import OVERLAP_S
from meshkit.services.expose.pod.relay.event_loop import Timer
from meshkit.services.expose.pod.relay.lane_pools import MAX_SPARES, WARM_S, Pool, dial_proxy
from meshkit.services.expose.pod.relay.lanes import MAX_AGE_S
from meshkit.services.expose.pod.relay.mesh_port import MeshPort
from meshkit.services.expose.pod.relay.relay_state import RelayState
from meshkit.services.expose.pod.relay.serving_streams import Server

pytestmark = needs_linux("epoll")

OWN = "spiffe://test/dc/aks/svc/shop"
PEER = {
    "spiffe_id": OWN,
    "server_name": "",
    "addresses": [],
    "timeout_s": 60,
    "attempts": 2,
    "renewals": 0,
    "is_used": True,
}


class Stream:
    """A stream that only takes a lane."""

    def __init__(self, key="web", started=None):
        self.key = key
        self.lane = None
        self._started = [] if started is None else started

    def use_lane(self, lane):
        self.lane = lane
        lane.user = self
        self._started.append(self.key)
        return True


class Relay:
    """A pool, and the mesh port that serves its lanes."""

    def __init__(self):
        self.state = RelayState(1 << 30)
        self.port = MeshPort(Server(self.state))
        self.port.update({"spiffe_id": OWN, "siblings": [], "ready_siblings": [], "exports": [], "intentions": []})
        self.pool = Pool(self.state, PEER, partial(dial_proxy, self.port.accept_own))
        self.pool.update(PEER)
        assert not self.pool.lanes
        self.burst(1)

    def run_until(self, condition):
        while not condition():
            Timer(self.state.loop, lambda: None).start(0.01)
            self.state.loop.run_once()

    def settle(self):
        self.run_until(lambda: all(lane.hello for lane in self.pool.lanes))

    def burst(self, count):
        streams = [Stream() for _ in range(count)]
        for each in streams:
            self.pool.request(each)
        self.run_until(lambda: all(each.lane for each in streams))
        self.settle()
        for each in streams:
            each.lane.release()


@pytest.fixture
def relay():
    made = Relay()
    yield made
    for lane in (*made.pool.lanes, *made.port.lanes):
        lane.close()
    made.state.loop.poller.close()
    assert made.state.memory.used_bytes == 0


def test_pool_grows_with_a_burst_and_shrinks_to_one_lane(relay):
    assert len(relay.pool.lanes) == 1
    relay.burst(100)
    lanes = set(relay.pool.lanes)
    assert len(lanes) == 100 + MAX_SPARES
    relay.burst(100)
    assert relay.pool.lanes == lanes
    for _ in range(3):
        relay.pool.sweep()
    assert len(relay.pool.lanes) == 1


def test_pool_keeps_no_lane_to_an_unused_peer(relay):
    relay.pool.update(PEER | {"is_used": False})
    relay.pool.sweep()
    relay.pool.sweep()
    assert relay.pool.is_empty


def test_pool_dials_no_spare_to_a_removed_peer(relay):
    relay.burst(10)
    relay.pool.update(PEER | {"is_used": False})
    for lane in list(relay.pool.lanes):
        lane.close()
    relay.pool._spares_due = 0.0
    relay.pool.update(PEER | {"is_used": False})
    assert relay.pool.is_empty


def test_pool_keeps_only_its_spares_while_memory_is_short(relay):
    memory = relay.state.memory
    memory.add("other", memory.limit_bytes // 2)
    relay.burst(50)
    memory.add("other", -memory.limit_bytes // 2)
    assert len(relay.pool.lanes) == MAX_SPARES


def test_sporadic_streams_share_one_lane_until_an_hour_has_passed(relay):
    for _ in range(5):
        relay.burst(1)
    assert len(relay.pool.lanes) == 1
    relay.pool._warm_until -= 2 * WARM_S
    relay.pool.sweep()
    relay.pool.sweep()
    assert relay.pool.is_empty


def test_long_stream_gets_a_spare_lane_beside_it(relay):
    relay.pool.request(Stream())
    relay.run_until(lambda: len(relay.pool.lanes) == 2)
    relay.settle()
    second = Stream()
    relay.pool.request(second)
    assert second.lane


def test_flood_on_one_port_delays_no_other_port(relay):
    started = []
    for key in ["flood"] * 100 + ["web"]:
        relay.pool.request(Stream(key, started))
    relay.run_until(lambda: len(started) == 101)
    assert started.index("web") <= 2


@pytest.mark.parametrize("cause", ["age", "drain", "new sibling"])
def test_lane_is_replaced_before_it_closes(relay, cause):
    (old,) = relay.pool.lanes
    relay.pool._spares_due = 0.0
    old.born_at -= MAX_AGE_S + OVERLAP_S
    if cause == "age":
        relay.pool.sweep()
    elif cause == "drain":
        relay.port.set_retiring(is_retiring=True)
    else:
        ready = [("10.0.0.1", 1), ("10.0.0.2", 1)]
        relay.port.update({"spiffe_id": OWN, "siblings": [], "ready_siblings": ready, "exports": [], "intentions": []})
    relay.run_until(lambda: len(relay.pool.lanes) == 2)
    relay.run_until(lambda: old.is_closed)
    assert len(relay.pool.lanes) == 1


def test_free_lane_gets_no_stream_after_a_loss_until_it_has_answered(relay):
    (old,) = relay.pool.lanes
    relay.pool.update(PEER | {"renewals": 1})
    stream = Stream()
    relay.pool.request(stream)
    assert stream.lane is None
    relay.run_until(lambda: stream.lane and not old.is_on_trial)
    assert not old.is_closed
