"""Test imports and commands under the simulation of macOS."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from macos import simulation
from meshkit.probes.control.run_warnings import ACCURACY
from probes import responders

IMPORT_ALL = """
import importlib, pkgutil, select, sys
import meshkit
assert sys.platform == "darwin" and not hasattr(select, "epoll")
for module in pkgutil.walk_packages(meshkit.__path__, "meshkit."):
    if not module.name.endswith("__main__"):
        print(importlib.import_module(module.name).__name__)
"""
OPEN_FILES = """
import contextlib, os
from meshkit.cli.app import main
with contextlib.suppress(SystemExit):
    main()
for _ in range(1000):
    os.dup(1)
"""


def test_all_modules_import() -> None:
    done = simulation.run_python("-c", IMPORT_ALL)

    assert done.returncode == 0, done.stderr
    assert {"meshkit.api.mesh", "meshkit.probes.mechanisms.tcp", "meshkit.lab.lab"} <= set(done.stdout.split())


def test_command_can_open_more_files_than_default_limit() -> None:
    done = simulation.run_python("-c", OPEN_FILES, "version")

    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("command", ["demo", "lab up mac-one", "lab down mac-one", "lab status", "lab tools"])
def test_lab_refuses_macos_and_points_to_kind(command, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path / "lab"))
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))

    done = simulation.run_meshkit(*command.split())

    assert done.returncode == 1
    assert "the lab needs Linux, but this machine runs macOS" in done.stderr
    assert "meshkit federate kind-aks kind-eks" in done.stderr
    assert list(tmp_path.iterdir()) == []


def test_local_probes_work_and_state_their_accuracy() -> None:
    with responders.tcp(responders.stay) as port:
        done = simulation.run_meshkit("probe", "run", "local", f"127.0.0.1:{port}", "--count", "3", "-o", "json")

    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["notes"] == [ACCURACY]
    assert '"rtt_source": "user"' in done.stdout


def test_watch_states_accuracy(monkeypatch) -> None:
    for name, value in simulation.VARIABLES.items():
        monkeypatch.setenv(name, value)
    command = [sys.executable, simulation.MESHKIT, "probe", "watch", "local", f"127.0.0.1:{responders.closed_port()}"]

    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, encoding="utf-8") as watch:
        first_result = watch.stdout.readline()
        watch.terminate()
        _, messages = watch.communicate()

    assert "refused" in first_result
    assert ACCURACY in messages


def test_local_path_probe_names_alternative() -> None:
    done = simulation.run_meshkit("probe", "run", "local", "127.0.0.1", "--mechanism", "path")

    assert done.returncode == 2
    assert "they need the raw sockets of Linux" in done.stderr
    assert done.stderr.endswith("traceroute 127.0.0.1\n")
