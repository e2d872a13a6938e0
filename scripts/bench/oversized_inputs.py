"""Write the inputs of scripts/bench-inputs. Large files are sparse, so they need no disk space."""

from __future__ import annotations

import gzip
import io
import os
import struct
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from meshkit.base.files.inputs import GIB, MIB
from meshkit.mesh.federation import backup_archive

LARGE = 700 * MIB
BACKUP_OVERHEAD = (
    len(backup_archive.MAGIC) + backup_archive.SALT_BYTES + backup_archive.NONCE_BYTES + backup_archive.TAG_BYTES
)


@dataclass(frozen=True)
class Case:
    """An input file, the arguments with which meshkit reads it, and a part of the expected error."""

    name: str
    file: str
    write: Callable[[Path], object]
    arguments: str
    refusal: str
    peer: Literal["", "PyYAML", "Helm"] = ""


def _enlarge(file: Path, *, header: bytes = b"", size: int = LARGE) -> None:
    file.write_bytes(header)
    os.truncate(file, size)


def _write_values(file: Path, *, count: int, length: int) -> None:
    file.write_text("values:\n" + f"- {'a' * length}\n" * count, encoding="utf-8")


def _write_levels(file: Path) -> None:
    file.write_text("values: " + "[" * 200 + "]" * 200, encoding="utf-8")


def _write_aliases(file: Path) -> None:
    """Write nine lines that stand for a billion values."""
    lines = (f"a{level}: &a{level} [{', '.join([f'*a{level - 1}'] * 10)}]\n" for level in range(1, 10))
    file.write_text("a0: &a0 text\n" + "".join(lines), encoding="utf-8")


def _write_chart(file: Path, *, count: int, size: int) -> None:
    files = {"Chart.yaml": b"apiVersion: v2\nname: consul\nversion: 1.9.11\n"}
    files |= {f"files/{number}": bytes(size) for number in range(count)}
    with tarfile.open(file, "w:gz") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(f"consul/{name}")
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))


def _write_capture(file: Path) -> None:
    """Write a gzipped pcap file with a million empty Ethernet frames."""
    header = struct.pack("<IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 65_535, 1)
    packet = struct.pack("<IIII", 0, 0, 60, 60) + bytes(60)
    file.write_bytes(gzip.compress(header) + gzip.compress(packet * 10_000) * 100)


_mesh_yaml = partial(Case, file="mesh.yaml", arguments="federate -f mesh.yaml")
_chart = partial(Case, file="consul.tgz", arguments="federate aks eks --chart consul.tgz")
_kubeconfig = partial(Case, file="kubeconfig", arguments="discover")
_backup = partial(Case, file="backup", arguments="backup inspect backup")
_enlarge_backup = partial(_enlarge, header=backup_archive.MAGIC)

CASES = (
    _mesh_yaml("mesh.yaml of 700 MiB", write=_enlarge, refusal="larger than 1 MiB"),
    _mesh_yaml(
        "mesh.yaml with 250,000 values",
        write=partial(_write_values, count=250_000, length=1),
        refusal="more than 100000 keys",
        peer="PyYAML",
    ),
    _mesh_yaml("mesh.yaml with 200 levels", write=_write_levels, refusal="100 levels", peer="PyYAML"),
    _mesh_yaml("mesh.yaml with nested aliases", write=_write_aliases, refusal="more than 100000 keys", peer="PyYAML"),
    _chart("chart of 700 MiB", write=_enlarge, refusal="larger than 2 MiB"),
    _chart(
        "chart with 12,000 files",
        write=partial(_write_chart, count=12_000, size=1),
        refusal="more than 10000 files",
        peer="Helm",
    ),
    _chart(
        "chart of 64 MiB unpacked",
        write=partial(_write_chart, count=64, size=MIB),
        refusal="unpacks to more than 16 MiB",
        peer="Helm",
    ),
    _kubeconfig("kubeconfig of 700 MiB", write=_enlarge, refusal="larger than 16 MiB"),
    _kubeconfig(
        "kubeconfig of 15 MiB with 250,000 values",
        write=partial(_write_values, count=250_000, length=60),
        refusal="more than 200000 keys",
        peer="PyYAML",
    ),
    Case("state file of 700 MiB", "mesh/federation.json", _enlarge, arguments="status", refusal="larger than 4 MiB"),
    Case("capture that expands too much", "capture", _write_capture, "capture --read capture", refusal="200 times"),
    _backup("incomplete backup of 700 MiB", write=_enlarge_backup, refusal="is incomplete"),
    _backup("backup of 33 GiB", write=partial(_enlarge_backup, size=33 * GIB), refusal="larger than 32 GiB"),
    _backup(
        "backup of 700 MiB with a possible length",
        write=partial(_enlarge_backup, size=LARGE + BACKUP_OVERHEAD),
        refusal="passphrase for the backup is wrong",
    ),
)
