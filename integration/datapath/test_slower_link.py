"""Test that proxies keep using a datacenter whose round trips have become much longer."""

import queue
import threading
import time
from contextlib import suppress

import pytest
from datapath.mesh import Mesh
from datapath.sockets import WAIT_S, Balancer
from datapath.web_pods import get, run_pods

from meshkit.lab.lab_processes import wait_until
from meshkit.services.expose.pod.envoy_clusters import RENEWAL_S


class DistantBalancer(Balancer):
    """Delays all bytes by half a round trip, and a connection's first ones by TCP's handshake too."""

    rtt_s = 0.02

    def _copy(self, source, target, _losses):
        connected_at = time.monotonic() + self.rtt_s
        chunks = queue.SimpleQueue()
        threading.Thread(target=deliver, args=(chunks, target), daemon=True).start()
        with suppress(OSError):
            while data := source.recv(1 << 16):
                chunks.put((max(time.monotonic(), connected_at) + self.rtt_s / 2, data))
        chunks.put(None)


def deliver(chunks, target):
    with suppress(OSError):
        for due, data in iter(chunks.get, None):
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(data)


@pytest.mark.long
@pytest.mark.parametrize("rtt_s", [0.6, 1.2])
def test_peer_is_ready_across_new_connections_after_round_trip_jumps(tmp_path, rtt_s):
    with Mesh(tmp_path) as mesh, DistantBalancer(mesh.links["eks"].port) as link, run_pods(1) as (pod,):
        mesh.links["eks"].port = link.port
        port = mesh.expose("web", "http", eks=pod.port)
        link.rtt_s = rtt_s
        ready_since = time.monotonic()

        def has_outlasted_connection():
            nonlocal ready_since
            if mesh.caller.read()["imports"][mesh.get_key("web")]["eks"]["state"] != "ready":
                ready_since = time.monotonic()
            return time.monotonic() - ready_since > RENEWAL_S + 5

        wait_until(has_outlasted_connection, 3 * WAIT_S, "a peer that stays ready")
        assert get(port) == (200, pod.name)
