"""Test the strict profile's NAT with real connections, in a network namespace that has only loopback."""

import os
import subprocess
import sys

import pytest

from linux_only import needs_linux, require_programs, require_root
from meshkit.lab import lab_network
from meshkit.lab.lab_processes import run, wait_until
from meshkit.lab.strict import strict_profile
from meshkit.lab.topology import Cluster
from meshkit.lab.traffic import cloud_rules, nftables
from meshkit.lab.traffic.traffic_settings import Settings

pytestmark = needs_linux("nftables")

OTHER = "10.99.2.1"
CLIENT = """
import socket, sys
host, port, attempts = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
opened = 0
with socket.create_server((host, port), backlog=128):
    for _ in range(attempts):
        try:
            socket.create_connection((host, port), timeout=0.3).close()
            opened += 1
        except TimeoutError:
            pass
print(opened)
"""


@pytest.fixture
def node():
    require_root("a network namespace")
    require_programs("nft", "ip", "nsenter")
    (only,) = Cluster(f"nat-test-{os.getpid()}", 1).nodes
    run("ip", "netns", "add", only.namespace)
    try:
        run("ip", "-n", only.namespace, "link", "set", "lo", "up")
        for address in (only.address, OTHER):
            run("ip", "-n", only.namespace, "address", "add", address, "dev", "lo")
        yield only
    finally:
        run("ip", "netns", "delete", only.namespace)


def load(node, *, strict=True):
    nftables.load(
        node, nftables.format_table(cloud_rules.NAT_TABLE, cloud_rules.create_nat(node, Settings(strict=strict)))
    )


def count_opened(node, host, port, attempts):
    """Open and close connections one after the other, and return how many have opened."""
    command = [*lab_network.enter(node), sys.executable, "-IS", "-c", CLIENT, host, str(port), str(attempts)]
    return int(subprocess.run(command, capture_output=True, check=True).stdout)


def test_closed_connections_hold_the_64_ports_of_one_destination(node):
    load(node)
    assert count_opened(node, OTHER, 443, 65) == 64
    assert count_opened(node, OTHER, 444, 2) == 2
    assert count_opened(node, node.address, 443, 65) == 65
    load(node)
    assert cloud_rules.count_used_ports(node) == {f"{OTHER}:443": 64, f"{OTHER}:444": 2}
    load(node, strict=False)
    assert count_opened(node, OTHER, 443, 1) == 1


def test_port_is_free_after_its_hold_time(node, monkeypatch):
    monkeypatch.setattr(strict_profile, "get_nat", lambda: strict_profile.Nat(ports=1, opening_s=30, hold_s=1))
    load(node)
    assert count_opened(node, OTHER, 443, 1) == 1
    wait_until(lambda: not cloud_rules.count_used_ports(node), 20, "a free port")
    assert count_opened(node, OTHER, 443, 1) == 1
