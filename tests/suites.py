"""A pytest plugin that assigns each test to a command of scripts/test, as suites.toml describes."""

from __future__ import annotations

import tomllib
from collections.abc import Collection, Sequence
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test

FILE = Path(__file__).with_suffix(".toml")
TABLES = tomllib.loads(FILE.read_text(encoding="utf-8"))
LAB_ENTRIES = tuple(entry for entries in TABLES["lab"].values() for entry in entries)
AREAS = {name: area["tests"] for name, area in TABLES["areas"].items()}

DEFAULT = "default"
LAB = "lab"
UNITS = "units"
"""The area of long unit tests. It also repeats the property-based tests of the default suite, with more input."""

LOWEST = "lowest"
"""The area that repeats some tests of the default suite with the lowest allowed versions of the dependencies."""

OFFICIAL = "official"
"""The suite of scripts/test-official."""

CLUSTER_FIXTURES = {"lab", "zoned"}
THIRD_CLUSTER = "third"
"""The fixture whose modules run alone. With five clusters on two cores, the API servers can stop answering."""

LONG_TIMEOUT_S = 1800
"""Time limit of a test outside the default suite, with its fixtures. pyproject.toml has the limit of the others."""


def find_suite(test_id: str, marks: Collection[str]) -> str | None:
    """Return the name of the suite that runs a test, or None."""
    if OFFICIAL in marks:
        return OFFICIAL
    if "lab" not in marks and "long" not in marks:
        return DEFAULT
    if test_id.startswith(LAB_ENTRIES):
        return LAB
    areas = {name: entries for name, entries in AREAS.items() if name != LOWEST}
    matches = {entry: name for name, entries in areas.items() for entry in entries if test_id.startswith(entry)}
    return matches[max(matches, key=len)] if matches else None


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option with which scripts/test selects its tests."""
    parser.addoption("--suite", choices=[DEFAULT, LAB, *AREAS], help="run only the tests of this suite or area")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save the time for importing modules that have no test of the selected area."""
    entries = AREAS.get(config.option.suite)
    if entries is None or not collection_path.is_file():
        return None
    path = collection_path.relative_to(config.rootpath).as_posix()
    return None if any(path.startswith(entry.partition("::")[0]) for entry in entries) else True


@pytest.hookimpl(tryfirst=True)  # before -m and -k select tests
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Set the time limits, and keep the tests of the selected suite. Fail if a test belongs to no suite."""
    suites = {}
    crowded = {item.path for item in items if THIRD_CLUSTER in getattr(item, "fixturenames", ())}
    for item in items:
        if item.path in crowded:
            item.add_marker("runs_alone")
        if CLUSTER_FIXTURES & set(getattr(item, "fixturenames", ())):
            item.add_marker("lab")
        marks = {mark.name for mark in item.iter_markers()}
        suite = find_suite(item.nodeid, marks)
        is_sampled = "thorough" in marks or is_hypothesis_test(getattr(item, "function", None))
        if config.option.suite == UNITS and is_sampled:
            suite = UNITS
        if suite != DEFAULT:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))
        elif config.option.suite == LOWEST and item.nodeid.startswith(tuple(AREAS[LOWEST])):
            suite = LOWEST
        suites[item] = suite
    if config.option.suite is None:
        return
    _check_assigned([item.nodeid for item in items if suites[item] is None])
    if config.option.suite == LAB:
        _check_entries([item.nodeid for item in items if suites[item] == LAB])
    config.hook.pytest_deselected(items=[item for item in items if suites[item] != config.option.suite])
    items[:] = [item for item in items if suites[item] == config.option.suite]


def _check_assigned(unassigned: Sequence[str]) -> None:
    if unassigned:
        raise pytest.UsageError(f"no command runs these tests; add them to {FILE.name}: {', '.join(unassigned)}")


def _check_entries(test_ids: Sequence[str]) -> None:
    """Fail if an entry selects nothing, because a renamed test would otherwise move to its area unnoticed."""
    unused = [entry for entry in LAB_ENTRIES if not any(test_id.startswith(entry) for test_id in test_ids)]
    if unused:
        raise pytest.UsageError(f"these entries of {FILE.name} match no test of the lab: {', '.join(unused)}")
