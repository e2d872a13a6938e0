"""Test that meshkit runs from its wheel, without the source tree."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from lab_clusters import LONGEST_S, PAIR

import image_files
from meshkit import __version__
from meshkit.clusters.programs import pod_program, zip_archives

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
NAMES = tuple(f"wheel-{name}" for name in PAIR)
ROOT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""PATH that sudo sets on Debian."""


@dataclass(frozen=True)
class Installation:
    """A virtual environment in which the wheel is installed, and the working directory for its commands."""

    environment: Path
    folder: Path

    @property
    def package(self) -> Path:
        """Return the folder of the installed package."""
        (found,) = self.environment.glob("lib/python*/site-packages/meshkit")
        return found

    def run(self, *command: str, text: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command with root's PATH instead of the virtual environment's, and assert that it succeeds."""
        settings = {
            "PATH": ROOT_PATH,
            "KUBECONFIG": f"{self.folder}/config",
            "MESHKIT_STATE_DIR": f"{self.folder}/state",
        }
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=os.environ | settings,
            input=text,
            capture_output=True,
            text=True,
            check=False,
            timeout=LONGEST_S,
        )
        assert done.returncode == 0, f"$ {' '.join(command)}\n{done.stdout}{done.stderr}"
        return done

    def meshkit(self, *arguments: str) -> str:
        """Run the installed meshkit and return its output."""
        return self.run(f"{self.environment}/bin/meshkit", *arguments).stdout


def install(source: Path, folder: Path) -> Installation:
    """Build the wheel of a source tree, and install it in a folder with its extra ``lab``.

    The new environment uses the dependencies of the current environment.
    """
    made = Installation(folder / "environment", folder / "elsewhere")
    made.folder.mkdir()
    venv.create(made.environment, symlinks=True)
    (site,) = made.environment.glob("lib/python*/site-packages")
    (site / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=source, check=True)
    (wheel,) = folder.glob("*.whl")
    pip = [sys.executable, "-m", "pip", "--python", f"{made.environment}/bin/python"]
    made.run(*pip, "install", "--no-index", f"{wheel}[lab]")
    return made


@pytest.fixture(scope="module")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Installation:
    return install(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.mark.long
def test_files_of_dockerfile_give_same_package(installation: Installation, tmp_path: Path) -> None:
    def list_files(package: Path) -> set[Path]:
        return {path.relative_to(package) for path in package.rglob("*") if path.is_file() and path.suffix != ".pyc"}

    image_files.copy_sources(tmp_path / "source")

    image = install(tmp_path / "source", tmp_path)

    assert list_files(image.package) == list_files(installation.package)
    assert image.meshkit("version") == f"meshkit {__version__}\n"


@pytest.mark.parametrize(("source", "place"), [("meshkit", "."), ("charts", "_charts"), ("certs", "_certs")])
def test_wheel_has_every_file(installation: Installation, source: str, place: str) -> None:
    tracked = subprocess.run(["git", "ls-files", source], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert tracked
    for name in tracked.split():
        found = installation.package / place / Path(name).relative_to(source)
        assert found.read_bytes() == (ROOT / name).read_bytes(), name


def test_wheel_has_libraries_for_pods_with_licenses(installation: Installation) -> None:
    licenses = installation.package.parent.glob("meshkit-*.dist-info/extra_metadata/licenses/*/LICENSE")

    packed = (installation.package / "clusters/programs/libraries.zip").read_bytes()
    assert zip_archives.read(packed) == pod_program.read_library_files()
    assert {path.parent.name for path in licenses} >= {"dnspython", "h2", "hpack", "hyperframe"}


def test_wheel_has_no_private_files(installation: Installation) -> None:
    for path in (path for path in installation.package.rglob("*") if path.is_file()):
        assert path.suffix not in {".pem", ".key"}, path
        assert b"PRIVATE KEY-----\n" not in path.read_bytes(), path


@pytest.fixture
def demo_cleanup(installation: Installation) -> Iterator[None]:
    """Remove the clusters that a killed run has left, and the clusters that a failed test leaves."""

    def remove() -> None:
        for cluster in _clusters(installation):
            if cluster["name"] in NAMES:
                installation.meshkit("lab", "down", cluster["name"])

    remove()
    yield
    remove()


@pytest.mark.lab
@pytest.mark.usefixtures("demo_cleanup")
def test_demo_runs_from_wheel_and_removes_itself(installation: Installation) -> None:
    """Every command that the demo recommends succeeds when it is pasted into a shell."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    output = installation.meshkit("demo", *NAMES, "--port", str(port))
    assert len(re.findall(r"reached mesh-probe-\S+ in \S+ through the mesh", output)) == len(NAMES)
    commands = re.findall(r"^  (.+)$", output, re.MULTILINE)
    assert commands[-1] == "meshkit demo --down"
    # trace exits with 1, because the command before has cut the link. The page runs until it is interrupted.
    prefixes = {"trace": "! ", "ui": "timeout --foreground --preserve-status -s INT 20 "}
    script = [prefixes.get(command.split()[1], "") + command for command in commands]
    installation.run("bash", "-ex", text="\n".join(script))
    assert not set(NAMES) & {cluster["name"] for cluster in _clusters(installation)}
    assert "wheel-" not in (installation.folder / "config").read_text()
    assert not list((installation.folder / "state").iterdir())


def _clusters(installation: Installation) -> list[dict[str, str]]:
    return list(json.loads(installation.meshkit("lab", "status", "--output", "json"))["clusters"])
