"""Create backups, on request and automatically before risky changes.

A new backup contains only parts that meshkit has verified, except for a CA key whose passphrase is missing. An old
automatic backup is deleted only if a newer one has all of its usable parts.
"""

from __future__ import annotations

import secrets
from dataclasses import replace
from datetime import timedelta
from functools import cache, partial
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.files import spool
from meshkit.base.files.inputs import read_passphrase
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.procedures import Step
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation import backup_archive, mesh_components, server_certificates
from meshkit.mesh.federation.backup_archive import PASSPHRASE, SERVER_FILE, SUFFIX, Backup, read_backup
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state_files import AUTHORITY, BACKUPS
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import RESTORE_HINT, examine_key

KEPT = 5
"""The number of automatic backups to keep for a federation."""


def create_backup(context: Context) -> tuple[Backup, dict[str, MeshkitError]]:
    """Create a backup. Also return the errors of datacenters that could not be read.

    Raise MeshkitError if the state has no secrets, because meshkit could not restore such a backup.
    """
    backup = create_without_data(context)
    calls = {dc.name: partial(_read_datacenter, context, dc) for dc in context.federation.datacenters}
    found, errors = call_all(calls)
    reachable = [dc for dc in context.federation.datacenters if dc.name in found]
    future = context.each(lambda dc: server_certificates.read_future(context.kube[dc.name], dc), reachable)
    contents = {name: content for name, (_, content) in found.items()}
    versions = {name: version for name, (version, _) in found.items()}
    return replace(backup, snapshots=contents, versions=versions, future=future), errors


def create_without_data(context: Context) -> Backup:
    """Return a backup with only the intact files of the state directory, without certificates of other CAs."""
    read_secrets(context)
    ca = context.state.ca_certificate() or ""
    files = {
        name: content
        for name, content in context.state.export_files().items()
        if not SERVER_FILE.fullmatch(name) or certs.is_issued_by(content.decode(errors="replace"), ca)
    }
    return backup_archive.remove_damaged_files(Backup(context.clock.now(), files=files, snapshots={}, versions={}))


def _read_datacenter(context: Context, dc: Datacenter) -> tuple[str, spool.Content]:
    """Return the version of Consul and a snapshot of its data."""
    content = read_snapshot(context, dc)
    found = mesh_components.SERVERS.read(context, dc)
    return mesh_images.get_server_version(found) if found else "", content


def read_snapshot(context: Context, dc: Datacenter) -> spool.Content:
    """Return a verified snapshot of Consul's data."""
    content = context.consul(dc.name).snapshot()
    if not backup_archive.is_complete(content):
        raise MeshkitError("the snapshot from Consul is incomplete", hint="run the command again", scope=dc.name)
    return content


def find_key_error(context: Context) -> MeshkitError | None:
    """Return the error for a backup that lacks this machine's CA key, because the key is damaged."""
    if not context.state.has_damaged_ca_key():
        return None
    text = f"can't back up the CA key, because {context.state.path / AUTHORITY} is damaged"
    return MeshkitError(text, hint=RESTORE_HINT, code="state_unavailable")


def save_automatic_backup(context: Context, *, needs_key: bool = True) -> None:
    """Save a backup in the state directory, and delete the oldest backups.

    Raise MeshkitError if a datacenter can't be read, or if ``needs_key`` is set and the CA key is damaged.
    """
    if needs_key and (error := find_key_error(context)):
        raise error
    _prune(context, store(context, _create_complete(context)))


def _create_complete(context: Context) -> Backup:
    backup, errors = create_backup(context)
    if errors:
        raise next(iter(errors.values()))
    return backup


def store(context: Context, backup: Backup) -> Path:
    """Add a backup to the state directory, and read it again. Replace and delete no other backup."""
    folder = PrivateFolder(context.state.path / BACKUPS)
    if folder.read(PASSPHRASE) is None:
        folder.write(PASSPHRASE, secrets.token_urlsafe(32).encode())
    passphrase = read_passphrase(folder.path / PASSPHRASE, {}) or b""
    time = backup.created_at
    while (path := folder.path / f"{time:%Y%m%dT%H%M%SZ}{SUFFIX}").exists():
        time += timedelta(seconds=1)
    folder.write(path.name, spool.split(backup.dump(passphrase)))
    _read_stored(path)
    return path


def count_stored(context: Context) -> int:
    """Return the number of automatic backups in the state directory."""
    return len(list((context.state.path / BACKUPS).glob(f"*{SUFFIX}")))


def _read_stored(path: Path) -> Backup:
    return read_backup(path, None, lambda: b"")


def _prune(context: Context, newest: Path) -> None:
    """Delete the backups before the last KEPT ones, unless no newer backup can replace one."""
    folder = PrivateFolder(newest.parent)
    paths = [*sorted(set(folder.path.glob(f"*{SUFFIX}")) - {newest}), newest]
    list_parts = cache(partial(_list_usable_parts, context))
    has_all = examine_key(context.state.export_files()[AUTHORITY], [context.state.passphrase]) == "verified"
    for number, path in enumerate(paths[:-KEPT], 1):
        if has_all or any(list_parts(path) <= list_parts(newer) for newer in reversed(paths[number:])):
            folder.delete(path.name)


def _list_usable_parts(context: Context, path: Path) -> set[str]:
    """Return what a stored backup has of today's datacenters and CA. An encrypted key counts with its exact bytes."""
    try:
        backup = _read_stored(path)
    except MeshkitError:
        return set()
    found = backup_archive.verify(backup, [context.state.passphrase])
    parts = {f"data of {name}" for name in context.federation.contexts.keys() & backup.snapshots.keys()}
    parts -= {f"data of {name}" for name in found.damaged_snapshots}
    authority = backup.files[AUTHORITY].decode(errors="replace")
    if found.ca_key in ("verified", "locked") and certs.is_issued_by(authority, context.state.ca_certificate() or ""):
        parts.add(authority)
    return parts


def _save_without_pruning(context: Context) -> None:
    store(context, _create_complete(context))


BACKUP = Step(
    "backup",
    "saved a backup in the state directory",
    lambda _: (Change("create", "backup in the state directory"),),
    save_automatic_backup,
    expected_s=2,
)
"""A step that saves a backup before changes that can't be undone."""

BACKUP_FOR_NEW_CA = replace(BACKUP, act=partial(save_automatic_backup, needs_key=False))
"""The same before a rotation of the CA, which also replaces a damaged key."""

BACKUP_WITHOUT_PRUNING = replace(BACKUP, act=_save_without_pruning)
"""The same for a command that repairs the federation, and may be reading one of the stored backups."""
