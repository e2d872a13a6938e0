"""Test the archive that contains the agent's program."""

from __future__ import annotations

import ast
import io
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from meshkit.clusters.programs import pod_program
from meshkit.probes.control.agent_program import AGENT

IMPORT_ALL = """
import importlib, pkgutil, sys
sys.path.insert(0, sys.argv[1])
import meshkit.probes
for found in pkgutil.walk_packages(meshkit.probes.__path__, "meshkit.probes."):
    if not found.name.endswith("__main__"):
        importlib.import_module(found.name)
        print(found.name)
outside = [m.__name__ for m in sys.modules.values() if "-packages" in (getattr(m, "__file__", None) or "")]
assert not outside, outside
"""


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Write the archive to a file."""
    path = tmp_path_factory.mktemp("agent") / "agent.zip"
    path.write_bytes(AGENT.archive)
    return path


def isolated(*argv: str) -> subprocess.CompletedProcess[str]:
    """Run Python without installed packages and environment, like in the agent's image."""
    command = [sys.executable, "-I", "-S", *argv]
    return subprocess.run(command, capture_output=True, text=True, check=False, cwd="/")


@pytest.mark.parametrize("command", ["serve", "run", "job"])
def test_archive_commands_have_help_without_packages(agent: Path, command: str) -> None:
    done = isolated(str(agent), command, "--help")

    assert done.returncode == 0, done.stderr
    assert f"usage: agent {command}" in done.stdout


def test_archive_contains_all_imports(agent: Path) -> None:
    # A new version of a library could need a module that AGENT does not include.
    done = isolated("-c", IMPORT_ALL, str(agent))

    assert done.returncode == 0, done.stderr
    assert {"meshkit.probes.mechanisms.tcp", "meshkit.probes.pod.agent_daemon"} <= set(done.stdout.split())


def test_no_module_imports_excluded_part_of_dnspython(agent: Path) -> None:
    """Imports in functions count too, because dnspython has some."""
    imported = set()
    with zipfile.ZipFile(agent) as file:
        excluded = set(pod_program.read_library_files()) - set(file.namelist())
        for node in (node for name in file.namelist() for node in ast.walk(ast.parse(file.read(name)))):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                imported |= {node.module, *(f"{node.module}.{alias.name}" for alias in node.names)}

    assert "dns.message" in imported
    modules = {name.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for name in excluded}
    assert sorted(imported & modules) == []


def test_archive_answers_request(agent: Path) -> None:
    # The agent's container runs this command for each request. If the request is invalid, the program must return an
    # error as JSON instead of a traceback.
    done = subprocess.run(
        [sys.executable, "-I", "-S", str(agent), "run"], input="{}\n", capture_output=True, text=True, check=False
    )

    assert '"error"' in done.stdout
    assert "Traceback" not in done.stderr


def test_archive_contains_only_probes_and_errors_of_meshkit() -> None:
    with zipfile.ZipFile(io.BytesIO(AGENT.archive)) as file:
        ours = [name for name in file.namelist() if name.startswith("meshkit/")]

    outside = [
        name
        for name in ours
        if not name.startswith(
            (
                "meshkit/probes/",
                "meshkit/base/protocols/",
                "meshkit/base/pod/",
            )
        )
    ]
    assert outside == [
        "meshkit/__init__.py",
        "meshkit/base/__init__.py",
        "meshkit/base/errors.py",
        "meshkit/base/files/__init__.py",
        "meshkit/base/files/formats.py",
        "meshkit/base/kubernetes.py",
        "meshkit/base/model/__init__.py",
        "meshkit/base/model/thresholds.py",
        "meshkit/base/process/__init__.py",
        "meshkit/base/process/file_limit.py",
        "meshkit/base/redaction.py",
        "meshkit/base/secret_patterns.py",
    ]


def test_archive_requires_command(agent: Path) -> None:
    """Without a command, the program prints an error and exits with 2."""
    done = isolated(str(agent))

    assert done.returncode == 2
    assert "required: command" in done.stderr
