"""Test bandwidth measurements on real clusters, with and without the mesh, and with each kind of limit."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from bench import pod_processes
from federation.mesh import NAME, Mesh
from lab_clusters import CUTS_LINKS, LONGEST_S, Lab

from meshkit import BandwidthReport, Event, Fleet
from meshkit.base.events import Finished, Started
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import isolation
from meshkit.lab.lab_processes import run, wait_until
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.probes.control.agent_names import PROBE_SELECTOR

pytestmark = [pytest.mark.lab, CUTS_LINKS]

ROOT = Path(__file__).parents[2]
TEMPORARY = "app=meshkit-probe"
both_routes = pytest.mark.parametrize("route", ["plain", "mesh"])


@pytest.fixture
def undo(lab: Lab, federated: Mesh) -> Iterator[ExitStack]:  # noqa: ARG001 - the tests need the federation
    """Return the changes to undo. The link has 40 Mbit/s meanwhile."""
    with ExitStack() as stack:
        stack.callback(lab.meshkit, "lab", "link", *lab.names, "--rate", "off", "--loss", "0%")
        lab.meshkit("lab", "link", *lab.names, "--rate", "40mbit")
        yield stack


def measure(lab: Lab, route: str, prepare: Callable[[], None], loaded: Callable[[], None] = lambda: None):
    """Measure one direction. Call ``prepare`` before the first connection, and ``loaded`` before the first test."""

    def observe(event: Event) -> None:
        if isinstance(event, Finished) and event.task == "agents":
            prepare()
        elif isinstance(event, Started) and event.task == "1 connection":
            loaded()

    fleet = Fleet(lab.kubeconfig, state_dir=lab.state, observe=observe)
    if route == "plain":
        return fleet.probe_bandwidth(*lab.names, via="public", connections=4, one_way=True)
    prepare()
    return fleet.mesh(NAME).probe_bandwidth(*lab.names, connections=4, one_way=True)


def list_limits(report: BandwidthReport) -> list[str]:
    print(*report.measurements, sep="\n")  # noqa: T201 - pytest shows it after a failure
    return [each.limit.kind for each in report.measurements]


def find_processes(lab: Lab, name: str, selector: str, program: str) -> list[int]:
    return pod_processes.find(KubeClient(name, str(lab.kubeconfig)), "", selector, program)


def enter_edges(lab: Lab, name: str, route: str) -> list[tuple[str, str]]:
    """Return the commands that enter the networks of the pods whose connections cross the link."""
    wanted = (GATEWAY_SELECTOR, "envoy") if route == "mesh" else (TEMPORARY, "python3")
    return [("nsenter", f"--net=/proc/{pid}/ns/net") for pid in find_processes(lab, name, *wanted)]


def limit_cpu(pid: int, period_us: int, undo: ExitStack) -> None:
    """Let a process's container run for 1 ms in each period."""
    lines = Path(f"/proc/{pid}/cgroup").read_text().splitlines()
    groups = {each: path[1:] for _, names, path in (line.split(":", 2) for line in lines) for each in names.split(",")}
    if "cpu" in groups:
        folder = isolation.CGROUP_ROOT / "cpu" / groups["cpu"]
        values = {folder / "cpu.cfs_quota_us": "1000", folder / "cpu.cfs_period_us": str(period_us)}
    else:
        values = {isolation.CGROUP_ROOT / groups[""] / "cpu.max": f"1000 {period_us}"}

    def restore(file: Path, text: str) -> None:
        with suppress(FileNotFoundError):  # a temporary pod is gone
            file.write_text(text)

    for file, text in values.items():
        undo.callback(restore, file, file.read_text())
        file.write_text(text)


