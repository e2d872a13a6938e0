"""List the released commits, and run their code from the repository's history."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

COMMITS = (
    "5451f624f575210002cf0d7b058e44c48b879c64",
    "c66bb24f879d23f9f7288277d2e0190d952672ef",
    "011abee6c2e4ee6c4aba8fd024934bbb9fb982a6",
    "9211a988288686f341e6f4e0869c670ce71905db",
    "4a2324b73ee170df683548961c97a163fb22be78",
    "66f81528e3a5950711c015d2ab651156cd84252c",
)
"""All released commits, oldest first. Add the commit of each new release."""

NEWEST = COMMITS[-1]
"""The only release whose pods must work together with new ones."""

REPOSITORY = Path(__file__).parents[1]
LIBRARIES = REPOSITORY / "meshkit/clusters/programs/libraries.zip"
MAIN = "from meshkit.cli.app import main; main()"
REPACK_LIBRARIES = """
import zipfile, zlib
from meshkit.pods import archive, libraries
with zipfile.ZipFile(libraries.PATH) as packed:
    contents = {name: packed.read(name) for name in packed.namelist()}
files = [archive.File(name, data, zlib.compress(data, wbits=-zlib.MAX_WBITS)) for name, data in contents.items()]
libraries.PATH.write_bytes(archive.write(files))
"""
"""0.3.0 accepts only the headers that its own zip writer creates."""

MOVED = {
    "meshkit.federation": "meshkit.mesh.federation",
    "meshkit.probes.agent": "meshkit.probes.pod",
    "meshkit.probes.summary": "meshkit.probes.evaluation.summary",
}
"""The modules that have other names since 0.4.0. Programs for releases use the earlier names."""


@dataclass(frozen=True)
class Release:
    """The source code of a released commit."""

    commit: str
    folder: Path

    def python(
        self, program: str, *arguments: str, environment: Mapping[str, str] = os.environ, check: bool = True
    ) -> str:
        """Run a program that imports this release as ``meshkit``, and return its output."""
        if (self.folder / "meshkit/mesh").exists():
            for old, new in MOVED.items():
                program = program.replace(old, new)
        done = subprocess.run(
            [sys.executable, "-B", "-c", program, *arguments],
            cwd=self.folder,  # with -c, Python imports from this directory first
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
        shown = f"{self.commit[:8]} {' '.join(arguments)}:\n{done.stdout}{done.stderr}"
        assert not check or done.returncode == 0, shown
        return done.stdout

    def meshkit(self, *arguments: str, environment: Mapping[str, str] = os.environ, check: bool = True) -> str:
        """Run the release's command line, and return its output."""
        return self.python(MAIN, *arguments, environment=environment, check=check)

    def accept_current_federation(self) -> None:
        """Let this release change a federation that the current code has created in the lab.

        The release refuses a state with the key default_consul. That key has no effect in the lab.
        """
        field = '\n    image_registry: str = ""\n'
        sources = (path for path in self.folder.glob("meshkit/**/*.py") if "\nclass Federation:" in path.read_text())
        (model,) = sources
        model.write_text(model.read_text().replace(field, f'\n    default_consul: str = ""{field}', 1))


def extract(commit: str, folder: Path) -> Release:
    """Write a commit's files into an empty directory."""
    archive = subprocess.run(["git", "archive", commit], cwd=REPOSITORY, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"the repository's history lacks the released commit {commit}. "
        f"Use a full clone, or run: git fetch --unshallow\n{archive.stderr.decode(errors='replace')}"
    )
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive.stdout, check=True)
    for reader in folder.glob("meshkit/**/libraries.py"):  # the build writes the archive, so no commit contains it
        shutil.copy(LIBRARIES, reader.parent)
    release = Release(commit, folder)
    imported = release.python("import meshkit; print(meshkit.__file__)")
    assert Path(imported.strip()).is_relative_to(folder.resolve()), f"Python imports meshkit from {imported}"
    if (folder / "meshkit/pods/deflate.py").exists():
        release.python(REPACK_LIBRARIES)
    return release
