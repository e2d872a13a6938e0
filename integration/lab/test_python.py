"""Test that the lab's replacement for the official Python image works without other files of this machine."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from meshkit.lab import lab_images

pytestmark = pytest.mark.lab

PROGRAM = """
import asyncio, ctypes, gzip, http.client, json, multiprocessing, os, socket, ssl, sys, threading
json.dump({"uid": os.getuid(), "prefix": sys.prefix}, sys.stdout)
"""


def test_python3_has_standard_library(tmp_path: Path) -> None:
    """Python runs as user 100 in a chroot that contains only the image's layer, and loads compiled modules."""
    _unpack(tmp_path)
    tmp_path.chmod(0o755)

    done = subprocess.run(
        ["chroot", "--userspec=100:1000", str(tmp_path), "/usr/local/bin/python3", "-v", "-c", PROGRAM],
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": os.environ["PATH"]},  # conftest.py sets PYTHONPYCACHEPREFIX
    )

    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"uid": 100, "prefix": "/usr/local"}
    loaded = re.findall(r"code object from '(\S+)'", done.stderr)
    assert loaded
    assert [path for path in loaded if not path.endswith(".pyc")] == []


def test_python3_for_benchmarks_has_no_compiled_modules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(lab_images.COMPILED_VARIABLE, "0")
    _unpack(tmp_path)
    assert not list(tmp_path.rglob("*.pyc"))
    subprocess.run(["chroot", tmp_path, "/usr/local/bin/python3", "-Bc", PROGRAM], capture_output=True, check=True)


def test_image_also_has_name_that_guides_use() -> None:
    (image,) = (image for image in lab_images.catalog() if image.name == lab_images.PYTHON)
    assert "docker.io/library/python:3.13-slim" in image.names


def _unpack(folder: Path) -> None:
    """Unpack the image's only layer."""
    (image,) = (image for image in lab_images.catalog() if image.name == lab_images.PYTHON)
    path = lab_images._build(image, lambda _: None)
    layer = subprocess.run(["tar", "-xOf", path, "layer.tar"], capture_output=True, check=True).stdout
    subprocess.run(["tar", "-xf", "-", "-C", folder], input=layer, check=True)
