"""Read meshkit's own copy of the libraries for programs, which doesn't depend on the installed versions.

``build-system.requires`` in pyproject.toml pins the libraries, and scripts/build_hook.py writes the copy.
"""

from __future__ import annotations

from pathlib import Path
from zipfile import BadZipFile

from meshkit.base.errors import MeshkitError
from meshkit.clusters.programs import archive

PATH = Path(__file__).with_suffix(".zip")
INSTALL_HINT = "install meshkit again. In a checkout with a .venv, run: scripts/setup --python"

HTTP2 = ("h2/*", "hpack/*", "hyperframe/*")
"""The patterns for h2 and the libraries that it imports."""


def read_files() -> dict[str, bytes]:
    """Return the modules of all libraries by name. Raise MeshkitError if the copy is missing or damaged."""
    try:
        return archive.read(PATH.read_bytes())
    except OSError as error:
        raise MeshkitError(f"can't read the libraries for pods in {PATH}: {error.strerror}", INSTALL_HINT) from error
    except BadZipFile as error:
        raise MeshkitError(f"the libraries for pods in {PATH} are damaged: {error}", INSTALL_HINT) from error
