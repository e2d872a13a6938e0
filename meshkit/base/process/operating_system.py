"""Name this machine's operating system, and refuse Windows."""

from __future__ import annotations

import sys

from meshkit.base.errors import MeshkitError


def get_name() -> str:
    """Return the operating system's name for messages."""
    return {"darwin": "macOS", "linux": "Linux", "win32": "Windows"}.get(sys.platform, sys.platform)


def refuse_windows() -> None:
    """Raise MeshkitError on Windows. Call this function before you import modules that need ``fcntl``."""
    if sys.platform == "win32":
        raise MeshkitError(
            "can't run on Windows: meshkit needs Linux, WSL or macOS",
            hint="install meshkit in the Windows Subsystem for Linux (WSL). To set up WSL, run: wsl --install",
        )
