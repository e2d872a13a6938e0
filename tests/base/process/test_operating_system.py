"""Test that meshkit refuses Windows before it uses a module or a signal that Windows lacks."""

from __future__ import annotations

import subprocess
import sys

WINDOWS = """
import signal, sys
import typer  # would otherwise load the libraries of a real Windows
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
del signal.SIGHUP, signal.SIGKILL
sys.platform = "win32"
"""


def run_on_windows(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", WINDOWS + program, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_command_line_points_to_wsl() -> None:
    done = run_on_windows("from meshkit.cli.app import main; main()", "status")

    assert done.returncode == 1
    assert done.stderr.startswith("meshkit: error: can't run on Windows")
    assert done.stderr.endswith("wsl --install\n")


def test_python_api_points_to_wsl() -> None:
    done = run_on_windows("from meshkit import Fleet")

    assert "MeshkitError: can't run on Windows: meshkit needs Linux, WSL or macOS" in done.stderr
