"""Compare the bandwidth program with iperf3 on links that the kernel shapes. This needs no clusters."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from fakes.local_pods import LocalPods
from meshkit.base.events import ignore
from meshkit.lab.lab_processes import run
from meshkit.probes.bandwidth import transfers
from meshkit.probes.bandwidth.bandwidth_settings import Settings
from meshkit.probes.bandwidth.transfers import Container

pytestmark = [pytest.mark.long, pytest.mark.runs_alone]

SENDER = "192.0.2.1"
RECEIVER = "192.0.2.2"
Enter = tuple[str, ...]


@contextmanager
def create_namespace() -> Iterator[int]:
    """Yield the process that keeps a new network namespace. It ends with its stdin, so also after a kill."""
    command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stdout.readline()
        yield process.pid


@pytest.fixture
def ends() -> Iterator[tuple[Enter, Enter]]:
    """Return the commands that enter two namespaces, whose only link is between them."""
    with ExitStack() as opened:
        pids = [opened.enter_context(create_namespace()) for _ in range(2)]
        here, there = (("nsenter", f"--net=/proc/{pid}/ns/net") for pid in pids)
        run(*here, "ip", "link", "add", "wan", "type", "veth", "peer", "name", "wan", "netns", str(pids[1]))
        for enter, address in ((here, SENDER), (there, RECEIVER)):
            run(*enter, "ip", "address", "add", f"{address}/24", "dev", "wan")
            run(*enter, "ip", "link", "set", "wan", "up")
        yield here, there


def run_iperf(here: Enter, there: Enter, connections: int) -> float:
    serve = [*there, "timeout", "60", "iperf3", "--server", "--one-off", "--forceflush"]
    with subprocess.Popen(serve, stdout=subprocess.PIPE, text=True) as server:
        assert any("listening" in line for line in server.stdout or ())
        output = run(*here, "iperf3", "--client", RECEIVER, "-P", str(connections), "-O", "1", "-t", "4", "--json")
    return json.loads(output)["end"]["sum_received"]["bits_per_second"]


@pytest.mark.parametrize("rate", ["10mbit", "40mbit", "100mbit"])
def test_rate_is_within_a_tenth_of_iperf3(ends: tuple[Enter, Enter], rate: str) -> None:
    here, there = ends
    run(*here, "tc", "qdisc", "add", "dev", "wan", "root", "tbf", "rate", rate, "burst", "32kb", "latency", "50ms")
    sender, receiver = (Container(LocalPods(enter), "", "", "agent") for enter in ends)
    path = transfers.Path("here", "there", "pods", sender, receiver, RECEIVER)

    outcome = transfers.run_tests(path, Settings((("here", "there"),), (1, 8), test_s=5, max_bytes=10**9), ignore)

    own = [each.bits_per_second for each in outcome.measurements]
    peer = [run_iperf(here, there, connections) for connections in (1, 8)]
    print(own, peer, [each.limit for each in outcome.measurements])  # noqa: T201 - pytest shows it after a failure
    assert own == pytest.approx(peer, rel=0.1)
    assert [each.limit.kind for each in outcome.measurements] == ["link", "link"]
