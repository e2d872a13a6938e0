"""Test the script that delays the end of a mesh gateway, with the real curl and a virtual clock."""

from __future__ import annotations

import re
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from charts.rendering import CHARTS
from linux_only import needs_linux, require_programs

pytestmark = needs_linux("the scripts of pods")

CLOCK = "echo 0 > now; date() { cat now; }; sleep() { next=$(($(date) + $1)); echo $next > now; }\n"
PATIENT_CURL = 'curl() { command curl "$@" --max-time 60; }\n'
REMOTE = "cluster.eks.internal.40cd3da3.consul.upstream_cx_tx_bytes_total"
LOCAL = "cluster.web.default.aks.internal.40cd3da3.consul.upstream_cx_rx_bytes_total"
SERVERS = "cluster.server.eks.consul.upstream_cx_rx_bytes_total"


def drain(folder: Path, prelude: str, port: int = 0) -> int:
    """Run the script with a limit of 12 s, and return the seconds that it waited."""
    script = (CHARTS / "consul" / "files" / "drain.sh").read_text().replace("19000", str(port))
    subprocess.run(["sh", "-c", CLOCK + prelude + script, "drain.sh", "12", "drained"], cwd=folder, check=True)
    assert (folder / "drained").exists()
    return int((folder / "now").read_text())


@pytest.mark.parametrize(("counter", "busy_s", "waited_s"), [(REMOTE, 5, 8), (LOCAL, 99, 12), (SERVERS, 99, 3)])
def test_gateway_stays_while_services_send_data(tmp_path: Path, counter: str, busy_s: int, waited_s: int) -> None:
    require_programs("curl")

    class Admin(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            if re.search(parse_qs(urlsplit(self.path).query)["filter"][0], counter):
                self.wfile.write(f"{counter}: {min(busy_s, int((tmp_path / 'now').read_text()))}\n".encode())

    with HTTPServer(("127.0.0.1", 0), Admin) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            assert drain(tmp_path, PATIENT_CURL, server.server_port) == waited_s
        finally:
            server.shutdown()


@pytest.mark.parametrize(("code", "waited_s"), [(7, 3), (28, 12)], ids=["refused", "timeout"])
def test_gateway_stays_for_busy_envoy_only(tmp_path: Path, code: int, waited_s: int) -> None:
    assert drain(tmp_path, f"curl() {{ return {code}; }}\n") == waited_s
