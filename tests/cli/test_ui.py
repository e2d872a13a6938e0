"""Test ``meshkit ui`` in its own process."""

from __future__ import annotations

import errno
import json
import os
import signal
import socket
import subprocess
import sys
import urllib.request
import webbrowser
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from fakes.faults import signal_other_thread
from fakes.federation import described
from linux_only import needs_linux
from meshkit.cli.ui import _open_browser, _print_after_enter
from meshkit.mesh.federation.state_directory import State

COMMAND = (str(Path(sys.executable).with_name("meshkit")), "ui", "--no-open")


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """Return the environment for a federation whose clusters can't be reached."""
    State("mesh").save_identity(described())
    return os.environ | {"KUBECONFIG": str(tmp_path / "missing")}


@needs_linux("signals to threads")
def test_ui_prints_address_for_scripts_and_ends_after_sigint(environment: dict[str, str]) -> None:
    with subprocess.Popen([*COMMAND, "--port", "0"], stdout=subprocess.PIPE, text=True, env=environment) as process:
        assert process.stdout
        address, _, code = process.stdout.readline().strip().partition("#")
        request = urllib.request.Request(f"{address}api/overview", headers={"Authorization": f"Bearer {code}"})  # noqa: S310
        with urllib.request.urlopen(request, timeout=60) as response:  # noqa: S310, loopback
            found = json.load(response)
        assert found.keys() >= {"healthy", "problems", "clusters", "paths"}
        assert found["healthy"] is False
        signal_other_thread(process.pid, signal.SIGINT)
        try:
            assert process.wait(60) == 0
        finally:
            process.kill()


def test_occupied_port_is_reported(environment: dict[str, str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        done = subprocess.run([*COMMAND, "--port", port], capture_output=True, text=True, env=environment, check=False)
    assert done.returncode == 1
    assert f"can't listen on port {port}" in done.stderr


@needs_linux("signals to threads")
def test_enter_prints_new_address_until_sigint(environment: dict[str, str]) -> None:
    command, (keyboard, terminal) = [*COMMAND, "--port", "0"], os.openpty()
    with subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            assert process.stdout
            first = process.stdout.readline()
            os.write(keyboard, b"\n")
            assert process.stdout.readline() not in (first, "")
            signal_other_thread(process.pid, signal.SIGINT)
            assert process.wait(60) == 0
        finally:
            process.kill()
            os.close(keyboard)
            os.close(terminal)


def test_closed_terminal_is_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    class ClosedTerminal:
        def __iter__(self) -> Iterator[str]:
            raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(sys, "stdin", ClosedTerminal())
    _print_after_enter(lambda: pytest.fail("printed an address"))


def test_browser_gets_code_from_private_file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    # The code must not be in the browser's command line, because other users can read command lines.
    monkeypatch.setenv("HOME", str(tmp_path))
    opened: list[str] = []
    monkeypatch.setattr(webbrowser, "open", lambda url: opened.append(url) or True)
    with ExitStack() as stack:
        assert _open_browser("http://127.0.0.1:8080/#code", stack)
        file = Path(urlsplit(opened[0]).path)
        assert "http://127.0.0.1:8080/#code" in file.read_text()
        assert file.stat().st_mode & 0o777 == 0o600
    assert not file.exists()
