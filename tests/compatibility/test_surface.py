"""Test that no public name disappears.

surface.txt lists all public names, and json_paths.txt lists where the fields are in the commands' JSON. This command
adds new names to both lists, and never removes one:

    MESHKIT_UPDATE_GOLDEN=1 .venv/bin/pytest tests/compatibility tests/cli/test_json_paths.py

A name that a release has shown in its help or its manual must keep working, so don't rename it. To remove another
name, delete it from the lists by hand, and name its replacement in the changelog.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from compatibility import surface

LIST = Path(__file__).with_name("surface.txt")
UPDATE = "MESHKIT_UPDATE_GOLDEN"
Groups = dict[str, set[str]]


def subtract(first: Groups, second: Groups) -> Groups:
    return {group: rest for group, names in first.items() if (rest := names - second.get(group, set()))}


@pytest.fixture(scope="module")
def current() -> Groups:
    return surface.find_all()


def test_no_name_disappears(current: Groups) -> None:
    assert subtract(surface.read_list(LIST), current) == {}, "keep these names working"


def test_list_has_all_names(current: Groups) -> None:
    if os.environ.get(UPDATE) == "1":
        known = surface.read_list(LIST)
        groups = {group: known.get(group, set()) | current.get(group, set()) for group in sorted({*known, *current})}
        surface.write_list(LIST, groups)
    assert subtract(current, surface.read_list(LIST)) == {}, (
        f"{UPDATE}=1 pytest tests/compatibility adds these names to {LIST.name}"
    )


def test_each_source_of_fields_exists() -> None:
    sources = [source for text in surface.DOCUMENTS.values() for source in text.split()]
    assert [source for source in sources if not any(surface.read_fields(source))] == []
