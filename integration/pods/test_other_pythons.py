"""Build meshkit from its sdist with other versions of Python, and compare the programs that each of them packs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
import zipfile
from dataclasses import asdict
from pathlib import Path

import conda_programs
import pytest

from meshkit.base.errors import MeshkitError
from meshkit.clusters.programs import zip_archives
from meshkit.diagnosis.capture import capture_container
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.probes.bandwidth import transfers
from meshkit.probes.control.agent_program import AGENT
from meshkit.services.expose import proxy_objects

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
PROGRAMS = (
    AGENT,
    proxy_objects.PROGRAM,
    capture_container.PROGRAM,
    exposed_tracer.PROGRAM,
    source_access.PROGRAM,
    transfers.PROGRAM,
)
PACK = """
import json, pathlib, sys
sys.path.insert(0, sys.argv[1])
from meshkit.clusters.programs.pod_program import Program
for fields in json.loads(sys.argv[2]):
    program = Program(**fields)
    pathlib.Path(f"{program.name}.zip").write_bytes(program.archive)
    print(program.digest)
"""


def run(*command: str | Path, cwd: Path, **variables: str) -> str:
    done = subprocess.run(command, cwd=cwd, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module", params=["3.12", "3.13", "3.14"])
def python(request: pytest.FixtureRequest) -> Path:
    """Return a Python from conda-forge, which has its own zlib. Only outside CI may it be missing."""
    packages = Path(__file__).with_name(f"python-{request.param}.txt")
    folder = conda_programs.get_folder("python", packages)
    try:
        conda_programs.install(f"Python {request.param}", packages, folder / "complete")
    except MeshkitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
    return folder / "bin/python3"


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the unpacked sdist."""
    folder = tmp_path_factory.mktemp("sdist")
    run(sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", folder, cwd=ROOT)
    (sdist,) = folder.glob("*.tar.gz")
    run("tar", "-xf", sdist, "--strip-components", "1", cwd=folder)
    assert not (folder / "meshkit/clusters/programs/libraries.zip").exists()
    return folder


def test_other_python_packs_same_programs_and_runs_agent(python: Path, sources: Path, tmp_path: Path) -> None:
    build = ("-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path)
    run(python, *build, cwd=sources, PYTHONPATH=sysconfig.get_path("purelib"))
    (wheel,) = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as file:
        file.extractall(tmp_path / "site")

    declared = json.dumps([asdict(program) for program in PROGRAMS])
    digests = run(python, "-IS", "-c", PACK, tmp_path / "site", declared, cwd=tmp_path)

    assert digests.split() == [program.digest for program in PROGRAMS]
    for program in PROGRAMS:
        assert zip_archives.read((tmp_path / f"{program.name}.zip").read_bytes()) == zip_archives.read(program.archive)
    assert "usage: agent serve" in run(python, "-IS", "agent.zip", "serve", "--help", cwd=tmp_path)
