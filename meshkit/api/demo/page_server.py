"""Serve the demo application's page on this machine, by forwarding a local port to the frontend.

A background process forwards the port. When the frontend gets a new pod, the process connects to that pod. The process
ends when ``meshkit demo --down`` stops it, or when the cluster has been unreachable for a minute.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from meshkit.api import digits
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.mesh.federation import state_directory

MODULE = "meshkit.api.demo.page_server"
PROCESS = re.compile(r"meshkit\.(api\.demo\.page_server|demo\.page_server|cli\.demo_page)")
"""Matches the command line of the background process, also if an earlier release started it."""

START_S = 30.0
STOP_S = 5.0
GIVE_UP_S = 60.0
POLL_S = 0.5


def get_url(port: int) -> str:
    """Return the address of the page."""
    return f"http://localhost:{port}/upload-image"


def start(context: str, port: int) -> None:
    """Start the background process for the frontend in a cluster. Stop an earlier process first."""
    stop()
    if _accepts(port):
        raise MeshkitError(
            f"port {port} of this machine is in use", hint=f"add another port to the command: --port {port + 1}"
        )
    file = _get_file()
    file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with file.with_suffix(".log").open("w", encoding="utf-8") as log:
        command = [sys.executable, "-m", MODULE, context, str(port)]
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True, cwd="/"
        )
    file.write_text(json.dumps({"pid": process.pid}), encoding="ascii")
    end = time.monotonic() + START_S
    while not _accepts(port):
        if process.poll() is not None or time.monotonic() > end:
            text = file.with_suffix(".log").read_text(encoding="utf-8")
            raise MeshkitError("can't serve the page of the demo", hint="run the command again", detail=text)
        time.sleep(0.1)


def stop() -> None:
    """Stop the background process if it runs, and delete its files."""
    file = _get_file()
    with suppress(OSError, ValueError, KeyError):
        pid = int(json.loads(file.read_text(encoding="ascii"))["pid"])
        if PROCESS.search(_get_command(pid)):
            os.kill(pid, signal.SIGTERM)
        end = time.monotonic() + STOP_S
        while PROCESS.search(_get_command(pid)) and time.monotonic() < end:
            time.sleep(0.1)
    shutil.rmtree(file.parent, ignore_errors=True)


def _get_command(pid: int) -> str:
    """Return the command line of a process, to check that another program has not reused the process ID."""
    shown = subprocess.run(["ps", "-o", "command=", "-p", str(pid)], capture_output=True, text=True, check=False)
    return shown.stdout


def _get_file() -> Path:
    return state_directory.root() / ".demo" / "page.json"


def _accepts(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), 1).close()
    except OSError:
        return False
    return True


def forward(kube: Kube, port: int) -> None:
    """Forward the port to the frontend's current pod. Stop after the cluster has been unreachable for ``GIVE_UP_S``."""
    answered = time.monotonic()
    while time.monotonic() < answered + GIVE_UP_S:
        with suppress(MeshkitError):
            name = digits.find_frontend(kube)
            answered = time.monotonic()
            if name:
                with kube.forward(name, digits.NAMESPACE, digits.CONTAINER_PORT, local_port=port):
                    while digits.find_frontend(kube) == name:
                        answered = time.monotonic()
                        time.sleep(POLL_S)
        time.sleep(POLL_S)


if __name__ == "__main__":
    from meshkit.clusters.clients import open_unasked

    forward(open_unasked(sys.argv[1]), int(sys.argv[2]))
