"""Test that the lock files have the versions of pyproject.toml, and that the area lowest runs with its lower bounds."""

import re
import tomllib
from importlib import metadata
from pathlib import Path

from packaging.version import Version

import suites

ROOT = Path(__file__).parents[1]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
DEPENDENCIES = PROJECT["project"]["dependencies"]
BOUNDS = {name: Version(bound) for name, bound in (each.split(">=") for each in DEPENDENCIES)}


def read_locked(file, names=BOUNDS):
    pinned = dict(re.findall(r"^(\S+)==(\S+)", (ROOT / "scripts" / file).read_text(), re.MULTILINE))
    return {name: Version(pinned[name]) for name in names}


def test_lowest_lock_has_lower_bounds():
    """A bound is wrong if that version doesn't exist, or if another dependency needs a later one."""
    assert read_locked("lowest.lock") == BOUNDS, "delete scripts/lowest.lock, run scripts/lock, or raise the bound"


def test_lock_has_libraries_of_pods():
    """The build takes them from this lock, and unit tests of the programs import them."""
    exact = (each.split("==") for each in PROJECT["build-system"]["requires"] if "==" in each)
    pins = {name: Version(version) for name, version in exact}

    assert "dnspython" in pins
    assert read_locked("requirements.lock", pins) == pins, "run scripts/lock"


def test_installed_versions_are_those_of_suite(pytestconfig):
    installed = {name: Version(metadata.version(name)) for name in BOUNDS}

    assert installed == read_locked(
        "lowest.lock" if pytestconfig.option.suite == suites.LOWEST else "requirements.lock"
    )
