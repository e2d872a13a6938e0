"""Store a federation's desired state, CA, keys and tokens in the state directory on this machine.

The clusters store copies of these files, without the CA key and the servers' keys (``shared_state``). meshkit uses a
newer copy at once but saves it only when it locks the directory, so that commands which change nothing write nothing.
Deleted files are not overwritten, because that has no effect on journaling file systems and flash storage.

The files also show which rotations are unfinished, because they then contain both old and new secrets.
"""

from __future__ import annotations

import hashlib
import os
import shlex
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.files.inputs import format_size
from meshkit.base.files.private_folder import MAX_BYTES, PrivateFolder
from meshkit.base.model.federation import Federation
from meshkit.base.process import invocation
from meshkit.mesh.federation.state_files import (
    AUTHORITY,
    BACKUPS,
    DAMAGE,
    ENCRYPTED,
    FORMAT,
    GOSSIP,
    IDENTITY,
    KEY_BEGIN,
    LEASE,
    LEAVING,
    SECRETS,
    TOKEN_NAMES,
    FederationIdentity,
    FederationSecrets,
    dump_without_contexts,
    get_certificate_file,
    has_key,
    is_intact,
)
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import PASSPHRASE_HINT, Authority, combine_copies, examine_key
from meshkit.mesh.pki.certs import CertProfile
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Token


def create_conflict_error() -> MeshkitError:
    """Return the error for a federation that another run changed after this run read it."""
    return MeshkitError("another run changed the federation in the meantime", hint="run the command again")


def root() -> Path:
    """Return the API's ``state_dir``, MESHKIT_STATE_DIR, XDG_STATE_HOME/meshkit or ~/.local/state/meshkit."""
    own = invocation.get().state_dir or os.environ.get("MESHKIT_STATE_DIR")
    if own:
        return Path(own)
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "meshkit"


def known() -> tuple[str, ...]:
    """Return the names of the federations on this machine, without directories that a failed first run left."""
    folder = root()
    try:
        return tuple(sorted(file.parent.name for file in folder.glob(f"*/{IDENTITY}")))
    except OSError as error:
        hint = f"check the path: ls -ld {shlex.quote(str(folder))}"
        raise MeshkitError(f"can't read {folder}: {error.strerror}", hint=hint) from error


