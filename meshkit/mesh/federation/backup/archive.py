"""Write and read backups, without holding their snapshots in memory.

A backup is an encrypted tar archive. It contains the files of the state directory, a Consul snapshot of each
datacenter, and a list of the Consul versions.
"""

from __future__ import annotations

import io
import json
import re
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache, partial
from typing import Any, BinaryIO, Self

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from meshkit.base.config.datacenter_names import LEGAL_NAME
from meshkit.base.errors import MeshkitError
from meshkit.base.files import spool
from meshkit.base.files.formats import UPGRADE_HINT, NewerVersionError
from meshkit.base.files.inputs import KIB, MIB, format_size
from meshkit.mesh.federation.backup import encryption
from meshkit.mesh.federation.state.secrets import FederationSecrets
from meshkit.mesh.federation.state.state_files import AUTHORITY, DAMAGE, IDENTITY, SECRETS, FederationIdentity
from meshkit.mesh.pki.authority import Series

KEY_BYTES = 32
SCRYPT = {"n": 2**17, "r": 8, "p": 1}
"""The scrypt parameters that OWASP recommends. Deriving a key takes 128 MiB of memory."""

INDEX = "backup.json"
STATE = "state/"
SNAPSHOTS = "snapshots/"
FUTURE = "future/"
SERVER_FILE = re.compile(rf"server-{LEGAL_NAME.pattern}\.pem")

MAX_FILES = 5000
MAX_STATE_BYTES = 16 * MIB
"""The limit of all files in a backup together, except for the snapshots."""

_MAX_HEADER_BYTES = 4 * KIB
_OTHER_BACKUP = "find out who changed the file, and use another backup"

PASSPHRASE = "passphrase"  # noqa: S105 - the name of a kind of key
SUFFIX = ".backup"


@dataclass(frozen=True)
class Backup:
    """A backup's content: the state directory's files, and each datacenter's Consul snapshot and Consul version."""

    created_at: datetime
    files: Mapping[str, bytes] = field(repr=False)
    snapshots: Mapping[str, spool.Content] = field(repr=False)
    versions: Mapping[str, str]
    future: Mapping[str, Series] = field(default_factory=dict, repr=False)
    """The future server certificates by datacenter, with which a recovery needs no CA key."""

    @property
    def identity(self) -> FederationIdentity:
        """Return the federation's ID and desired state."""
        return FederationIdentity.parse(self.files[IDENTITY])

    @property
    def secrets(self) -> FederationSecrets:
        """Return the gossip key and the tokens."""
        return FederationSecrets.parse(self.files[SECRETS])

    def dump(self, passphrase: bytes) -> spool.Content:
        """Return the encrypted archive."""
        index = {"created_at": self.created_at.isoformat(), "consul": dict(self.versions)}
        files = {
            INDEX: json.dumps(index).encode(),
            **{f"{STATE}{name}": content for name, content in self.files.items()},
            **{f"{SNAPSHOTS}{name}": content for name, content in self.snapshots.items()},
            **{f"{FUTURE}{name}": series.dump().encode() for name, series in self.future.items()},
        }
        return spool.collect(encryption.encrypt(_pack(files), partial(_derive_key, passphrase)))

    @classmethod
    def parse(cls, content: bytes, passphrase: bytes) -> Self:
        """Read a backup that is already in memory."""
        return cls.read(io.BytesIO(content), [passphrase])

    @classmethod
    def read(cls, file: BinaryIO, passphrases: Iterable[bytes]) -> Self:
        """Read the output of ``dump``. Take passphrases only if the file is a backup, and only until one fits.

        Raise MeshkitError if no passphrase fits, or the backup is damaged, too large or of a newer version.
        """
        encryption.check_header(file)
        content = encryption.decrypt(file, (partial(_derive_key, passphrase) for passphrase in passphrases))
        try:
            files = _unpack(content)
            index: dict[str, Any] = json.loads(bytes(files[INDEX]))
            state = {name: bytes(part) for name, part in _select(files, STATE).items()}
            backup = cls(
                datetime.fromisoformat(index["created_at"]),
                files=state,
                snapshots=_select(files, SNAPSHOTS),
                versions=index["consul"],
                future={name: Series.parse(bytes(part).decode()) for name, part in _select(files, FUTURE).items()},
            )
            _check_content(backup)
        except NewerVersionError:  # its text can quote the backup
            raise NewerVersionError("a newer version of meshkit wrote the backup", hint=UPGRADE_HINT) from None
        except (*DAMAGE, RecursionError, OverflowError, tarfile.TarError):
            text = "the backup has content that meshkit backup does not create"
            raise MeshkitError(text, hint=_OTHER_BACKUP) from None
        return backup


def _check_content(backup: Backup) -> None:
    """Raise ValueError if a file is missing or invalid, or if a name could lead outside the state directory."""
    federation = backup.identity.federation
    names = (federation.name, *(dc.name for dc in federation.datacenters), *backup.snapshots)
    others = {name for name in backup.files if not SERVER_FILE.fullmatch(name)}
    if others != {IDENTITY, AUTHORITY, SECRETS} or not all(map(LEGAL_NAME.fullmatch, names)):
        raise ValueError(names)
    if not all(isinstance(version, str) for version in backup.versions.values()):
        raise ValueError(INDEX)
    try:
        _ = backup.secrets
    except MeshkitError:
        raise ValueError(SECRETS) from None


@lru_cache(maxsize=1)  # a new backup is read again
def _derive_key(passphrase: bytes, salt: bytes) -> bytes:
    return Scrypt(salt=salt, length=KEY_BYTES, **SCRYPT).derive(passphrase)


def _select(files: Mapping[str, spool.Content], prefix: str) -> dict[str, spool.Content]:
    return {name.removeprefix(prefix): content for name, content in files.items() if name.startswith(prefix)}


def _pack(files: Mapping[str, spool.Content]) -> Iterator[bytes]:
    for name, content in files.items():
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        yield entry.tobuf()
        yield from spool.split(content)
        yield bytes(-entry.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _unpack(content: spool.Content) -> dict[str, spool.Content]:
    """Return the parts of an archive by name, without reading them. Raise MeshkitError if they exceed a limit."""
    files = {}
    state_bytes = 0
    with tarfile.open(fileobj=spool.open_content(content, _MAX_HEADER_BYTES), mode="r:") as archive:
        for count, entry in enumerate(archive, 1):
            if not entry.isfile() or entry.issparse() or entry.size < 0:
                raise ValueError(entry.type)
            files[entry.name] = content[entry.offset_data : entry.offset_data + entry.size]
            state_bytes += 0 if entry.name.startswith(SNAPSHOTS) else entry.size
            if count > MAX_FILES:
                raise MeshkitError(f"the backup contains more than {MAX_FILES} files", hint=_OTHER_BACKUP)
            if state_bytes > MAX_STATE_BYTES:
                text = f"the state in the backup is larger than {format_size(MAX_STATE_BYTES)}"
                raise MeshkitError(text, hint=_OTHER_BACKUP)
    return files
