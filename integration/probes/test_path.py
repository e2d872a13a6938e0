"""Test path probes with a real router that has a link with a smaller MTU."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
from probes.routers import NAMES, ROUTER, TARGET, Row, row

from meshkit.probes.reasons import MTU_BLACK_HOLE

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def path() -> Iterator[Row]:
    """Create network namespaces for a source, a router and a target."""
    with row() as made:
        yield made


def observe(path: Row, target: str, *, user: bool = False) -> dict[str, Any]:
    """Run a probe in the source and return its sample."""
    code = (
        "import dataclasses, json\n"
        "from meshkit.probes.mechanisms.icmp import IcmpTarget\n"
        "from meshkit.probes.mechanisms.path import PathTarget\n"
        "from probes.once import observe\n"
        f"print(json.dumps(dataclasses.asdict(observe({target}, timeout_s=20))))\n"
    )
    sample: dict[str, Any] = json.loads(path.probe(code, user=user))
    return sample


@pytest.mark.parametrize("version", ["4", "6"])
@pytest.mark.parametrize("method", ["tcp", "icmp"])
def test_each_hop_has_name_and_round_trip(path: Row, method: str, version: str) -> None:
    sample = observe(path, f"PathTarget({TARGET[version]!r}, 80, {method!r})")
    # No program listens on the port, so a reset shows that the target was reached.
    assert sample["reason"] == "ok", sample
    hops = [answer.split(" ", 2) for answer in sample["answers"]]
    assert [address for _, address, _ in hops] == [ROUTER[version], TARGET[version]]
    assert all(took.endswith(" ms") for *_, took in hops)
    assert sample["rtt_source"] == "kernel"


def test_target_without_route_is_unreachable(path: Row) -> None:
    sample = observe(path, "IcmpTarget('10.98.0.1')")
    assert (sample["reason"], sample["rtt_s"]) == ("unreachable", None)


@pytest.mark.parametrize("version", ["4", "6"])
@pytest.mark.parametrize(
    ("options", "flags", "works"),
    [
        ("ttl=1", "-t1", False),
        ("ttl=2", "-t2", True),
        ("size=1420, dont_fragment=True", "-s1420 -Mdo", False),
        ("size=1300, dont_fragment=True", "-s1300 -Mdo", True),
    ],
)
def test_options_of_icmp_work_like_those_of_ping(path, version, options, flags, works):
    path.narrow(1400)
    ping = ["ip", "netns", "exec", NAMES[0], "ping", "-c1", "-W20", *flags.split(), TARGET[version]]
    assert (subprocess.run(ping, capture_output=True, check=False).returncode == 0) == works
    assert (observe(path, f"IcmpTarget({TARGET[version]!r}, {options})")["reason"] == "ok") == works


@pytest.mark.parametrize("version", ["4", "6"])
def test_mtu_from_router_is_found(path: Row, version: str) -> None:
    path.narrow(1400)
    sample = observe(path, f"PathTarget({TARGET[version]!r}, 80, 'icmp', mtu=True)")
    assert sample["answers"][-1] == "mtu 1400"


@pytest.mark.parametrize("version", ["4", "6"])
def test_silent_router_is_black_hole(path: Row, version: str) -> None:
    path.narrow(1373)
    tool, protocol, kind = (
        ("iptables", "icmp", ("--icmp-type", "fragmentation-needed"))
        if version == "4"
        else ("ip6tables", "icmpv6", ("--icmpv6-type", "packet-too-big"))
    )
    rule = ("OUTPUT", "-p", protocol, *kind, "-j", "DROP")
    path.within(NAMES[1], tool, "-A", *rule)
    try:
        sample = observe(path, f"PathTarget({TARGET[version]!r}, 80, 'icmp', mtu=True)")
    finally:
        path.within(NAMES[1], tool, "-D", *rule)
    assert sample["answers"][-1] == f"mtu 1373, {MTU_BLACK_HOLE}"


def test_path_without_capability(path: Row) -> None:
    """Without CAP_NET_RAW, TCP traces fail with ``not_permitted``, and ICMP probes use ping sockets."""
    path.within(NAMES[0], "sysctl", "-qw", "net.ipv4.ping_group_range=0 65535")
    assert observe(path, f"PathTarget({TARGET['4']!r}, 80)", user=True)["reason"] == "not_permitted"
    ping = observe(path, f"IcmpTarget({TARGET['4']!r})", user=True)
    assert (ping["reason"], ping["rtt_source"]) == ("ok", "kernel")
    trace = observe(path, f"PathTarget({TARGET['4']!r}, 80, 'icmp')", user=True)
    assert [answer.split(" ")[1] for answer in trace["answers"]] == [ROUTER["4"], TARGET["4"]]


def test_ping_socket_works_after_icmp_error(path: Row) -> None:
    """An ICMP error that is pending on the socket doesn't make the next send fail."""
    path.within(NAMES[0], "sysctl", "-qw", "net.ipv4.ping_group_range=0 65535")
    path.narrow(1400)
    code = (
        "import re, socket\n"
        "from pathlib import Path\n"
        "from meshkit.probes.transport.probe_resources import ProbeResources\n"
        "rows = lambda: re.findall(r'^Icmp: (.*)', Path('/proc/net/snmp').read_text(), re.M)\n"
        "told = lambda: int(dict(zip(*(row.split() for row in rows())))['InDestUnreachs'])\n"
        "shared, before = ProbeResources().pings(socket.AF_INET, dont_fragment=True), told()\n"
        f"shared._socket.sendto(bytes([8]) + bytes(1471), ({TARGET['4']!r}, 0))\n"
        "while told() == before: pass\n"
        f"print(shared.kind, shared.send((socket.AF_INET, ({TARGET['4']!r}, 0)), 56).number)\n"
    )
    assert path.probe(code, user=True).split() == ["ping", "0"]
