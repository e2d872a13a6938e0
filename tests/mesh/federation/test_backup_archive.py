"""Test the file format of backups."""

from __future__ import annotations

import io
import os
import tarfile
import traceback
import tracemalloc
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from fakes import snapshots
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.base.files import spool
from meshkit.base.files.inputs import MIB, read_passphrase
from meshkit.cli.terminal import ask_backup_passphrase
from meshkit.mesh.federation import backup_archive
from meshkit.mesh.federation.backup_archive import Backup, create_file, is_complete, read_backup, read_file, verify
from meshkit.mesh.federation.backup_creation import create_backup

PASSPHRASE = b"correct horse"


@pytest.fixture
def backup(mesh: FakeFederation) -> Backup:
    found, errors = create_backup(mesh.context())
    assert errors == {}
    return found


def test_dump_can_be_parsed(mesh: FakeFederation, backup: Backup) -> None:
    found = Backup.parse(bytes(backup.dump(PASSPHRASE)), PASSPHRASE)
    assert found == backup
    assert found.identity == mesh.state.identity()
    assert found.secrets == mesh.state.secrets()
    assert found.versions == {"aks": "2.1.1", "eks": "2.1.1"}
    assert verify(found, []).ca_key == "verified"


def test_archive_and_representation_contain_no_secret(backup: Backup) -> None:
    values = [backup.secrets.gossip.reveal(), *(token.reveal() for token in backup.secrets.tokens.values())]
    texts = [repr(backup).encode(), bytes(backup.dump(PASSPHRASE))]
    assert [value for value in values for text in texts if value.encode() in text] == []


def test_same_backup_is_never_encrypted_with_the_same_key(backup: Backup) -> None:
    assert bytes(backup.dump(PASSPHRASE))[17:45] != bytes(backup.dump(PASSPHRASE))[17:45]


def test_wrong_passphrase_and_damage_are_refused(backup: Backup) -> None:
    content = bytes(backup.dump(PASSPHRASE))
    for damaged, passphrase in (
        (content, b"wrong"),
        (content[:-512], PASSPHRASE),
        (content[:50] + bytes([content[50] ^ 1]) + content[51:], PASSPHRASE),
        (content[:61], PASSPHRASE),
    ):
        with pytest.raises(MeshkitError, match="the passphrase for the backup is wrong, or the file is damaged"):
            Backup.parse(damaged, passphrase)
    with pytest.raises(MeshkitError, match="the file is not a backup"):
        Backup.parse(b"PK", PASSPHRASE)


@pytest.mark.parametrize("name", ["../.bashrc", "/etc/cron.d/job", "server-../../x.pem", "backups/passphrase"])
def test_backup_with_other_files_is_refused(backup: Backup, name: str) -> None:
    crafted = replace(backup, files={**backup.files, name: b"x"})
    with pytest.raises(MeshkitError, match="content that meshkit backup does not create"):
        Backup.parse(bytes(crafted.dump(PASSPHRASE)), PASSPHRASE)


@pytest.mark.parametrize("name", [b'"mesh"', b'"eks"'], ids=["federation", "datacenter"])
def test_backup_with_path_as_name_is_refused(backup: Backup, name: bytes) -> None:
    identity = backup.files["federation.json"].replace(name, b'"../../.ssh"')
    crafted = replace(backup, files={**backup.files, "federation.json": identity})
    with pytest.raises(MeshkitError, match="content that meshkit backup does not create"):
        Backup.parse(bytes(crafted.dump(PASSPHRASE)), PASSPHRASE)


def test_format_is_one_message_with_a_tar_archive(backup: Backup) -> None:
    """Earlier releases encrypt and decrypt the whole archive at once."""
    snapshot = os.urandom(MIB + 7)
    content = bytes(replace(backup, snapshots={"aks": snapshot}).dump(PASSPHRASE))
    magic, salt, nonce = content[:17], content[17:33], content[33:45]
    cipher = AESGCM(Scrypt(salt=salt, length=32, **backup_archive.SCRYPT).derive(PASSPHRASE))
    packed = io.BytesIO()
    with (
        tarfile.open(fileobj=io.BytesIO(cipher.decrypt(nonce, content[45:], magic))) as source,
        tarfile.open(fileobj=packed, mode="w") as target,
    ):
        for entry in source:
            target.addfile(entry, source.extractfile(entry))
    found = Backup.parse(content[:45] + cipher.encrypt(nonce, packed.getvalue(), magic), PASSPHRASE)
    assert (magic, found.files, bytes(found.snapshots["aks"])) == (b"meshkit backup 1\n", backup.files, snapshot)


