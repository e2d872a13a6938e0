"""Create backups, on request and automatically before risky changes."""

from __future__ import annotations

import hashlib
import secrets
import tarfile
import zlib
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.files import spool
from meshkit.base.files.private_folder import PrivateFolder
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.base.kube import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.steps import Step
from meshkit.mesh.consul import images
from meshkit.mesh.consul.names import SERVERS
from meshkit.mesh.federation import future_certificates
from meshkit.mesh.federation.backup.archive import PASSPHRASE, SUFFIX, Backup
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.mesh.federation.state.state_directory import BACKUPS

KEPT = 5
"""The number of automatic backups to keep for a federation."""

CHECKSUMS = "SHA256SUMS"
DAMAGE = (OSError, EOFError, ValueError, zlib.error, tarfile.TarError)


def create_backup(context: Context) -> tuple[Backup, dict[str, MeshkitError]]:
    """Create a backup. Also return the errors of datacenters that could not be read.

    Raise MeshkitError if the state has no secrets, because meshkit could not restore such a backup.
    """
    read_secrets(context)
    calls = {dc.name: partial(_read_datacenter, context, dc) for dc in context.federation.datacenters}
    found, errors = call_all(calls)
    contents = {name: content for name, (_, content) in found.items()}
    versions = {name: version for name, (version, _) in found.items()}
    reachable = [dc for dc in context.federation.datacenters if dc.name in found]
    future = context.each(lambda dc: future_certificates.read(context.kube[dc.name], dc), reachable)
    files = context.state.export_files()
    return Backup(context.clock.now(), files=files, snapshots=contents, versions=versions, future=future), errors


def _read_datacenter(context: Context, dc: Datacenter) -> tuple[str, spool.Content]:
    """Return the version of Consul and a snapshot of its data."""
    content = context.consul(dc.name).snapshot()
    if not is_complete(content):
        raise MeshkitError("the snapshot from Consul is incomplete", hint="run the command again", scope=dc.name)
    found = context.kube[dc.name].get(Ref("StatefulSet", SERVERS, dc.namespace))
    return images.get_server_version(found["spec"]["template"]["spec"]["containers"]) if found else "", content


def save_automatic_backup(context: Context) -> None:
    """Save a backup in the state directory, and delete the oldest backups.

    Raise MeshkitError if a datacenter can't be read.
    """
    backup, errors = create_backup(context)
    if errors:
        raise next(iter(errors.values()))
    folder = PrivateFolder(context.state.path / BACKUPS)
    passphrase = folder.read(PASSPHRASE)
    if passphrase is None:
        passphrase = secrets.token_urlsafe(32).encode()
        folder.write(PASSPHRASE, passphrase)
    folder.write(f"{backup.created_at:%Y%m%dT%H%M%SZ}{SUFFIX}", spool.split(backup.dump(passphrase)))
    for path in sorted(folder.path.glob(f"*{SUFFIX}"))[:-KEPT]:
        folder.delete(path.name)


STEP = Step(
    "backup",
    "saved a backup in the state directory",
    lambda _: (Change("create", "backup in the state directory"),),
    save_automatic_backup,
    expected_s=2,
)
"""A step that saves a backup before changes that can't be undone."""


def is_complete(content: spool.Content) -> bool:
    """Return whether a snapshot contains all files with the right checksums.

    Consul sends the HTTP status before the data, so the status reports success even if Consul then fails.
    """
    digests = {}
    listed = {}
    try:
        with tarfile.open(fileobj=spool.open_content(content, spool.CHUNK_BYTES), mode="r:gz") as archive:
            for entry in archive:
                file = archive.extractfile(entry)
                if file and entry.name == CHECKSUMS:
                    listed = dict(line.split()[::-1] for line in file.read(spool.CHUNK_BYTES).decode().splitlines())
                elif file:
                    digests[entry.name] = hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[arg-type]
    except DAMAGE:
        return False
    return bool(listed) and listed == digests
