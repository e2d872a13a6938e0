"""Test how programs are packed, and that they run without installed packages."""

from __future__ import annotations

import base64
import io
import json
import socket
import subprocess
import sys
import zipfile
from dataclasses import replace

import pytest

from fakes.local_pods import adapt_command
from linux_only import needs_linux
from meshkit.capture.live import container
from meshkit.errors import MeshkitError
from meshkit.expose import proxy_objects
from meshkit.pods.program import EPOCH, MAX_BYTES
from meshkit.probes.control.agent_program import AGENT
from meshkit.trace.exposed.collect import namespaces
from meshkit.trace.plain.collect import agent

SMALL = [container.PROGRAM, proxy_objects.PROGRAM, namespaces.PROGRAM, agent.PROGRAM]
IMPORT_ALL = """
import importlib, sys, zipfile
sys.path.insert(0, sys.argv[1])
for name in zipfile.ZipFile(sys.argv[1]).namelist():
    if name != "__main__.py":
        importlib.import_module(name.removesuffix(".py").removesuffix("/__init__").replace("/", "."))
assert callable(sys.modules[sys.argv[2]].main)
"""


def run_python(*arguments, **options):
    return subprocess.run([sys.executable, *arguments], capture_output=True, timeout=120, check=False, **options)


@needs_linux("the programs of pods")
@pytest.mark.parametrize("program", SMALL, ids=lambda each: each.module)
def test_archive_has_all_imports(program, tmp_path):
    (tmp_path / "program.zip").write_bytes(program.archive)
    done = run_python("-IS", "-c", IMPORT_ALL, tmp_path / "program.zip", program.module)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("program", [AGENT, proxy_objects.PROGRAM], ids=lambda each: each.module)
def test_archive_is_reproducible_and_fits_into_config_map(program):
    assert replace(program).archive == program.archive
    assert len(program.archive) < MAX_BYTES
    with zipfile.ZipFile(io.BytesIO(program.archive)) as file:
        assert file.namelist() == sorted(file.namelist())
        assert {entry.date_time for entry in file.infolist()} == {EPOCH}


def test_digest_depends_on_files_and_not_on_compression():
    program = container.PROGRAM
    assert replace(program, is_compressed=False).digest == program.digest
    assert replace(program, excluded=("meshkit/capture/packet.py",)).digest != program.digest


def test_missing_package_is_named():
    with pytest.raises(MeshkitError, match="the Python package no_such_package is not installed"):
        _ = replace(AGENT, files=("no_such_package/*.py",)).archive


@needs_linux("the program of a pod")
def test_loader_passes_arguments_and_rest_of_stdin():
    program = namespaces.PROGRAM
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in (listening, closed)]
        stdin = program.archive + json.dumps(addresses).encode() + b"\n"
        done = run_python(*adapt_command(program.create_loader_command("open"))[1:], input=stdin)
    assert json.loads(done.stdout) == {addresses[0]: "open", addresses[1]: "Connection refused"}


def test_proxy_of_old_release_restarts_with_new_config_map(tmp_path):
    """These pods mount the ConfigMap as the package meshkit.expose.pod."""
    mount = tmp_path / "program/meshkit/expose/pod"
    mount.mkdir(parents=True)
    (mount / "__main__.py").write_text(proxy_objects.OLD_ENTRY)
    for name, content in proxy_objects.PROGRAM.binary_data.items():
        (mount / name).write_bytes(base64.b64decode(content))
    environment = {"PYTHONPATH": str(tmp_path / "program")}

    done = run_python("-S", "-m", "meshkit.expose.pod", "init", cwd=tmp_path, env=environment)

    assert done.returncode == 0, done.stderr
    assert "admin" in json.loads((tmp_path / "bootstrap.json").read_text())
