"""Delete the lab's folders, but refuse to delete folders in which the user mounted a file system.

The lab's own mounts are in separate mount namespaces (``isolation.py``), where this process can't see the mounts.
"""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

from meshkit.base.errors import MeshkitError

OCTAL = re.compile(r"\\([0-7]{3})")


def delete(folder: Path) -> None:
    """Delete a folder if it exists. If the folder is a symbolic link or contains mounts, only raise MeshkitError."""
    check(folder)
    if not folder.exists():
        return
    try:
        shutil.rmtree(folder)
    except OSError as error:
        raise MeshkitError(f"can't delete {folder}: {error}") from error


def check(folder: Path) -> None:
    """Raise MeshkitError if a folder is a symbolic link, or if a file system is mounted at or below the folder."""
    if folder.is_symlink():
        raise MeshkitError(
            f"can't delete {folder}: it is a symbolic link to {folder.readlink()}",
            hint=f"delete the symbolic link: rm {shlex.quote(str(folder))}",
        )
    if places := below(folder):
        raise MeshkitError(
            f"can't delete {folder}: a file system is mounted at {' and '.join(places)}",
            hint=f"unmount the file system: umount {shlex.join(places)}",
        )


def below(folder: Path) -> tuple[str, ...]:
    """Return the mount points at or below a folder, starting with the newest mount."""
    # The kernel writes real paths. It escapes line feeds, but not the other characters at which splitlines() splits.
    text = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape")
    places = [_unescape(line.split(" ")[4]) for line in text.split("\n") if line]
    real = folder.resolve()
    return tuple(place for place in reversed(places) if Path(place).is_relative_to(real))


def _unescape(text: str) -> str:
    """Decode a path from /proc/self/mountinfo, where octal numbers replace spaces and backslashes."""
    return OCTAL.sub(lambda match: chr(int(match[1], 8)), text)
