"""Give the same capture files to meshkit and to tshark, and compare the results."""

from __future__ import annotations

import ipaddress
import subprocess
from pathlib import Path
from typing import Any

import pytest

from diagnosis.capture import files
from linux_only import require_programs
from meshkit.diagnosis.capture.capture_session import read_file

FIELDS = (
    *("frame.time_epoch", "tcp.srcport", "tcp.len", "tcp.options.mss_val", "tcp.analysis.retransmission"),
    *("tcp.analysis.initial_rtt", "tls.handshake.extensions_server_name", "ip.src", "ipv6.src"),
)
ETHERNET = files.FILES["Ethernet"]
CUT = {"cut file": ETHERNET[:-10], "snap length": files.pcap(1, files.ETHERNET, snap=68)}


def ask_tshark(path: Path) -> dict[str, Any]:
    require_programs("tshark")
    command = ["tshark", "-n", "-r", str(path), "-Tfields", "-Eoccurrence=l", *(f"-e{name}" for name in FIELDS)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    rows = [line.split("\t") for line in done.stdout.splitlines()]
    assert rows, done.stderr
    times, ports, lengths, sizes, resent, trips, names, v4, v6 = zip(*rows, strict=True)
    return {
        "packets": len(rows),
        "began": pytest.approx(float(times[0]), abs=1e-6),
        "ended": pytest.approx(float(times[-1]), abs=1e-6),
        "client": (v6[0] or v4[0], int(ports[0])),
        "bytes": sum(int(length) for length, again in zip(lengths, resent, strict=True) if not again),
        "mss": [int(size) for size in sizes if size],
        "resent": sum(map(bool, resent)),
        "handshake": pytest.approx(float(trips[-1]), abs=1e-6),
        "sni": "".join(names),
        "is cut": "cut short" in done.stderr,
    }


def ask_meshkit(path: Path) -> dict[str, Any]:
    result = read_file(path)
    (found,) = result.connections
    return {
        "packets": result.packets - result.copies,
        "began": result.began,
        "ended": result.ended,
        "client": (str(ipaddress.ip_address(found.client_address)), found.client_port),
        "bytes": found.client.bytes + found.server.bytes,
        "mss": [found.client.mss, found.server.mss],
        "resent": found.client.retransmissions + found.server.retransmissions,
        "handshake": (found.to_server_ns + found.to_client_ns) / 1e9,
        "sni": found.hello.server_name,
        "is cut": bool(result.notes),
    }


@pytest.mark.parametrize("content", (files.FILES | CUT).values(), ids=files.FILES | CUT)
def test_result_agrees_with_tshark(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "capture"
    path.write_bytes(content)
    assert ask_meshkit(path) == ask_tshark(path)


@pytest.mark.parametrize("form", ["pcapng", "nsecpcap", "modpcap"])
def test_file_from_wireshark_agrees_with_tshark(tmp_path: Path, form: str) -> None:
    require_programs("editcap")
    subprocess.run(["editcap", "-F", form, "-", tmp_path / "capture"], input=ETHERNET, check=True)
    assert ask_meshkit(tmp_path / "capture") == ask_tshark(tmp_path / "capture")


def test_merged_interfaces_agree_with_tshark_on_one_interface(tmp_path: Path) -> None:
    require_programs("mergecap")
    one, other, both = (tmp_path / name for name in ("one", "other", "both"))
    one.write_bytes(ETHERNET)
    other.write_bytes(ETHERNET)
    subprocess.run(["mergecap", "-I", "none", "-w", both, one, other], check=True)
    assert ask_meshkit(both) == ask_tshark(one)
