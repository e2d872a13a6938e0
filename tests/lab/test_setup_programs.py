"""Test the lab's modules that also run as programs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import meshkit
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Observer, Progress
from meshkit.lab import setup_programs


def test_run_prints_error_with_all_hints_and_exits_with_1(capsys: pytest.CaptureFixture[str]) -> None:
    def fail(_: Observer) -> None:
        raise CombinedError("it failed", (MeshkitError("no disk", hint="buy one"),), hint="try again")

    with pytest.raises(SystemExit) as ended:
        setup_programs.run(fail)
    assert ended.value.code == 1
    assert capsys.readouterr().err == "error: it failed\n  - no disk\nhint: buy one\nhint: try again\n"


def test_run_prints_download_in_steps(capsys: pytest.CaptureFixture[str]) -> None:
    def download(observe: Observer) -> None:
        for percent in range(101):
            observe(Progress("download", f"{percent} MB", share=percent / 100))

    setup_programs.run(download)
    assert len(capsys.readouterr().err.splitlines()) == 9


@pytest.mark.parametrize("name", ["packages", "lab_preflight", "toolchain"])
def test_program_needs_only_standard_library(name: str) -> None:
    # scripts/setup runs these programs before it installs packages into the environment.
    command = [sys.executable, "-S", "-c", f"import meshkit.lab.{name}"]
    folder = Path(meshkit.__file__).parent.parent
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
