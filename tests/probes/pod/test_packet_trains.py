"""Compare trains of packets with the counters of nftables, in a network namespace that has only loopback."""

import json
import os
import socket
import subprocess
import sys
import threading

import pytest

from linux_only import needs_linux, require_programs, require_root
from meshkit.probes.pod.agent_responder import create_responder
from meshkit.probes.pod.packet_trains import LONG_TRAIN, SHORT_TRAIN, PacketTrains
from meshkit.probes.transport.probe_loop import Loop

pytestmark = needs_linux("the counters of TCP")

PORT = 9180
DATA = f"tcp dport {PORT} tcp flags & psh == psh"
SCRIPT = 'ip link set lo up mtu 1500 && nft "$1" && "$2" "$3" && nft --json list counters'


def send_train():
    """Send one train to an agent's responder, and print the result. This runs in the network namespace."""
    threading.Thread(target=create_responder("127.0.0.1", PORT, "eks", {}).serve_forever, daemon=True).start()
    loop = Loop()
    counts = []
    trains = PacketTrains(loop, counts.append)
    connections = [socket.create_connection(("127.0.0.1", PORT)) for _ in range(2)]
    for each in connections:
        each.settimeout(0)
        trains.take(each)
    while loop.in_background:
        loop.turn(float("inf"))
    assert [each.fileno() for each in connections] == [-1, -1]
    (count,) = counts
    sys.stdout.write(json.dumps(count._asdict()) + "\n")


def measure(condition, verdict="drop"):
    """Return a train's result, and the number of packets that met the firewall's condition."""
    require_root("a network namespace")
    require_programs("nft", "ip", "unshare")
    chain = f"chain in {{ type filter hook input priority 0; {condition} counter name matched {verdict}; }}"
    command = ["unshare", "--net", "sh", "-c", SCRIPT, "sh", f"table ip test {{ counter matched {{ }}; {chain}; }}"]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    output = subprocess.run(
        [*command, sys.executable, __file__], capture_output=True, check=False, text=True, env=environment
    )
    assert output.returncode == 0, output.stderr
    count, counters = map(json.loads, output.stdout.splitlines())
    return count, counters["nftables"][-1]["counter"]["packets"]


def test_healthy_link_gets_a_short_train():
    count, arrived = measure(DATA, verdict="accept")
    assert (count["sent"], count["lost"], count["passes_large"]) == (arrived, 0, True)
    assert SHORT_TRAIN + 2 <= arrived < 2 * SHORT_TRAIN  # the kernel repeats a packet whose acknowledgment is late


@pytest.mark.parametrize("every", [20, 70])
def test_lost_packets_are_counted(every):
    count, dropped = measure(f"{DATA} numgen inc mod {every} == {every - 1}")
    assert SHORT_TRAIN < count["sent"] <= LONG_TRAIN + 2 + 2 * dropped
    assert count["lost"] == pytest.approx(dropped, abs=2)  # the train can end before a repetition or its answer
    assert count["lost"] / count["sent"] == pytest.approx(1 / every, rel=0.25)


def test_lost_acknowledgments_do_not_count_for_this_direction():
    """The reports of duplicates have to arrive: without one, a sender can't tell which direction lost a packet."""
    count, dropped = measure(f"tcp sport {PORT} tcp flags == ack tcp option sack missing numgen inc mod 4 == 0")
    assert (dropped > 0, count["lost"]) == (True, 0)


def test_dropped_large_packets_are_no_loss():
    count, _ = measure("ip length > 1300")
    assert (count["lost"], count["passes_large"]) == (0, False)


def test_loss_does_not_hide_dropped_large_packets():
    count, _ = measure(f"ip length > 1300 drop; {DATA} numgen inc mod 50 == 20")
    assert (count["lost"], count["passes_large"]) == (2, False)


def test_link_that_fails_at_the_large_packet_shows_nothing_about_sizes():
    count, _ = measure(f"{DATA} numgen inc mod 1000 >= {SHORT_TRAIN}")
    assert (count["lost"], count["passes_large"]) == (0, None)


if __name__ == "__main__":
    send_train()
