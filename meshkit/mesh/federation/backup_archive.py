"""Write, read and verify backups, without holding their snapshots in memory.

A backup is a tar archive with the files of the state directory, a Consul snapshot of each datacenter, and a list of
the Consul versions. Its file has a line with the format's version, a salt, a nonce, and the archive as one message of
AES-256-GCM. The key comes from a passphrase.

The encryption reveals only damage that happened after the backup was created. So ``verify`` also examines each key
and snapshot.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import re
import tarfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, BinaryIO, Self

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from meshkit.base.config.datacenter_names import LEGAL_NAME
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.files import spool
from meshkit.base.files.formats import UPGRADE_HINT, Format, NewerVersionError
from meshkit.base.files.inputs import GIB, KIB, MIB, format_size, read_limited, read_passphrase
from meshkit.mesh.federation.state_files import (
    AUTHORITY,
    DAMAGE,
    IDENTITY,
    SECRETS,
    FederationIdentity,
    FederationSecrets,
    is_intact,
)
from meshkit.mesh.pki.authority import KeyState, Series, examine_key, remove_key

FORMAT = Format("backup", 1)
MAGIC = b"meshkit backup %d\n" % FORMAT.version
SALT_BYTES = 16
NONCE_BYTES = 12
TAG_BYTES = 16

MAX_BYTES = 32 * GIB
"""The limit of a backup's size. One message of GCM can have almost 64 GiB (NIST SP 800-38D)."""

KEY_BYTES = 32
SCRYPT = {"n": 2**17, "r": 8, "p": 1}
"""The scrypt parameters that OWASP recommends. Deriving a key takes 128 MiB of memory."""


_TAR_MAGIC = slice(257, 262)


def encrypt(chunks: Iterable[bytes], passphrase: bytes) -> Iterator[bytes]:
    """Yield the content of a backup file. Raise MeshkitError if it exceeds the limit."""
    salt = os.urandom(SALT_BYTES)
    nonce = os.urandom(NONCE_BYTES)
    cipher = Cipher(algorithms.AES(_derive_key(passphrase, salt)), modes.GCM(nonce)).encryptor()
    cipher.authenticate_additional_data(MAGIC)
    yield MAGIC + salt + nonce
    yield from map(cipher.update, _limit(chunks, len(MAGIC + salt + nonce) + TAG_BYTES))
    yield cipher.finalize() + cipher.tag


def check_header(file: BinaryIO) -> None:
    """Read the first line. Raise MeshkitError if the file is no backup, or has a newer format."""
    line = file.readline(64)
    if found := re.fullmatch(rb"meshkit backup ([0-9]{1,6})\n", line):
        FORMAT.check(found[1], "the file")
    if line != MAGIC:
        raise MeshkitError("the file is not a backup", hint="use a file that meshkit backup created")


def check_size(size: int) -> None:
    """Raise MeshkitError if a backup exceeds the limit."""
    if size > MAX_BYTES:
        hint = "use a smaller backup, or save each datacenter with: consul snapshot save FILE"
        raise MeshkitError(f"the backup is larger than {format_size(MAX_BYTES)}", hint=hint)


def decrypt(file: BinaryIO, passphrases: Iterable[bytes]) -> spool.Content:
    """Return the verified archive that follows the first line, with the first passphrase that fits.

    Raise MeshkitError if no passphrase fits, or the file is damaged or too large.
    """
    try:
        return spool.collect(_decrypt(file, passphrases))
    except (InvalidTag, ValueError):
        text = "the passphrase for the backup is wrong, or the file is damaged"
        raise MeshkitError(text, hint="use the passphrase with which you created the backup") from None


def _decrypt(file: BinaryIO, passphrases: Iterable[bytes]) -> Iterator[bytes]:
    _check_length(file)
    salt = file.read(SALT_BYTES)
    nonce = file.read(NONCE_BYTES)
    held = file.read(_TAR_MAGIC.stop + TAG_BYTES)
    # The tag is at the end. The archive's first header reveals a wrong passphrase without reading gigabytes.
    ciphers = (Cipher(algorithms.AES(_derive_key(each, salt)), modes.GCM(nonce)) for each in passphrases)
    fitting = next((each for each in ciphers if each.decryptor().update(held)[_TAR_MAGIC] == b"ustar"), None)
    if fitting is None:
        raise InvalidTag
    cipher = fitting.decryptor()
    cipher.authenticate_additional_data(MAGIC)
    for chunk in _limit(iter(partial(file.read, spool.CHUNK_BYTES), b""), len(MAGIC + salt + nonce + held)):
        held += chunk
        yield cipher.update(held[:-TAG_BYTES])
        held = held[-TAG_BYTES:]
    yield cipher.finalize_with_tag(held)


def _check_length(file: BinaryIO) -> None:
    """Refuse a file that ends within a block of the archive, before deriving a key takes time and memory."""
    if not file.seekable():
        return
    start = file.tell()
    end = file.seek(0, os.SEEK_END)
    file.seek(start)
    if (end - start) % tarfile.BLOCKSIZE != SALT_BYTES + NONCE_BYTES + TAG_BYTES:
        text = "the backup is incomplete, or the file is damaged"
        raise MeshkitError(text, hint="copy the file again in binary mode, or use another backup")


