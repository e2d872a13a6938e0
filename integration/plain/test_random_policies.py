"""Compare the policy evaluator with the packets that the lab lets through."""

from __future__ import annotations

import re
from contextlib import ExitStack
from functools import partial
from itertools import permutations
from random import Random

import pytest
from plain.world import HERE, SPACE, wait

from fakes.random_policies import APPS, PORTS, create_spec
from meshkit.base.kubernetes import get_name
from meshkit.clusters.concurrent_calls import call_each
from meshkit.diagnosis.trace.plain.network_policies import Flow, Party, decide

pytestmark = pytest.mark.lab
CONNECT = """
import socket, sys
sockets = {target: socket.socket() for target in sys.argv[1:]}
for target, each in sockets.items():
    each.setblocking(False)
    each.connect_ex((target.split(":")[0], int(target.split(":")[1])))
"""


def record_handshakes(w, priority):
    """Return a table that records the handshakes at this position in the node's filter."""
    seen = "set seen { type ipv4_addr . ipv4_addr . inet_service; flags dynamic; }"
    rule = "tcp flags == syn add @seen { ip saddr . ip daddr . tcp dport }"
    return w.filter(HERE, "forward", rule, priority=priority, objects=seen)


def find_recorded(w, table, flows):
    seen = re.findall(r"([\d.]+) \. ([\d.]+) \. (\d+)", w.on_node(HERE, "nft", "list", "set", "ip", table, "seen"))
    return [(flow.client.address, flow.server.address, str(flow.port)) in seen for flow in flows]


def test_evaluator_predicts_enforcement(w):
    w.server("other")
    parties = [Party(w.address(name), w.get("Pod", name), {}) for name in APPS]
    flows = [Flow(client, server, port) for client, server in permutations(parties, 2) for port in PORTS]
    before, after = record_handshakes(w, -1000), record_handshakes(w, 1000)

    def connect(client):
        targets = [f"{flow.server.address}:{flow.port}" for flow in flows if flow.client is client]
        w.lab.kubectl(HERE, "-n", SPACE, "exec", get_name(client.pod), "--", "python3", "-c", CONNECT, *targets)

    def is_enforced(expected):
        """Count a packet as dropped if it entered the filter and didn't leave it."""
        w.on_node(HERE, "nft", f"flush set ip {before} seen; flush set ip {after} seen")
        call_each(connect, parties)
        return all(find_recorded(w, before, flows)) and find_recorded(w, after, flows) == expected

    outcomes = set()
    for seed in range(20):
        random = Random(seed)  # noqa: S311 - the same policies in every run
        outer = w.undo
        with ExitStack() as w.undo:
            for _ in range(2):
                spec = create_spec(random, [each.address for each in parties], [SPACE, "default"])
                w.create("networking.k8s.io/v1", "NetworkPolicy", spec=spec)
            policies = w.kube[HERE].list("NetworkPolicy", SPACE)
            expected = [all(decide(policies, f, way).is_allowed for way in ("egress", "ingress")) for f in flows]
            wait(partial(is_enforced, expected), f"the predicted connections for seed {seed}")
            outcomes.add(tuple(expected))
        w.undo = outer
    assert len(outcomes) > 10
