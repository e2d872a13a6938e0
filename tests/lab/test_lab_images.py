"""Test building container images from the lab's tools and from this machine's Python."""

from __future__ import annotations

import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import time
from dataclasses import replace
from pathlib import Path

import pytest

from linux_only import needs_linux
from meshkit.lab import lab_images

pytestmark = needs_linux("the lab's tools")


@pytest.fixture
def image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> lab_images.Image:
    """Return an image with one file and without busybox, so that nothing must be installed."""
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))
    source = tmp_path / "tool"
    source.write_text("#!/bin/sh\n")
    source.chmod(0o755)
    return lab_images.Image("example.test/tool:1", {"/bin/tool": source}, "100:1000", ("/bin/tool",), shell=False)


def blobs(path: Path) -> dict[str, bytes]:
    """Return all files of an archive."""
    with tarfile.open(path) as archive:
        return {m.name: archive.extractfile(m).read() for m in archive.getmembers() if m.isfile()}  # type: ignore[union-attr]


def layer_of(path: Path) -> tarfile.TarFile:
    """Open the layer of an archive."""
    return tarfile.open(fileobj=io.BytesIO(blobs(path)["layer.tar"]))


def test_archive_has_name_settings_and_digest(image: lab_images.Image) -> None:
    files = blobs(lab_images._build(image, lambda _: None))
    assert json.loads(files["manifest.json"]) == [
        {"Config": "config.json", "RepoTags": ["example.test/tool:1"], "Layers": ["layer.tar"]}
    ]
    config = json.loads(files["config.json"])
    assert config["rootfs"]["diff_ids"] == [f"sha256:{hashlib.sha256(files['layer.tar']).hexdigest()}"]
    assert config["config"]["User"] == "100:1000"


def test_files_in_layer_have_no_owner_and_time(image: lab_images.Image) -> None:
    with layer_of(lab_images._build(image, lambda _: None)) as layer:
        members = {member.name: member for member in layer.getmembers()}
    assert set(members) == {"tmp", "etc/passwd", "bin/tool"}
    assert members["bin/tool"].mode & 0o777 == 0o755
    assert {(m.uid, m.gid, m.uname, m.mtime) for m in members.values()} == {(0, 0, "", 0)}


def test_same_files_give_same_archive(image: lab_images.Image, tmp_path: Path) -> None:
    first, second = tmp_path / "1.tar", tmp_path / "2.tar"
    lab_images._write_archive(image, first)
    lab_images._write_archive(image, second)
    assert first.read_bytes() == second.read_bytes()


def test_archive_is_cached_until_file_changes(image: lab_images.Image) -> None:
    path = lab_images._build(image, lambda _: None)
    made = path.stat().st_ino
    assert lab_images._build(image, lambda _: None) == path
    assert path.stat().st_ino == made
    image.files["/bin/tool"].write_text("#!/bin/sh\nexit 1\n")
    assert lab_images._build(image, lambda _: None) != path


def test_digest_does_not_depend_on_path(image: lab_images.Image, tmp_path: Path) -> None:
    """The same files in another checkout result in the same digest."""
    elsewhere = tmp_path / "elsewhere"
    shutil.copy(image.files["/bin/tool"], elsewhere)
    path = lab_images._build(image, lambda _: None)
    assert lab_images._build(replace(image, files={"/bin/tool": elsewhere}), lambda _: None) == path