def list_programs(lab: Lab) -> list[int]:
    """Return the running senders and receivers in these clusters."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = (folder / "cmdline").read_bytes().split(b"\0")
            groups = (folder / "cgroup").read_text()
            if {b"send", b"receive"} & set(words) and any(f"meshkit-{name}/" in groups for name in lab.names):
                found.append(int(folder.name))
    return found


def list_temporary(lab: Lab) -> list[str]:
    kinds = "jobs,pods,services,configmaps"
    found = [line for name in lab.names for line in lab.kubectl(name, "get", kinds, "-o", "name").split()]
    return [line for line in found if "meshkit-probe" in line]


def wait_until_clean(lab: Lab) -> None:
    wait_until(lambda: not list_temporary(lab), LONGEST_S / 3, "the deletion of the temporary pods", poll_s=1)


@pytest.fixture(autouse=True)
def _clean_up(lab: Lab) -> Iterator[None]:
    yield
    wait_until_clean(lab)


@pytest.mark.usefixtures("undo")
@pytest.mark.parametrize("options", [["--no-mesh", "--via=public"], ["--federation", NAME]], ids=["plain", "mesh"])
def test_both_directions_stay_within_the_bytes_and_the_link(lab: Lab, options: list[str]) -> None:
    before = lab.meshkit("intentions", "--federation", NAME).stdout
    more = ("--max-bytes", "20MB", "--expect", "rate>100mbit, p50>50ms", "--yes", "--output", "json")

    done = lab.meshkit("probe", "bandwidth", *lab.names, *options, *more, check=False)

    assert done.returncode == 1, done.stderr
    found = json.loads(done.stdout)
    assert [(each["source"], each["connections"]) for each in found["measurements"]] == [
        (name, count) for name in lab.names for count in (1, 8)
    ]
    assert 0 < found["sent_bytes"] <= 20_000_000
    assert {(each["condition"], each["is_met"]) for each in found["expectations"]} == {
        ("rate>100mbit", False),
        ("p50>50ms", True),
    }
    assert lab.meshkit("intentions", "--federation", NAME).stdout == before


@pytest.mark.runs_alone
@both_routes
def test_small_receive_buffer_is_named_as_the_window(lab: Lab, undo: ExitStack, route: str) -> None:
    def prepare() -> None:
        for enter in enter_edges(lab, lab.names[1], route):
            before = run(*enter, "sysctl", "-n", "net.ipv4.tcp_rmem").strip()
            if route == "mesh":
                undo.callback(run, *enter, "sysctl", f"net.ipv4.tcp_rmem={before}")
            run(*enter, "sysctl", "net.ipv4.tcp_rmem=4096 32768 32768")

    lab.meshkit("lab", "link", *lab.names, "--rate", "100mbit")
    assert list_limits(measure(lab, route, prepare)) == ["window", "window"]


@pytest.mark.runs_alone
@both_routes
def test_random_loss_is_named(lab: Lab, undo: ExitStack, route: str) -> None:
    def prepare() -> None:
        for enter in enter_edges(lab, lab.names[0], route):  # BBR would ignore this much loss
            default = run(*enter, "ip", "route", "show", "default").split()
            if route == "mesh":
                undo.callback(run, *enter, "ip", "route", "replace", *default)
            run(*enter, "ip", "route", "replace", *default, "congctl", "reno")
        lab.meshkit("lab", "link", *lab.names, "--loss", "3%")

    assert list_limits(measure(lab, route, prepare))[0] == "loss"


@pytest.mark.runs_alone
@pytest.mark.parametrize(("route", "expected"), [("plain", "sender_cpu"), ("mesh", "proxy_cpu")])
def test_cpu_limit_in_the_sending_pod_is_named(lab: Lab, undo: ExitStack, route: str, expected: str) -> None:
    def throttle() -> None:
        wanted = (PROBE_SELECTOR, "envoy") if route == "mesh" else (TEMPORARY, "python3")
        for pid in find_processes(lab, lab.names[0], *wanted):
            limit_cpu(pid, 100_000 if route == "mesh" else 400_000, undo)  # the sender needs less than an Envoy

    lab.meshkit("lab", "link", *lab.names, "--rate", "off")
    assert list_limits(measure(lab, route, lambda: None, throttle))[-1] == expected


@pytest.mark.usefixtures("undo")
@pytest.mark.parametrize(
    ("options", "number"),
    [
        pytest.param(["--no-mesh", "--via=public"], signal.SIGKILL, id="plain, killed"),
        pytest.param(["--federation", NAME], signal.SIGTERM, id="mesh, interrupted"),
    ],
)
def test_stopped_command_leaves_nothing(lab: Lab, options: list[str], number: int) -> None:
    before = lab.meshkit("intentions", "--federation", NAME).stdout
    command = [Path(sys.executable).with_name("meshkit"), "probe", "bandwidth", *lab.names, *options, "--for=5m", "-y"]
    with subprocess.Popen(command, env=lab.environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("idle latency" in line and "✔" in line for line in process.stderr or ())
            assert len(list_programs(lab)) == 2
        finally:
            process.send_signal(number)
        process.communicate()
    wait_until(lambda: not list_programs(lab), 30, "the end of the sender and the receiver")
    wait_until_clean(lab)
    assert lab.meshkit("intentions", "--federation", NAME).stdout == before


@pytest.mark.runs_alone
@pytest.mark.usefixtures("federated")
def test_bench_bandwidth_agrees_with_iperf3(lab: Lab, tmp_path: Path) -> None:
    file = tmp_path / "figures.json"
    command = [ROOT / "scripts/bench-bandwidth", "--quick", "--json", file, "--federation", NAME]
    subprocess.run(command, env=lab.environment, check=True)
    rows = json.loads(file.read_text())["rows"]
    assert [(row["connections"], row["plain"]["limit"], row["mesh"]["limit"]) for row in rows] == [
        (1, "link", "link"),
        (8, "link", "link"),
    ]
