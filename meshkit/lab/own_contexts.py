"""Add and remove the entries of meshkit's clusters in the user's kubeconfig, without changing the user's entries.

meshkit's entries are marked with a kubeconfig extension. As with kubectl, KUBECONFIG can list several files, and the
lock file ``<file>.lock`` prevents two programs from writing at the same time.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.process import invocation
from meshkit.base.yaml import kubeconfig_yaml
from meshkit.lab.lab_processes import wait_until

SECTIONS = ("clusters", "users", "contexts")
PRIVATE = 0o600
LOCK_TIMEOUT_S = 10
HINT = "find the error with: kubectl config view"

Document = dict[str, Any]


@dataclass(frozen=True)
class Owner:
    """The creator of entries. Its entries have the extension ``mark``, and a server with ``server_prefix``."""

    title: str
    mark: str
    server_prefix: str


LAB = Owner("the lab", "meshkit-lab", "https://10.99.")


def files() -> tuple[Path, ...]:
    """Return the paths of the user's kubeconfig files, in the order in which kubectl reads the files."""
    paths = invocation.get().kubeconfig or os.environ.get("KUBECONFIG", "")
    listed = [Path(part) for part in paths.split(os.pathsep) if part]
    return tuple(listed) or (Path.home() / ".kube" / "config",)


def default_file() -> Path:
    """Return the kubeconfig file for new entries. Like kubectl, use the first existing file, or else the last file."""
    return next((path for path in files() if path.exists()), files()[-1])


def check_conflict(name: str, hint: str = "", owner: Owner = LAB) -> None:
    """Raise UsageError if a kubeconfig file has an entry with this name that the owner did not create."""
    for path in files():
        _check_conflict(path, _read(path), name, owner, hint)


def merge(path: Path, entries: Mapping[str, Any], owner: Owner = LAB) -> None:
    """Add a cluster's entries to a kubeconfig file, or replace the cluster's old entries.

    Raise UsageError if the file has an entry with the cluster's name that the owner did not create.
    """
    name = entries["current-context"]
    with _locked(path):
        document = _read(path) or {"apiVersion": "v1", "kind": "Config", "preferences": {}}
        _check_conflict(path, document, name, owner)
        for section in SECTIONS:
            kept = [entry for entry in document.get(section) or () if entry["name"] != name]
            document[section] = kept + [_marked(section, entry, owner) for entry in entries[section]]
        if not document.get("current-context"):
            document["current-context"] = name
        _write(path, document)


def remove(path: Path, name: str, owner: Owner = LAB) -> None:
    """Remove a cluster's entries from a kubeconfig file."""
    if not _partial(path).exists() and not _own_entries(_read(path), name, owner):
        return
    with _locked(path):
        # Delete the file of a killed run. Without the lock, another thread could be writing it.
        _partial(path).unlink(missing_ok=True)
        document = _read(path)
        ours = _own_entries(document, name, owner)
        if not ours:
            return
        for section in SECTIONS:
            document[section] = [entry for entry in document.get(section) or () if entry not in ours]
        if document.get("current-context") == name and not _named(document, "contexts", name):
            document["current-context"] = ""
        _write(path, document)


def _check_conflict(path: Path, document: Document, name: str, owner: Owner, hint: str = "") -> None:
    ours = _own_entries(document, name, owner)
    if any(entry not in ours for section in SECTIONS for entry in _named(document, section, name)):
        raise UsageError(
            f"the kubeconfig {path} already has an entry {name!r} that {owner.title} didn't create",
            hint=hint or "choose another name for the lab cluster",
        )


def _own_entries(document: Document, name: str, owner: Owner) -> list[Document]:
    """Return the kubeconfig entries with this name that the owner created, from all sections."""
    ours = {s: [entry for entry in _named(document, s, name) if _is_marked(s, entry, owner)] for s in SECTIONS}
    # "kubectl config set-cluster" keeps the mark. Entries with another server address belong to the user.
    if any(not str(entry["cluster"].get("server")).startswith(owner.server_prefix) for entry in ours["clusters"]):
        return []
    return [entry for entries in ours.values() for entry in entries]


def _named(document: Document, section: str, name: str) -> list[Document]:
    return [entry for entry in document.get(section) or () if entry["name"] == name]


def _marked(section: str, entry: Document, owner: Owner) -> Document:
    kind = section.removesuffix("s")
    return entry | {kind: entry[kind] | {"extensions": [{"name": owner.mark, "extension": {}}]}}


def _is_marked(section: str, entry: Document, owner: Owner) -> bool:
    content = entry.get(section.removesuffix("s"))
    extensions = content.get("extensions") if isinstance(content, dict) else None
    return any(isinstance(each, dict) and each.get("name") == owner.mark for each in extensions or ())


def _read(path: Path) -> Document:
    """Read a kubeconfig file. Return an empty dict if the file doesn't exist. Raise UsageError if it is invalid."""
    document = kubeconfig_yaml.read(path)
    if document is None:
        return {}
    if not isinstance(document, dict) or not all(_is_list_of_named(document.get(s)) for s in SECTIONS):
        raise UsageError(f"{path} is not a valid kubeconfig", hint=HINT)
    return document


def _is_list_of_named(section: object) -> bool:
    if section is None:
        return True
    return isinstance(section, list) and all(isinstance(entry, dict) and "name" in entry for entry in section)


def _partial(path: Path) -> Path:
    target = path.resolve()
    return target.with_name(f"{target.name}.meshkit")


def _write(path: Path, document: Document) -> None:
    """Replace a kubeconfig file atomically. Follow symbolic links, and keep the file's owner."""
    target = path.resolve()
    partial = _partial(path)
    partial.unlink(missing_ok=True)
    with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE), "w") as file:
        if target.exists():
            owner = target.stat()
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(kubeconfig_yaml.dump(document))
        file.flush()
        os.fsync(file.fileno())
    partial.replace(target)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Lock a kubeconfig file, so that kubectl and other meshkit processes can't change the file.

    The lock file is a symbolic link with this process's ID, so that a later run can remove the lock of a killed run.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = path.with_name(f"{path.name}.lock")

    def acquire() -> bool:
        try:
            lock.symlink_to(f"meshkit-{os.getpid()}")
        except FileExistsError:
            if _is_stale(lock):
                lock.unlink(missing_ok=True)
            return False
        return True

    try:
        wait_until(acquire, LOCK_TIMEOUT_S, f"the lock {lock}")
    except MeshkitError as error:
        raise MeshkitError(
            f"can't change the kubeconfig {path}: the file is locked",
            hint=f"delete the lock file if neither kubectl nor meshkit is running: rm {shlex.quote(str(lock))}",
        ) from error
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)


def _is_stale(lock: Path) -> bool:
    """Return whether a lock file belongs to a meshkit process that no longer exists."""
    with suppress(OSError, ValueError, OverflowError):
        program, _, pid = lock.readlink().name.rpartition("-")
        try:
            os.kill(int(pid), 0)  # macOS has no /proc
        except ProcessLookupError:
            return program == "meshkit"
    return False
