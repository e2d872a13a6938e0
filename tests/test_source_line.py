"""Test that scripts/source-line leads from a pod's stack to the source."""

import subprocess
import sys
from pathlib import Path

import pytest

from meshkit.clusters.programs import source
from meshkit.clusters.programs.program import Program

SCRIPT = Path(__file__).parents[1] / "scripts/source-line"
FAILING_CALL = (
    "import sys; sys.path.insert(0, sys.argv[1]); from meshkit.clusters.programs import source; source.strip(b'\"')"
)


def run_python(*arguments):
    return subprocess.run([sys.executable, "-IS", *arguments], capture_output=True, text=True, check=False)


def test_traceback_of_packed_program_leads_to_source(tmp_path):
    (tmp_path / "program.zip").write_bytes(
        Program("failing", "unused", ("meshkit/clusters/programs/source.py",)).archive
    )
    lines = Path(source.__file__).read_text().splitlines()
    (number,) = (number for number, line in enumerate(lines, start=1) if "raise SyntaxError" in line)
    traceback = run_python("-c", FAILING_CALL, tmp_path / "program.zip").stderr

    done = run_python(SCRIPT, traceback)

    assert done.stdout.splitlines()[-1] == f"meshkit/clusters/programs/source.py:{number}: {lines[number - 1].strip()}"


@pytest.mark.parametrize(
    ("stack", "problem"),
    [
        ("meshkit/base/errors.py:99999", "this checkout has no meshkit/base/errors.py:99999"),
        ("meshkit/missing.py:1", "this checkout has no meshkit/missing.py:1"),
        ("KeyError", "found no file of meshkit"),
    ],
)
def test_unknown_line_is_error(stack, problem):
    done = run_python(SCRIPT, stack)

    assert done.returncode
    assert problem in done.stderr