def _limit(chunks: Iterable[bytes], size: int) -> Iterator[bytes]:
    for chunk in chunks:
        size += len(chunk)
        check_size(size)
        yield chunk


@lru_cache(maxsize=1)  # a new backup is read again
def _derive_key(passphrase: bytes, salt: bytes) -> bytes:
    return Scrypt(salt=salt, length=KEY_BYTES, **SCRYPT).derive(passphrase)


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
        return spool.collect(encrypt(_pack(files), passphrase))

    @classmethod
    def parse(cls, content: bytes, passphrase: bytes) -> Self:
        """Read a backup that is already in memory."""
        return cls.read(io.BytesIO(content), [passphrase])

    @classmethod
    def read(cls, file: BinaryIO, passphrases: Iterable[bytes]) -> Self:
        """Read the output of ``dump``. Take passphrases only if the file is a backup, and only until one fits.

        Raise MeshkitError if no passphrase fits, or the backup is damaged, too large or of a newer version.
        """
        check_header(file)
        content = decrypt(file, passphrases)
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


CHECKSUMS = "SHA256SUMS"
SNAPSHOT_DAMAGE = (OSError, EOFError, ValueError, zlib.error, tarfile.TarError)


@dataclass(frozen=True)
class Verification:
    """The state of a backup's CA key, the names of its damaged files, and the datacenters with a damaged snapshot."""

    ca_key: KeyState
    damaged_files: tuple[str, ...]
    damaged_snapshots: tuple[str, ...]

    @property
    def is_intact(self) -> bool:
        """Return whether no part is damaged."""
        return not self.damaged_files and not self.damaged_snapshots


def verify(backup: Backup, passphrases: Sequence[bytes | None]) -> Verification:
    """Load each key, compare it with its certificate, and compute the snapshots' checksums."""
    return Verification(
        examine_key(backup.files[AUTHORITY], passphrases),
        damaged_files=tuple(name for name, content in backup.files.items() if not is_intact(name, content)),
        damaged_snapshots=tuple(name for name, content in backup.snapshots.items() if not is_complete(content)),
    )


def remove_damaged_files(backup: Backup) -> Backup:
    """Return a backup without damaged server certificates, and without the CA key if that is damaged."""
    files = {name: content for name, content in backup.files.items() if is_intact(name, content)}
    return replace(backup, files={AUTHORITY: remove_key(backup.files[AUTHORITY])} | files)


def is_complete(content: spool.Content) -> bool:
    """Return whether a snapshot contains all files with the right checksums.

    Consul sends the HTTP status before the data, so the status reports success even if Consul then fails.
    """
    digests = {}
    listed = {}
    try:
        with (
            gzip.open(spool.open_content(content, spool.CHUNK_BYTES)) as stream,
            tarfile.open(fileobj=stream, mode="r:") as archive,
        ):
            for entry in archive:
                file = archive.extractfile(entry)
                if file and entry.name == CHECKSUMS:
                    listed = dict(line.split()[::-1] for line in file.read(spool.CHUNK_BYTES).decode().splitlines())
                elif file:
                    digests[entry.name] = hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[arg-type]
            while stream.read(spool.CHUNK_BYTES):
                pass  # Consul also verifies the checksum at the end of the stream
    except SNAPSHOT_DAMAGE:
        return False
    return bool(listed) and listed == digests


MAX_KEY_FILE_BYTES = MIB


def create_file(path: Path, content: bytes | Iterable[bytes]) -> None:
    """Create a file that only its owner can read. Raise UsageError if it exists. Leave no incomplete file."""
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as created:
            try:
                created.writelines([content] if isinstance(content, bytes) else content)
                created.flush()
                os.fsync(created.fileno())
            except BaseException:
                path.unlink()
                raise
    except OSError as error:
        raise UsageError(f"can't create {path}: {error.strerror}", hint="choose another file") from error


def read_file(path: Path, command: str) -> bytes:
    """Read a file with keys. If that fails, raise UsageError with the command that creates such files."""
    with _convert_errors(path, command):
        return read_limited(path, MAX_KEY_FILE_BYTES)


def is_backup(path: Path) -> bool:
    """Return whether a regular file begins like a backup."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(len(MAGIC)) == MAGIC
    return False


def read_backup(path: Path, passphrase: bytes | None, ask: Callable[[], bytes]) -> Backup:
    """Read and decrypt a backup, which may come from a pipe. Call ``ask`` if a passphrase is needed but missing."""
    with _convert_errors(path, "meshkit backup FILE"), path.open("rb") as file:
        check_size(os.fstat(file.fileno()).st_size)
        return Backup.read(file, _list_passphrases(path, passphrase, ask))


def _list_passphrases(path: Path, passphrase: bytes | None, ask: Callable[[], bytes]) -> Iterator[bytes]:
    """Yield the passphrase of automatic backups, which is in their directory, and then the user's passphrase."""
    beside = path.with_name(PASSPHRASE)
    if path.suffix == SUFFIX and beside.is_file():
        yield read_passphrase(beside, {}) or b""
        if passphrase is None:
            return
    yield passphrase or ask()


@contextmanager
def _convert_errors(path: Path, command: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        hint = f"check the path and the file's permissions, or create the file: {command}"
        raise UsageError(f"can't read {path}: {error.strerror}", hint=hint) from error
