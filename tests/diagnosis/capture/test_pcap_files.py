"""Test writing capture files."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from diagnosis.capture.traffic import BACKEND, tls
from linux_only import needs_linux, require_programs
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture.capture_session import read_file
from meshkit.diagnosis.capture.pcap_files import CaptureWriter

WIRE = tls(protocols=("h2",))


def test_written_file_can_be_read(tmp_path: Path) -> None:
    with CaptureWriter(tmp_path / "x.pcap") as file:
        for packet in WIRE.packets:
            file.write(packet)
    result = read_file(tmp_path / "x.pcap")
    assert [connection.hello.server_name for connection in result.connections] == [BACKEND]
    assert [where.direction for where in result.destinations] == ["in"]
    assert (result.packets, result.began) == (len(WIRE.packets), WIRE.packets[0].time_ns / 1e9)


def test_tcpdump_can_read_written_file(tmp_path: Path) -> None:
    require_programs("tcpdump")
    with CaptureWriter(tmp_path / "x.pcap") as file:
        for packet in WIRE.packets:
            file.write(packet._replace(data=packet.data[:40]))
    shown = subprocess.run(["tcpdump", "-nr", str(tmp_path / "x.pcap")], capture_output=True, text=True, check=True)
    assert "10.0.0.1.40000 > 10.0.0.2.8443: Flags [S]" in shown.stdout
    assert "length 6" in shown.stdout


def test_existing_file_is_not_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "x.pcap"
    path.write_text("mine")
    with pytest.raises(UsageError, match="already exists") as caught:
        CaptureWriter(path).check()
    assert "--force" in caught.value.hint
    CaptureWriter(path, force=True).check()
    with pytest.raises(MeshkitError, match=r"can't write .*: File exists"), CaptureWriter(path) as file:
        file.write(WIRE.packets[0])  # the file was created after the check
    assert path.read_text() == "mine"


@pytest.mark.parametrize("path", ["no/such/folder/x.pcap", "."])
def test_invalid_output_path_is_usage_error(tmp_path: Path, path: str) -> None:
    with pytest.raises(UsageError, match="can't write"):
        CaptureWriter(tmp_path / path, force=True).check()


@needs_linux("/dev/full")
def test_full_disk_is_reported() -> None:
    with CaptureWriter(Path("/dev/full"), force=True) as file:
        file.write(WIRE.packets[0])
        with pytest.raises(MeshkitError, match="can't write /dev/full: No space left"):
            file.close()


def test_file_without_packets_is_created_on_success(tmp_path: Path) -> None:
    with CaptureWriter(tmp_path / "x.pcap") as file:
        file.close()
    assert read_file(tmp_path / "x.pcap").packets == 0
    with pytest.raises(ZeroDivisionError), CaptureWriter(tmp_path / "y.pcap"):
        raise ZeroDivisionError
    assert not (tmp_path / "y.pcap").exists()
