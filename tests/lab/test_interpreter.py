"""Test where the lab's Python image has the shared libraries."""

import sys
from pathlib import Path

import pytest

from meshkit.lab import interpreter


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

    assert interpreter.get_image_path(Path(library)) == expected
