"""Test how scripts/test selects tests, with the real pytest in a small project."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import suites

ROOT = Path(__file__).parents[1]
TABLE = """
lab.journey = ["integration/a/test_a.py::test_journey"]
areas.units.tests = ["tests/"]
areas.lowest.tests = ["integration/a/test_a.py"]
areas.wide.tests = ["integration/a/"]
areas.narrow.tests = ["integration/a/test_a.py::test_long"]
"""
TESTS = """
import pytest

@pytest.fixture
def lab(): ...

def test_quick(): ...

def test_journey(lab): ...

def test_other_cluster(lab): ...

@pytest.mark.long
def test_long(): ...
"""


@pytest.fixture
def project(tmp_path):
    for name, text in {"tests/suites.toml": TABLE, "integration/a/test_a.py": TESTS}.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    shutil.copy(suites.__file__, tmp_path / "tests")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


def run_pytest(project, *arguments):
    command = [sys.executable, "-m", "pytest", "-p", "pytest_timeout", "-v", "integration", *arguments]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("suite", "test"), [("default", "quick"), ("lab", "journey"), ("wide", "other_cluster"), ("narrow", "long")]
)
def test_each_test_runs_in_one_suite(project, suite, test):
    assert re.findall(r"::test_(\w+) PASSED", run_pytest(project, "--suite", suite).stdout) == [test]


def test_lowest_area_repeats_only_tests_of_default_suite(project):
    assert re.findall(r"::test_(\w+) PASSED", run_pytest(project, "--suite", "lowest").stdout) == ["quick"]


def test_whole_module_with_third_cluster_runs_alone(project):
    third = "@pytest.fixture\ndef third(lab): ...\ndef test_three(third): ...\n"
    (project / "integration/a/test_b.py").write_text(TESTS + third)
    shown = run_pytest(project, "--suite", "wide", "-m", "runs_alone").stdout
    assert set(re.findall(r"(\w+\.py::\w+) PASSED", shown)) == {
        f"test_b.py::{name}" for name in ("test_journey", "test_other_cluster", "test_long", "test_three")
    }


def test_test_without_command_fails_default_suite(project):
    (project / "integration/test_new.py").write_text(TESTS)

    done = run_pytest(project, "--suite", "default")

    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "no command runs these tests; add them to suites.toml: integration/test_new.py::test_journey" in done.stderr


def test_renamed_test_fails_lab_suite(project):
    (project / "integration/a/test_a.py").write_text(TESTS.replace("journey", "trip"))

    done = run_pytest(project, "--suite", "lab")

    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "match no test of the lab: integration/a/test_a.py::test_journey" in done.stderr


def test_test_that_hangs_fails_at_time_limit(project):
    (project / "integration/test_new.py").write_text("import signal\ndef test_hangs(): signal.pause()")

    done = run_pytest(project, "-k", "hangs", "-o", "timeout=0.1")

    assert "Timeout (>0.1s)" in done.stdout


def test_entries_of_areas_name_existing_files():
    entries = [entry.partition("::")[0] for entries in suites.AREAS.values() for entry in entries]

    assert [entry for entry in entries if not any(ROOT.glob(f"{entry}*"))] == []


def test_modules_that_cut_links_of_shared_clusters_have_own_federation():
    texts = {path: path.read_text() for path in (ROOT / "integration").rglob("test_*.py")}
    cutting = [path for path, text in texts.items() if re.search(r'"lab", "cut"|wan\.cut|cut=True', text)]

    assert cutting
    assert [path for path in cutting if not re.search(r"CUTS_LINKS|unfederated|zoned", texts[path])] == []


def run_script(*arguments):
    return subprocess.run([ROOT / "scripts/test", *arguments], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("arguments", [["--area"], ["--area", "trac"], ["--area", "-x"]])
def test_script_lists_areas_after_wrong_name(arguments):
    done = run_script(*arguments)

    assert done.returncode == 2
    assert done.stderr.endswith(f"hint: choose one of: {' '.join(suites.AREAS)}\n")


def test_script_explains_each_area():
    shown = run_script("--help").stdout

    for name, area in suites.TABLES["areas"].items():
        assert re.search(rf"^  {name} +{re.escape(area['subject'])}$", shown, re.MULTILINE)


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("--labs", "unknown option --labs"),
        ("--area=trac", "unknown area trac"),
        ("--all -x", "--all takes no arguments"),
        ("--lab integration/test_readme.py", "no paths"),
        ("--area trace -x -m long", "no -m"),
    ],
)
def test_script_refuses_arguments_before_it_installs_anything(arguments, problem):
    done = run_script(*arguments.split())

    assert (done.returncode, done.stdout) == (2, "")
    assert problem in done.stderr