class State:
    """The state directory of one federation. It is created when the first file is saved."""

    def __init__(self, name: str, passphrase: bytes | None = None) -> None:
        """Open a federation's state directory. ``passphrase`` encrypts the CA key."""
        self.path = root() / name
        self._folder = PrivateFolder(self.path)
        self._name = name
        self.passphrase = passphrase
        self._newer: dict[str, bytes] = {}
        self.is_confirmed = True
        self.read_error: MeshkitError | None = None
        """Why no cluster's copy of the state could be read."""
        self.public_rotations: tuple[str, ...] | None = None
        """The unfinished rotations, if the desired state comes from the copy without secrets."""
        self._last_identity: tuple[bytes | None, ...] = ()

    def identity(self) -> FederationIdentity | None:
        """Return the federation's ID and desired state, or None if this machine doesn't have them."""
        content = self._read(IDENTITY)
        if not self._last_identity:
            self._last_identity = (self._folder.read(IDENTITY),)
        if content is None:
            return None
        try:
            return FederationIdentity.parse(content)
        except DAMAGE:
            raise self._create_error(IDENTITY) from None

    def authority(self) -> Authority | None:
        """Return the CA with its key, or None if there is no CA.

        Raise MeshkitError if the key is not on this machine, the passphrase is wrong or the file is damaged.
        """
        if self.ca_certificate() is None:
            return None
        return self._load_authority(self.passphrase)

    def has_ca_key(self) -> bool:
        """Return whether this machine has the CA key. The key may be encrypted."""
        return has_key(self._read(AUTHORITY) or b"")

    def has_damaged_ca_key(self) -> bool:
        """Return whether the CA key is damaged, or was lost with a damaged file that the primary's copy replaces."""
        found = examine_key(content) if (content := self._read(AUTHORITY)) is not None else None
        return found == "damaged" or (found == "missing" and AUTHORITY in self.list_damaged_files())

    def find_ca_key_fault(self) -> Literal["damaged", "locked", ""]:
        """Return what is wrong with the CA key. An encrypted key counts as locked only if there is a passphrase."""
        if self.has_damaged_ca_key():
            return "damaged"
        is_locked = self.passphrase and examine_key(self._read(AUTHORITY) or b"", [self.passphrase]) == "locked"
        return "locked" if is_locked else ""

    def list_damaged_files(self) -> tuple[str, ...]:
        """Return the names of the damaged files on this machine, even if meshkit uses a cluster's copy instead."""
        servers = sorted(path.name for path in self.path.glob(get_certificate_file("*")))
        stored = {name: self._folder.read(name) for name in (AUTHORITY, SECRETS, *servers)}
        return tuple(name for name, content in stored.items() if content is not None and not is_intact(name, content))

    def require_ca_key(self) -> None:
        """Raise MeshkitError if this machine doesn't have the CA key."""
        if not self.has_ca_key():
            raise MeshkitError(
                "signing a certificate needs the CA key, which is not on this machine",
                hint="export it with meshkit ca export FILE on a machine that has it, then run: meshkit ca import FILE",
                code="ca_key_missing",
            )

    def is_ca_key_encrypted(self) -> bool:
        """Return whether the CA key on this machine needs a passphrase."""
        return ENCRYPTED in (self._read(AUTHORITY) or b"")

    def require_passphrase(self) -> None:
        """Raise MeshkitError if the CA key is encrypted, but there is no passphrase to encrypt a new key."""
        if self.is_ca_key_encrypted() and not self.passphrase:
            raise MeshkitError("the new CA key needs a passphrase", hint=PASSPHRASE_HINT, code="ca_key_locked")

    def ca_certificate(self) -> str | None:
        """Return the CA certificate as PEM, or None. This needs no passphrase.

        While the CA is being replaced, the text also contains the old certificate, because it is still trusted.
        """
        content = self._read(AUTHORITY)
        if content is None:
            return None
        try:
            found = x509.load_pem_x509_certificates(content)
        except ValueError:
            raise self._create_error(AUTHORITY) from None
        return "".join(each.public_bytes(serialization.Encoding.PEM).decode() for each in found)

    def export_ca(self, passphrase: bytes) -> bytes:
        """Return the CA certificate and the key as PEM. Encrypt the key with the passphrase."""
        return self._load_authority(passphrase).dump(passphrase)

    def import_ca(self, content: bytes, passphrase: bytes) -> None:
        """Save the CA from ``export_ca`` or a backup. Raise MeshkitError if it belongs to another federation."""
        certificates = self.ca_certificate() or ""
        try:
            imported = Authority.load(content, passphrase if ENCRYPTED in content else None).certificate_pem
        except MeshkitError as error:
            if error.code != "ca_key_locked":
                error.hint = "export the CA key again: meshkit ca export FILE"
            raise
        if not certificates.startswith(imported):
            raise MeshkitError(
                f"the file does not contain the CA key of federation {self._name}",
                hint="choose the key's federation with --federation NAME. "
                "If the CA was replaced, export the new key: meshkit ca export FILE",
            )
        self._write(AUTHORITY, combine_copies(certificates.encode(), content))

    def _load_authority(self, passphrase: bytes | None) -> Authority:
        self.require_ca_key()
        content = self._read(AUTHORITY) or b""
        return Authority.load(content, passphrase if ENCRYPTED in content else None)

    def secrets(self) -> FederationSecrets | None:
        """Return the gossip key and the tokens, or None."""
        content = self._read(SECRETS)
        if content is None:
            return None
        try:
            return FederationSecrets.parse(content)
        except (MeshkitError, *DAMAGE):
            raise self._create_error(SECRETS) from None

    def server_certificate(self, datacenter: str) -> tuple[str, PrivateKey] | None:
        """Return a datacenter's server certificate as PEM and its key, or None if they are missing or damaged."""
        content = self._read(get_certificate_file(datacenter)) or b""
        certificate, begin, key = content.decode(errors="replace").partition(KEY_BEGIN)
        private = PrivateKey(f"{begin}{key}")
        return (certificate, private) if certs.is_pair(certificate, private.reveal()) else None

    def save_identity(self, federation: Federation, generation: int | None = None) -> FederationIdentity:
        """Save the desired state. Create an ID for a new federation, and keep the generation unless one is given."""
        federation = replace(federation, dns=False, failover={})  # these are options of the run
        before = self.identity() or FederationIdentity(str(uuid.uuid4()), federation)
        identity = FederationIdentity(before.id, federation, before.generation if generation is None else generation)
        if self._read(IDENTITY) is None or identity != before:
            self._write(IDENTITY, identity.dump())
        return identity

    def ensure_authority(self, profile: CertProfile, now: datetime) -> None:
        """Create the CA if the federation has no CA."""
        if self.ca_certificate() is None:
            self.save_authority(Authority.create(profile, self._name, now))

    def save_authority(self, authority: Authority, trusted: str = "") -> None:
        """Save the CA that signs new certificates. ``trusted`` contains certificates of other CAs still in use."""
        self._write(AUTHORITY, authority.dump(self.passphrase) + trusted.encode())

    def ensure_secrets(self) -> FederationSecrets:
        """Return the gossip key and the tokens. Create missing keys and tokens."""
        found = self.secrets()
        if found and set(TOKEN_NAMES) <= set(found.tokens):
            return found
        tokens = {name: Token.create() for name in TOKEN_NAMES} | (found.tokens if found else {})
        created = replace(found, tokens=tokens) if found else FederationSecrets(GossipKey.create(), tokens)
        self.save_secrets(created)
        return created

    def save_secrets(self, secrets: FederationSecrets) -> None:
        """Save the gossip key and the tokens."""
        self._write(SECRETS, secrets.dump())

    def save_server_certificate(self, datacenter: str, certificate: str, key: PrivateKey) -> None:
        """Save a datacenter's server certificate and its key."""
        self._write(get_certificate_file(datacenter), f"{certificate}{key.reveal()}".encode())

    def mark_leaving(self, datacenter: str) -> None:
        """Save that the removal of a datacenter has begun."""
        self._folder.write(f"{LEAVING}{datacenter}", b"")

    def is_leaving(self, datacenter: str) -> bool:
        """Return whether the removal of a datacenter was interrupted."""
        return self._folder.read(f"{LEAVING}{datacenter}") is not None

    def forget_datacenter(self, datacenter: str) -> None:
        """Delete the server certificate of a datacenter that left, and then the mark from ``mark_leaving``."""
        self._newer.pop(get_certificate_file(datacenter), None)
        self._folder.delete(get_certificate_file(datacenter))
        self._folder.delete(f"{LEAVING}{datacenter}")

    def remove(self) -> None:
        """Delete the directory. The identity is deleted last, so that an interrupted removal can be repeated."""
        self._check_format()
        self._newer.clear()
        PrivateFolder(self.path / BACKUPS).remove(last="")
        self._folder.remove(last=IDENTITY)

    def shared_files(self, identity: FederationIdentity, *, primary: bool) -> dict[str, bytes]:
        """Return the files to store in a cluster. Only the primary gets the CA certificate and the secrets."""
        certificate = self.ca_certificate()
        secrets = self._read(SECRETS)
        if certificate is None or secrets is None:
            hint = "restore the directory from a backup"
            raise MeshkitError(f"the state directory {self.path} is incomplete", hint=hint)
        shared = {IDENTITY: dump_without_contexts(identity)}
        return shared | ({AUTHORITY: certificate.encode(), SECRETS: secrets} if primary else {})

    def export_files(self) -> dict[str, bytes]:
        """Return all files of the federation, with the CA key if this machine has it."""
        identity = self.identity()
        datacenters = identity.federation.datacenters if identity else ()
        names = (IDENTITY, AUTHORITY, SECRETS, *(get_certificate_file(dc.name) for dc in datacenters))
        return {name: content for name in names if (content := self._read(name)) is not None}

    def import_files(self, files: Mapping[str, bytes]) -> None:
        """Save the files from ``export_files``, but keep this machine's CA key. The identity is saved last."""
        files = self.keep_ca_key(files)
        for name in sorted(files, key=lambda name: name == IDENTITY):
            self._write(name, files[name])

    def keep_ca_key(self, files: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the files from ``export_files``, with this machine's CA key if that belongs to their CA."""
        combined = combine_copies(files[AUTHORITY], self._read(AUTHORITY) or b"")
        is_usable = examine_key(combined) in ("verified", "locked")
        return {**files, AUTHORITY: combined if is_usable else files[AUTHORITY]}

    def lease_holder(self) -> str:
        """Return the name under which the last run held the federation's lease, or an empty string."""
        return (self._folder.read(LEASE) or b"").decode(errors="replace")

    def save_lease_holder(self, name: str) -> None:
        """Save the name under which this run holds the federation's lease."""
        self._folder.write(LEASE, name.encode())

    def use(self, files: Mapping[str, bytes], *, is_confirmed: bool = True) -> None:
        """Use newer files from the clusters. The files are saved when the directory is locked.

        Files that are not confirmed by the primary are never saved, because a secondary could have changed them.
        """
        self._newer |= files
        self.is_confirmed &= is_confirmed

    def use_trusted(self, identity: FederationIdentity) -> None:
        """Use a desired state that the user has chosen to trust. It is saved when the directory is locked."""
        self._newer[IDENTITY] = identity.dump()
        self.is_confirmed = True

    def use_public(self, identity: FederationIdentity, rotations: tuple[str, ...]) -> None:
        """Use the copy without secrets. It lacks Helm values, so this object then refuses to lock or save anything."""
        self.use({IDENTITY: identity.dump()}, is_confirmed=False)
        self.public_rotations = rotations

    def require_complete(self) -> None:
        """Raise MeshkitError if the desired state could not be read, or comes from the copy without secrets."""
        self._refuse_public()
        if self.read_error and self.identity() is None:
            raise self.read_error

    def _refuse_public(self) -> None:
        if self.public_rotations is not None:
            raise self.read_error or create_conflict_error()

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the directory against other runs on this machine.

        Raise MeshkitError if another run changed the federation after this run read it.
        """
        self._refuse_public()
        with self._folder.locked(f"federation {self._name}"):
            self._check_format()
            if self._last_identity not in ((), (self._folder.read(IDENTITY),)):
                raise create_conflict_error()
            if self.is_confirmed:
                for name, content in tuple(self._newer.items()):
                    self._write(name, content)
                for name in set(self.list_damaged_files()) - {AUTHORITY, SECRETS}:
                    self._folder.delete(name)  # the cluster has the server certificate too
            yield

    def _check_format(self) -> None:
        formats.STATE.check(self._folder.read(FORMAT), f"the state directory {self.path}")

    def _read(self, name: str) -> bytes | None:
        self._check_format()
        return self._newer[name] if name in self._newer else self._folder.read(name)

    def _write(self, name: str, content: bytes) -> None:
        """Save a file. If it replaces a damaged file, keep that one under another name."""
        self._refuse_public()
        self._check_format()
        if len(content) > MAX_BYTES:  # later runs could not read it
            text = f"can't write {self.path / name}: the content is larger than {format_size(MAX_BYTES)}"
            raise MeshkitError(text, hint="remove large Helm values from mesh.yaml")
        if (old := self._folder.read(name)) and not is_intact(name, old):
            self._folder.write(f"{name}.damaged-{hashlib.sha256(old).hexdigest()[:8]}", old)
        if self._folder.read(FORMAT) is None:
            self._folder.write(FORMAT, f"{formats.STATE.version}\n".encode())
        self._folder.write(name, content)
        self._newer.pop(name, None)
        if name == IDENTITY:
            self._last_identity = (content,)

    def _create_error(self, name: str) -> MeshkitError:
        """Return the error for a damaged file. Raise it ``from None``, because parsers' errors quote the file."""
        return MeshkitError(
            f"{self.path / name} is damaged",
            hint="restore the file from a backup of the state directory",
            code="state_unavailable",
        )


# The rotations that keep old and new secrets in the state while they run.
GOSSIP_ROTATION = "gossip-key"
TOKEN_ROTATION = "tokens"  # noqa: S105 - the name of a rotation
CA_ROTATION = "ca"

MESH_CA_ROTATION = "mesh-ca"
ROTATION_ORDER = (CA_ROTATION, GOSSIP_ROTATION, TOKEN_ROTATION, MESH_CA_ROTATION)
"""The order in which to replace leaked secrets. Each one can reveal the new values of those after it."""


def find_unfinished(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that are due, or have begun and not ended. Skip files that can't be read."""
    if state.public_rotations is not None:
        return state.public_rotations
    return tuple(dict.fromkeys((*find_due(state), *find_begun(state))))


def find_due(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that must replace a secret that may have leaked."""
    secrets = None
    with suppress(MeshkitError):
        secrets = state.secrets()
    return tuple(name for name in ROTATION_ORDER if secrets and name in secrets.due)


def find_sidecar_deadline(state: State, now: datetime) -> datetime | None:
    """Return until when the sidecars of applications accept a revoked root CA, or None if they don't."""
    secrets = None
    with suppress(MeshkitError):
        secrets = state.secrets()
    until = max(secrets.revoked_roots.values(), default=0.0) if secrets else 0.0
    return datetime.fromtimestamp(until, UTC) if until > now.timestamp() else None


def find_begun(state: State) -> tuple[str, ...]:
    """Return the names of the rotations that have created new values, and not revoked the old ones."""
    names = []
    with suppress(MeshkitError):
        secrets = state.secrets()
        begun = {*secrets.upcoming, *secrets.retired} if secrets else set()
        rotations = {GOSSIP_ROTATION: {GOSSIP}, TOKEN_ROTATION: set(TOKEN_NAMES)}
        names += [name for name, replaced in rotations.items() if replaced & begun]
    with suppress(MeshkitError):
        if len(certs.inspect_all(state.ca_certificate() or "")) > 1:
            names.append(CA_ROTATION)
    return tuple(names)
