"""Test ``meshkit capture``, live and from files."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from diagnosis.capture.traffic import BACKEND, tls
from fakes import saved_federations
from fakes.captures import counts, packet
from fakes.federation import FakeFederation
from linux_only import needs_linux
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Event, Progress, ignore
from meshkit.cli import capture
from meshkit.diagnosis.capture.capture_session import read_file
from meshkit.diagnosis.capture.pcap_files import CaptureWriter
from report.captures import result as sample

Meshkit = Callable[..., Any]
POD = "consul-mesh-gateway-6d5f8b9c4-0"
CANARY = b"canary-9a81"


@pytest.fixture
def mesh(world: FakeFederation) -> FakeFederation:
    """Return a federation with a connection through the gateway of aks. The original payload contained CANARY."""
    saved_federations.federate(world)
    world.events.clear()
    wire = tls(out=True, server_port=443)
    wire.send(90, "PA", CANARY)
    world.clusters["aks"].captures.packets = {POD: [remove_payload(p) for p in wire.packets]}
    return world


def remove_payload(packet: Any) -> Any:
    """Remove the payload of a packet, like the capture program in the pod."""
    return packet._replace(data=packet.data.replace(CANARY, b"").replace(b"answer", b""))


def saved_file(path: Path) -> Path:
    """Write a capture file with a connection whose payload contains CANARY."""
    wire = tls()
    wire.send(90, "PA", CANARY)
    with CaptureWriter(path) as file:
        for each in wire.packets:
            file.write(each)
        file.close()
    assert CANARY in path.read_bytes()
    return path


def test_capture_writes_table_and_file_without_payload(meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path) -> None:
    file = tmp_path / "x.pcap"
    result = meshkit("capture", "aks", "--for", "1s", "-w", str(file), "--details")
    assert result.code == 0, result.err
    assert re.search(r"^out  service backend in aks +1 ", result.out, re.MULTILINE)
    assert re.search(r"gateway of eks:443|10\.0\.0\.2:443", result.out)
    assert "0 lost" in result.out
    assert "1 gateway pod, ports 443, 8443" in result.err
    assert mesh.clusters["aks"].captures.left == [POD]
    assert [c.hello.server_name for c in read_file(file).connections] == [BACKEND]
    assert CANARY not in file.read_bytes()
    assert CANARY.decode() not in result.out + result.err


def test_capture_as_json(meshkit: Meshkit, mesh: FakeFederation) -> None:
    mesh.clusters["aks"].captures.lost = 3
    result = meshkit("capture", "aks", "--for", "1s", "--sni", "backend.*", "-o", "json")
    document = json.loads(result.out)
    assert (document["source"], document["lost"]) == ("aks", 3)
    assert [each["sni"] for each in document["connections"]] == [BACKEND]
    assert document["losses"] == {"kernel": 3, "buffer": 0}


def test_ctrl_c_prints_result_and_exits_with_0(
    meshkit: Meshkit, mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(self: capture.ProgressView, result: Any, _: float) -> None:
        del self
        if result.packets:
            raise KeyboardInterrupt

    monkeypatch.setattr(capture.ProgressView, "__call__", interrupt)
    result = meshkit("capture", "aks")
    assert result.code == 0, result.err
    assert "service backend in aks" in result.out
    assert mesh.clusters["aks"].captures.stopped == [POD]


def test_lost_pod_exits_with_1_after_result(meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path) -> None:
    captures = mesh.clusters["aks"].captures
    lost = MeshkitError("the connection to the pod is lost", scope="aks", hint="is it still there?")
    captures.raw = {POD: [counts(), *(packet(each) for each in captures.packets[POD]), lost]}
    result = meshkit("capture", "aks", "-w", str(tmp_path / "x.pcap"))
    assert result.code == 1
    assert "service backend in aks" in result.out
    assert "! aks: the connection to the pod is lost" in result.out
    assert "meshkit: error: aks: the connection to the pod is lost\nmeshkit: hint: is it still there?" in result.err
    assert read_file(tmp_path / "x.pcap").packets > 0


@needs_linux("/dev/full")
def test_full_disk_exits_with_1_after_result(meshkit: Meshkit, mesh: FakeFederation) -> None:
    del mesh
    result = meshkit("capture", "aks", "--for", "1s", "-w", "/dev/full", "--force")
    assert result.code == 1
    assert "service backend in aks" in result.out
    assert "meshkit: error: can't write /dev/full: No space left on device" in result.err


def test_read_needs_no_federation_and_shows_no_payload(meshkit: Meshkit, tmp_path: Path) -> None:
    file = saved_file(tmp_path / "x.pcap")
    result = meshkit("capture", "--read", str(file))
    assert (result.code, result.err) == (0, "")
    assert re.search(r"^in +service backend in aks +1 ", result.out, re.MULTILINE)
    assert CANARY.decode() not in meshkit("capture", "--read", str(file), "-o", "json").out


def test_count_ends_capture_at_one_pod(meshkit: Meshkit, mesh: FakeFederation) -> None:
    result = meshkit("capture", "aks", "--gateway", "--pod", POD, "--count", "4", "-o", "json")
    assert (result.code, json.loads(result.out)["packets"]) == (0, 4)
    assert mesh.clusters["aks"].captures.stopped == [POD]


def test_copy_of_a_file_has_no_payload(meshkit: Meshkit, tmp_path: Path) -> None:
    file, copy = saved_file(tmp_path / "x.pcap"), tmp_path / "y.pcap"
    assert meshkit("capture", "--read", str(file), "--sni", "backend.*", "-w", str(copy)).code == 0
    assert CANARY not in copy.read_bytes()
    assert read_file(copy).connections[0].client == read_file(file).connections[0].client


def test_file_without_match_has_empty_result(meshkit: Meshkit, tmp_path: Path) -> None:
    result = meshkit("capture", "-r", str(saved_file(tmp_path / "x.pcap")), "--sni", "nobody.*", "-o", "json")
    assert (result.code, json.loads(result.out)["destinations"]) == (0, [])


WRONG: dict[str, tuple[str, str]] = {
    "nothing": ("capture", "expected a datacenter or --read"),
    "a datacenter and a file": ("capture aks --read {file}", "--read can't be combined with DATACENTER"),
    "a time for a file": ("capture --read {file} --for 3s", "--read can't be combined with --for"),
    "an unknown datacenter": ("capture ask", "federation mesh has no datacenter ask"),
    "a time without a unit": ("capture aks --for 30", "--for: invalid duration '30'"),
    "a time too long": ("capture aks --for 30d", "--for: 30d is out of range"),
    "a port that is none": ("capture aks --port 70000", "less than or equal to 65535"),
    "too many ports": (
        f"capture aks {' '.join(f'--port {n}' for n in range(1, 20))}",
        "too many ports",
    ),
    "a file that is there": ("capture aks -w {file}", "already exists"),
    "a folder that is not there": ("capture aks -w {folder}/no/x.pcap", "can't write"),
    "a copy over the file": ("capture --read {file} -w {file} --force", "--write would overwrite"),
    "an unknown pod": ("capture aks --pod web-0", "no running gateway pod is named web-0"),
    "a file that is not there": ("capture --read {folder}/none.pcap", "can't read"),
    "what is no capture": ("capture --read {folder}/text", "is not a capture file"),
    "an empty file": ("capture --read {folder}/empty", "is empty"),
    "an unknown federation": ("capture aks --federation shop", "found no federation shop"),
}


@pytest.mark.parametrize(("call", "error"), WRONG.values(), ids=WRONG.keys())
def test_invalid_arguments_change_nothing(
    meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path, call: str, error: str
) -> None:
    file = saved_file(tmp_path / "x.pcap")
    before = file.read_bytes()
    (tmp_path / "text").write_text("hello")
    (tmp_path / "empty").touch()
    result = meshkit(*call.format(file=file, folder=tmp_path).split())
    assert (result.code, result.out) == (2, ""), result.err
    assert error in result.err
    assert "meshkit: hint: " in result.err
    assert mesh.clusters["aks"].captures.requests == {}
    assert file.read_bytes() == before


def test_unreachable_cluster_exits_with_3(meshkit: Meshkit, mesh: FakeFederation) -> None:
    mesh.clusters["aks"].faults.unreachable = True
    result = meshkit("capture", "aks", "--for", "1s")
    assert (result.code, result.out) == (3, "")
    assert "meshkit: error: aks: can't connect to the API server" in result.err


class TestView:
    """Test the live view of captures."""

    def test_view_reports_progress_in_a_log(self) -> None:
        events: list[Event] = []
        with capture.ProgressView(events.append, "aks") as view:
            view(sample(), 10.0)
        assert [event.text.partition(":")[0] for event in events if isinstance(event, Progress)] == ["10.00 s"]

    def test_terminal_shows_table_on_stderr(
        self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
    ) -> None:
        monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
        with capture.ProgressView(lambda _: None, "aks") as view:
            view(sample(), 1.0)
        printed = capsys.readouterr()
        assert printed.out == ""
        assert "aks  1.00 s: 56 packets" in printed.err
        assert "✘ 2" in printed.err

    def test_quiet_shows_no_view(self, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
        with capture.ProgressView(ignore, "aks") as view:
            view(sample(), 100.0)
        assert capsys.readouterr() == ("", "")


def test_help_imports_no_packet_library(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PYTHONPATH", raising=False)  # the simulation of macOS imports scapy
    # Importing scapy takes half a second, which would delay the help.
    code = "import sys, meshkit.cli.capture, meshkit.diagnosis.capture.live_capture; print('scapy' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout == "False\n"


def test_docs_list_additional_permissions() -> None:
    page = (Path(__file__).parents[2] / "docs/guides/capture.md").read_text(encoding="utf-8")
    assert "pods/ephemeralcontainers" in page
    assert "pods/exec" in page


def test_failures_of_several_pods_are_combined() -> None:
    capture.raise_errors(())
    with pytest.raises(MeshkitError, match="the capture ended with 2 errors"):
        capture.raise_errors((MeshkitError("a"), MeshkitError("b")))