def test_digest_is_same_in_every_process() -> None:
    # Python orders sets differently in each process, which must not change the digest.
    program = (
        "import pathlib, sys; from meshkit.lab import lab_images; "
        "binary = pathlib.Path(sys.executable).resolve(); "
        "print(lab_images._digest(lab_images.Image('a', {'/bin/tool': binary}, '0', ('/bin/tool',), shell=False)))"
    )
    said = {
        subprocess.run(
            [sys.executable, "-c", program],
            env=os.environ | {"PYTHONHASHSEED": str(seed)},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for seed in range(4)
    }
    assert len(said) == 1


def test_unused_archives_are_deleted(image: lab_images.Image) -> None:
    """Files of killed builds are deleted too. Recent archives and archives of other images are kept."""
    path = lab_images._build(image, lambda _: None)
    folder = path.parent
    gone = [folder / f"example-test-tool-1-{name}" for name in ("0123.tar", "4567.partial", "89ab.layer")]
    kept = [folder / "example-test-tool-1-recent.tar", folder / "example-test-other-1-0123.tar"]
    long_ago = time.time() - lab_images.UNUSED_S - 60
    for file in (*gone, *kept):
        file.touch()
    for file in (*gone, kept[1], path):
        os.utime(file, (long_ago, long_ago))
    assert lab_images._build(image, lambda _: None) == path
    assert sorted(folder.iterdir()) == sorted([path, *kept])


def test_libraries_are_parsed_from_ldd() -> None:
    text = """
        linux-vdso.so.1 (0x00007ffd)
        libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f1)
        /lib64/ld-linux-x86-64.so.2 (0x00007f2)
    """
    assert lab_images.LIBRARY.findall(text) == ["/lib/x86_64-linux-gnu/libc.so.6", "/lib64/ld-linux-x86-64.so.2"]


def test_consul_entrypoint_replaces_itself_with_command() -> None:
    # The shell replaces itself with the command, so that the command gets signals. The official chart starts Consul
    # with this script.
    done = subprocess.run(
        [lab_images.CONSUL_ENTRYPOINT, "sh", "-c", 'echo "$0 $1"', "a b", "c"], capture_output=True, check=True
    )
    assert done.stdout == b"a b c\n"


def test_python_image_has_layout_of_official_one() -> None:
    """The image contains compiled modules, but no tests and no installed packages."""
    files = lab_images.list_python_files()
    library = f"/usr/local/lib/python{sys.version_info.major}.{sys.version_info.minor}"

    assert files["/usr/local/bin/python3"].samefile(Path(sys.executable).resolve())
    assert f"{library}/os.py" in files
    assert f"{library}/__pycache__/os.{sys.implementation.cache_tag}.pyc" in files
    folders = {path.removeprefix(f"{library}/").split("/")[0] for path in files}
    assert folders & {"site-packages", "test", "idlelib", "ensurepip", "tkinter"} == set()


def test_python_files_keep_their_times(image: lab_images.Image) -> None:
    # Python compares the files' times to check whether a compiled module is up to date.
    with layer_of(lab_images._build(replace(image, keeps_times=True), lambda _: None)) as layer:
        entry = layer.getmember("bin/tool")

    assert entry.mtime == int(image.files["/bin/tool"].stat().st_mtime)
    assert (entry.uid, entry.gid, entry.uname) == (0, 0, "")


def test_libgcc_is_added_to_c_library(tmp_path: Path) -> None:
    # The C library loads libgcc by its name at run time, so ldd does not list it.
    for name in ("libc.so.6", "libgcc_s.so.1"):
        (tmp_path / name).touch()

    assert lab_images._find_libgcc([tmp_path / "libm.so.6"]) == {}
    found = lab_images._find_libgcc([tmp_path / "libc.so.6"])
    assert list(found.values()) == [tmp_path / "libgcc_s.so.1"]


@pytest.mark.parametrize(
    ("prefix", "library", "expected"),
    [
        ("/opt/conda", "/opt/conda/lib/python3.14/lib-dynload/../../libffi.so.8", "/usr/local/lib/libffi.so.8"),
        ("/opt/conda", "/lib/libc.so.6", "/lib/libc.so.6"),
        ("/usr", "/usr/lib/libffi.so.8", "/usr/lib/libffi.so.8"),
    ],
)
def test_only_relative_libraries_move_with_python(monkeypatch, prefix, library, expected):
    monkeypatch.setattr(sys, "base_prefix", prefix)

    assert lab_images.get_image_path(Path(library)) == expected
