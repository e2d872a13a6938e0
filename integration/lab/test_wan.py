"""Test that the lab's WAN emulation delays and drops packets as configured, and forwards only packets between nodes."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest
from lab_clusters import CUTS_LINKS, WAN, Lab, pod, web

from meshkit.lab import cluster_registry, wan

pytestmark = [pytest.mark.lab, CUTS_LINKS]

RTT_MS = 70.0


@dataclass(frozen=True)
class Ping:
    """The output of ping.

    Round-trip times are in milliseconds, or 0 without replies. ``most`` is the 90th percentile, because single packets
    can be late on a busy machine.
    """

    sent: int
    received: int
    shortest: float
    most: float
    text: str


def ping(lab: Lab, *options: str) -> Ping:
    """Ping the second cluster's node from the first cluster's node."""
    here, there = (cluster_registry.find(name) for name in lab.names)
    enter = ["nsenter", f"--net=/run/netns/{here.namespace}", "--"]
    done = subprocess.run([*enter, "ping", *options, there.address], capture_output=True, text=True, check=False)
    counts = re.search(r"(\d+) packets transmitted, (\d+) received", done.stdout)
    assert counts, done.stdout + done.stderr
    times = [float(found) for found in re.findall(r"time=([\d.]+) ms", done.stdout)] or [0.0]
    # The output has three digits per packet, but more in the summary.
    bounds = re.search(r"= ([\d.]+)/", done.stdout)
    shortest = float(bounds[1]) if bounds else 0.0
    most = sorted(times)[len(times) * 9 // 10]
    return Ping(int(counts[1]), int(counts[2]), shortest, most, done.stdout)


@pytest.fixture
def link(lab: Lab) -> Iterator[Callable[..., None]]:
    """Return a function that changes the link between both clusters. Restore the link afterwards."""

    def change(*options: str) -> None:
        lab.meshkit("lab", "link", *lab.names, *options)

    yield change
    lab.meshkit("lab", "heal", *lab.names)
    change(*WAN)


@pytest.mark.runs_alone
def test_delay_of_35_ms_adds_70_ms_to_round_trip(lab: Lab, link: Callable[..., None]) -> None:
    """Compare the shortest round trips with and without the delay, because a slow machine slows down both."""
    delayed = ping(lab, "-c", "50", "-i", "0.05")
    link("--delay", "0ms")
    direct = ping(lab, "-c", "50", "-i", "0.05")
    assert delayed.received == delayed.sent == 50
    assert delayed.shortest >= RTT_MS
    assert delayed.shortest - direct.shortest == pytest.approx(RTT_MS, abs=1)


@pytest.mark.runs_alone
def test_changed_delay_applies_immediately(lab: Lab, link: Callable[..., None]) -> None:
    link("--delay", "80ms")
    assert 160 <= ping(lab, "-c", "10", "-i", "0.1").shortest < 165


@pytest.mark.runs_alone
def test_jitter_varies_delay(lab: Lab, link: Callable[..., None]) -> None:
    """With 10 ms of jitter in each direction, round trips take between 50 and 90 ms."""
    link("--jitter", "10ms")
    result = ping(lab, "-c", "50", "-i", "0.1")
    assert RTT_MS - 20 <= result.shortest < result.most < RTT_MS + 21
    assert result.most - result.shortest > 5


def test_link_without_loss_keeps_burst_of_packets(lab: Lab) -> None:
    """TCP sends such bursts. The replies don't matter, because ping's own socket drops some."""
    here = cluster_registry.find(lab.names[0])
    counter = ["ip", "netns", "exec", here.namespace, "cat", "/sys/class/net/wan0/statistics/tx_dropped"]
    before = subprocess.check_output(counter)
    assert ping(lab, "-c", "200", "-l", "200", "-s", "30000", "-M", "dont", "-W", "1").sent == 200
    assert subprocess.check_output(counter) == before


@pytest.mark.runs_alone
def test_loss_drops_share_of_packets(lab: Lab, link: Callable[..., None]) -> None:
    """With 20% loss in each direction, 64% of 400 packets return. The test accepts up to five standard deviations."""
    link("--loss", "20%", "--delay", "0ms")
    result = ping(lab, "-c", "400", "-i", "0.002", "-W", "0.2")
    assert 208 <= result.received <= 304


def test_packet_over_mtu_gets_icmp_error(lab: Lab, link: Callable[..., None]) -> None:
    """Packets of 1400 bytes pass. For a packet of 1401 bytes, the router reports the MTU (RFC 1191)."""
    link("--mtu", "1400")
    headers = 28
    assert ping(lab, "-c", "1", "-M", "do", "-s", str(1400 - headers)).received == 1
    refused = ping(lab, "-c", "1", "-M", "do", "-s", str(1401 - headers), "-W", "1")
    assert refused.received == 0
    assert re.search(r"[Ff]rag needed .*mtu = 1400", refused.text)


def test_cut_link_drops_packets_until_healed(lab: Lab, link: Callable[..., None]) -> None:
    # The healed link has the same delay as before.
    del link  # time for the reply
    lab.meshkit("lab", "cut", *lab.names)
    assert ping(lab, "-c", "2", "-i", "0.2", "-W", "0.5").received == 0
    lab.meshkit("lab", "heal", *lab.names)
    assert ping(lab, "-c", "1").shortest >= RTT_MS


def test_one_way_cut_affects_one_direction(lab: Lab, link: Callable[..., None]) -> None:
    """Requests arrive, but replies are lost."""
    del link  # time for the reply
    here, there = lab.names
    lab.meshkit("lab", "cut", there, here, "--one-way")
    assert ping(lab, "-c", "3", "-i", "0.2", "-W", "0.5").received == 0
    assert [wan.links()[pair].cut for pair in ((here, there), (there, here))] == [False, True]


def test_pods_and_services_of_other_cluster_are_unreachable(lab: Lab, namespace: Callable[[str], str]) -> None:
    """Only the nodes of another cluster are reachable, as between clouds.

    A pod's address works only in its own cluster.
    """
    here, there = lab.names
    home, away = namespace(here), namespace(there)
    lab.apply(here, home, web())
    lab.apply(there, away, pod("client", "sleep 3600"))
    address = lab.get(here, "-n", home, "pod", "web")["status"]["podIP"]
    # use timeout, because wget -T crashes in Debian's busybox 1.35
    fetch = ("timeout", "2", "wget", "-qO-", f"http://{address}:8080/")
    assert lab.kubectl(here, "-n", home, "exec", "web", "--", *fetch) == "hello\n"
    assert lab.kubectl(there, "-n", away, "exec", "client", "--", *fetch, check=False) == ""
