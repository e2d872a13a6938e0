"""Test the exported names against the guide."""

import re
import subprocess
import sys
from types import NoneType
from typing import get_args, get_type_hints

import pytest

import meshkit
from compatibility.surface import ROOT, find_python_names
from meshkit.diagnosis.trace import issues
from meshkit.services.expose.exposure_verification import Answer

GUIDE = (ROOT / "docs/guides/python.md").read_text()
NAMES = dict(find_python_names())
LAZY_TYPES = {"Issue": issues.Issue, "DoctorReport": issues.DoctorReport, "Answer": Answer}


def get_type(kind, name):
    """Return the type of an attribute, or of its items."""
    member = getattr(kind, name, None)
    function = getattr(member, "fget", None) or getattr(member, "func", None)
    found = get_type_hints(function)["return"] if function else get_type_hints(kind, localns=LAZY_TYPES)[name]
    return [found, *(each for each in get_args(found) if each not in (..., NoneType))][-1]


@pytest.mark.parametrize("group", [group for group in NAMES if group.startswith("attributes")])
def test_documented_attributes_exist(group):
    first, *path = group.split()[1].split(".")
    kinds = get_args(getattr(meshkit, first)) or [getattr(meshkit, first)]
    for name in path:
        kinds = [get_type(kind, name) for kind in kinds]
    assert NAMES[group]
    assert all(get_type(kind, name) for kind in kinds for name in NAMES[group])


def test_manual_lists_all_names():
    manual = GUIDE + (ROOT / "docs/reference/commands.md").read_text()
    assert [name for name in meshkit.__all__ if not re.search(rf"[`\[]{name}[`,\]]", manual)] == []
    assert all(getattr(meshkit, name) for name in meshkit.__all__)


def test_import_loads_no_other_module():
    script = "import sys, meshkit; print([name for name in sys.modules if name.startswith('meshkit')])"
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "['meshkit']\n"