def test_memory_does_not_grow_with_the_backup(backup: Backup, tmp_path: Path) -> None:
    (tmp_path / "passphrase").write_bytes(PASSPHRASE)
    snapshot = snapshots.create(os.urandom(6 * MIB))
    large = replace(backup, snapshots={"aks": spool.collect(spool.split(snapshot))})
    tracemalloc.start()
    try:
        create_file(tmp_path / "large.backup", spool.split(large.dump(PASSPHRASE)))
        found = read_backup(tmp_path / "large.backup", None, ask_backup_passphrase).snapshots["aks"]
        assert is_complete(found)
        assert tracemalloc.get_traced_memory()[1] < 4 * MIB
    finally:
        tracemalloc.stop()
    assert bytes(found) == snapshot


def test_temporary_file_is_encrypted(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("tempfile.TemporaryFile", lambda **options: (tmp_path / "spool").open("w+b", **options))
    assert bytes(spool.collect([b"secret" * MIB])[7:12]) == b"ecret"
    assert b"secret" not in (tmp_path / "spool").read_bytes()


def test_damage_after_the_first_header_is_refused(backup: Backup) -> None:
    content = bytearray(bytes(backup.dump(PASSPHRASE)))
    content[-100] ^= 1
    with pytest.raises(MeshkitError, match="the file is damaged"):
        Backup.parse(bytes(content), PASSPHRASE)


@pytest.mark.parametrize("end", [20, 4096, -1])
def test_cut_backup_is_refused_without_a_passphrase(backup: Backup, end: int) -> None:
    passphrases = iter([PASSPHRASE])
    with pytest.raises(MeshkitError, match="the backup is incomplete"):
        Backup.read(io.BytesIO(bytes(backup.dump(PASSPHRASE))[:end]), passphrases)
    assert list(passphrases) == [PASSPHRASE]


def test_newer_format_is_refused_by_name() -> None:
    with pytest.raises(MeshkitError, match=r"a newer version of meshkit .* backup format 99"):
        Backup.parse(b"meshkit backup 99\n", PASSPHRASE)


@pytest.mark.parametrize(
    ("module", "limit", "expected"),
    [
        (backup_archive, "MAX_BYTES", "the backup is larger than 2 bytes"),
        (backup_archive, "MAX_STATE_BYTES", "the state in the backup is larger than 2 bytes"),
        (backup_archive, "MAX_FILES", "more than 2 files"),
    ],
)
def test_error_names_the_limit(
    backup: Backup, monkeypatch: pytest.MonkeyPatch, module: Any, limit: str, expected: str
) -> None:
    content = bytes(backup.dump(PASSPHRASE))
    monkeypatch.setattr(module, limit, 2)
    with pytest.raises(MeshkitError, match=expected):
        Backup.parse(content, PASSPHRASE)


def test_endless_files_are_refused() -> None:
    endless = Path("/dev/zero")
    with pytest.raises(MeshkitError, match="not a backup"):
        read_backup(endless, None, ask_backup_passphrase)
    with pytest.raises(MeshkitError, match="larger than 1 MiB"):
        read_file(endless, "meshkit ca export FILE")
    with pytest.raises(MeshkitError, match="larger than 1 MiB"):
        read_passphrase(endless, {})


CANARY = "hunter2canary"


@pytest.mark.parametrize("name", ["federation.json", "secrets.json"])
@pytest.mark.parametrize(
    "text",
    [CANARY, f'{{"id": "{CANARY}", "tokens": {{"a": "{CANARY}"}}}}', "[" * 100_000],
    ids=["text", "JSON", "deep"],
)
def test_errors_never_quote_the_content(backup: Backup, name: str, text: str) -> None:
    crafted = replace(backup, files={**backup.files, name: text.encode()})
    with pytest.raises(MeshkitError, match="content that meshkit backup does not create") as caught:
        Backup.parse(bytes(crafted.dump(PASSPHRASE)), PASSPHRASE)
    assert CANARY not in "".join(traceback.format_exception(caught.value))
