"""Test that backups and checks report damaged keys, and keep the last good copy. openssl decides what is usable."""

import json
import random
import subprocess
from dataclasses import replace

import pytest

from fakes import saved_federations
from meshkit.mesh.federation import backup_archive, runner
from meshkit.mesh.federation.backup_creation import BACKUP, KEPT, create_backup
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import is_intact
from meshkit.mesh.pki.authority import combine_copies, examine_key

PASSPHRASE = b"correct horse"


@pytest.fixture
def mesh(world):
    """Return a healthy federation whose CA key has no passphrase."""
    saved_federations.federate(world)
    return world


@pytest.fixture
def passphrase(tmp_path):
    (tmp_path / "secret").write_bytes(PASSPHRASE)
    return "--ca-passphrase-file", str(tmp_path / "secret")


def damage(content, seed):
    """Cut off the end, flip a bit, or delete or zero some bytes."""
    generator = random.Random(seed)
    place = generator.randrange(len(content))
    length = generator.randint(1, 70)
    middle, rest = generator.choice(
        [
            (b"", b""),
            (bytes([content[place] ^ 1 << generator.randrange(8)]), content[place + 1 :]),
            (b"", content[place + length :]),
            (bytes(length), content[place + length :]),
        ]
    )
    return content[:place] + middle + rest


def openssl(*arguments):
    done = subprocess.run(["openssl", *map(str, arguments)], capture_output=True, check=False)
    return done.stdout if done.returncode == 0 else None


def is_usable(file, *, is_ca):
    """Return whether the key is consistent and belongs to the certificate, and whether a CA has signed itself."""
    key = openssl("pkey", "-in", file, "-passin", f"pass:{PASSPHRASE.decode()}", "-check", "-pubout")
    public = openssl("x509", "-in", file, "-noout", "-pubkey")
    if not (key and public and key.endswith(public)):
        return False
    return not is_ca or bool(openssl("verify", "-no_check_time", "-check_ss_sig", "-CAfile", file, file))


@pytest.mark.parametrize(("kind", "cases"), [("plain", 60), ("encrypted", 12), ("server", 30)])
def test_no_key_that_openssl_refuses_counts_as_intact(mesh, tmp_path, kind, cases):
    files = mesh.state.export_files()
    whole = {
        "plain": files["authority.pem"],
        "encrypted": mesh.state.export_ca(PASSPHRASE),
        "server": files["server-aks.pem"],
    }[kind]
    results = set()
    for content in (whole, whole[:-1], *(damage(whole, seed) for seed in range(cases))):
        (tmp_path / "key.pem").write_bytes(content)
        if kind == "server":
            is_accepted = is_intact("server-aks.pem", content)
        else:
            is_accepted = examine_key(content, [PASSPHRASE]) == "verified"
        results.add((is_accepted, is_usable(tmp_path / "key.pem", is_ca=kind != "server")))
    assert (True, False) not in results
    assert results >= {(True, True), (False, False)}


@pytest.mark.parametrize("seed", range(20))
def test_key_survives_damage_to_its_certificate(mesh, seed):
    certificate = mesh.state.ca_certificate().encode()
    whole = mesh.state.export_files()["authority.pem"]
    assert combine_copies(certificate, damage(certificate, seed) + whole.removeprefix(certificate)) == whole


def cut(mesh, name="authority.pem"):
    file = mesh.state.path / name
    file.write_bytes(file.read_bytes()[:-90])
    return file


def check(meshkit):
    return next(each for each in json.loads(meshkit("check", "-o", "json").out) if each["code"] == "state_damaged")


def test_backup_saves_the_rest_and_fails_with_damaged_key(meshkit, mesh, tmp_path, passphrase):
    cut(mesh)
    result = meshkit("backup", str(tmp_path / "file"), *passphrase)
    assert (result.code, "can't back up the CA key" in result.err) == (1, True)
    assert "CA key: not included" in meshkit("backup", "inspect", str(tmp_path / "file"), *passphrase).out


def test_rotation_stops_with_damaged_key(meshkit, mesh):
    old = mesh.state.secrets()
    cut(mesh)
    result = meshkit("rotate", "gossip-key")
    assert (result.code, "can't back up the CA key" in result.err) == (1, True)
    assert mesh.state.secrets() == old


@pytest.mark.parametrize("fix", ["ca import", "rotate ca"])
def test_check_reports_damaged_key_and_its_hint_works(meshkit, mesh, fix):
    runner.run(mesh.context(), (BACKUP,))
    (backup,) = (mesh.state.path / "backups").glob("*.backup")
    file = cut(mesh)
    found = check(meshkit)
    assert (found["verdict"], f"meshkit {fix}" in found["hint"]) == ("fail", True)
    result = meshkit(*fix.split(), *([str(backup)] if fix == "ca import" else []))
    assert result.code == 0, result.err
    assert (check(meshkit)["verdict"], is_usable(file, is_ca=True)) == ("pass", True)


@pytest.mark.parametrize("name", ["secrets.json", "server-eks.pem"])
def test_check_reports_other_damaged_files_and_its_hint_works(meshkit, mesh, name):
    cut(mesh, name)
    found = check(meshkit)
    assert (found["verdict"], name in found["detail"]) == ("fail", True)
    assert "meshkit federate" in found["hint"]
    assert meshkit("federate", "--yes").code == 0
    assert check(meshkit)["verdict"] == "pass"


def save_unchecked(mesh, path):
    """Write a backup of a damaged key and snapshot, as if nothing had verified it."""
    backup, _ = create_backup(mesh.context())
    files = {**backup.files, "authority.pem": backup.files["authority.pem"][:-90]}
    snapshots = {**backup.snapshots, "eks": backup.snapshots["eks"][:-40]}
    path.write_bytes(bytes(replace(backup, files=files, snapshots=snapshots).dump(PASSPHRASE)))
    return str(path)


def test_inspect_reports_damage_in_existing_backup(meshkit, mesh, tmp_path, passphrase):
    file = save_unchecked(mesh, tmp_path / "file")
    result = meshkit("backup", "inspect", file, *passphrase)
    assert (result.code, "CA key: damaged" in result.out) == (1, True)
    found = json.loads(meshkit("backup", "inspect", file, "-o", "json", *passphrase).out)
    assert (found["ca_key"], [each["damaged"] for each in found["datacenters"]]) == (False, [False, True])


def test_restore_uses_only_intact_parts(meshkit, mesh, tmp_path, passphrase):
    file = save_unchecked(mesh, tmp_path / "file")
    assert "data of datacenter eks is damaged" in meshkit("restore", file, "eks", "--yes", *passphrase).err
    result = meshkit("restore", file, "--yes", *passphrase)
    assert (result.code, "ignoring the key" in result.err) == (0, True)
    assert is_usable(mesh.state.path / "authority.pem", is_ca=True)


@pytest.mark.parametrize("loss", ["removed", "changed under its passphrase"])
def test_last_backup_with_good_key_is_never_pruned(mesh, loss):
    file = mesh.state.path / "authority.pem"
    good = mesh.state.export_ca(PASSPHRASE)
    lines = good.splitlines(keepends=True)
    lines[-3] = lines[-3].swapcase()
    bad = mesh.state.ca_certificate().encode() if loss == "removed" else b"".join(lines)
    for content in (good, good, *[bad] * (KEPT + 1)):
        file.write_bytes(content)
        mesh.clock.advance(1)
        runner.run(mesh.context(state=State("mesh")), (BACKUP,))
    folder = mesh.state.path / "backups"
    key = (folder / "passphrase").read_bytes()
    kept = [
        backup_archive.Backup.parse(each.read_bytes(), key).files[file.name] for each in sorted(folder.glob("*.backup"))
    ]
    assert kept == [good, *[bad] * KEPT]
