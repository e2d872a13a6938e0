"""Test that scripts/lint-rules finds each kind of problem."""

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[1] / "scripts" / "lint-rules"
FILES = {
    "pyproject.toml": 'tool.ruff.extend-include = ["scripts/bench-*"]\ntool.mypy.files = ["scripts/*"]',
    "scripts/bench-a": "#!/usr/bin/env python3",
    "scripts/new": "#!/usr/bin/env python3",
    "scripts/shell": "#!/usr/bin/env bash",
    "meshkit/a.py": "a, b = b, a\na, b = pair\na, b = x, y",
}
DEFINITIONS = """
class Record: ...
class Row:
    def __init__(self, *cells): ...
def create(a, b, c, d, e, f): ...
def run(*arguments): ...
"""
SOUND_FILES = {
    "pyproject.toml": FILES["pyproject.toml"],
    "scripts/bench-a": FILES["scripts/bench-a"],
    "meshkit/definitions.py": DEFINITIONS,
}


def lint(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    return subprocess.run([sys.executable, SCRIPT, root], capture_output=True, text=True, check=False)


def lint_source(root, source):
    return lint(root, {**SOUND_FILES, "meshkit/a.py": source})


def test_lint_names_unchecked_script_and_joined_assignment(tmp_path):
    done = lint(tmp_path, FILES)

    assert done.returncode == 1
    assert [line.partition(": ")[0] for line in done.stdout.splitlines()] == ["scripts/new", "meshkit/a.py:3"]


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        ("max(states, key=READY.__eq__)", "instead of __eq__"),
        ("filter(known.__contains__, names)", "instead of __contains__"),
        ("Record(a, b, c, d, e, f)", "name the arguments"),
        ("definitions.create(a, b, c, d, e, *more)", "name the arguments"),
        ("a if b else c if d else e if f else g", "nested conditional expression"),
        ("(a if b else c) if d else e", "nested conditional expression"),
        ("for a in b if c else (): pass", "before the loop"),
        ("[a for a in ([] if b else c)]", "before the loop"),
    ],
)
def test_lint_reports_compressed_expression_once(tmp_path, source, advice):
    done = lint_source(tmp_path, source)

    (line,) = done.stdout.splitlines()
    assert line.startswith("meshkit/a.py:1: ")
    assert advice in line


def test_lint_accepts_plain_expressions(tmp_path):
    sources = [
        "print(kind.__name__, error.__cause__, super().__eq__(other))",
        "Record(a, b, c, d, e, f=f)",
        "run(a, b, c, d, e, f)",
        "Row(a, b, c, d, e, f)",
        "struct.pack(a, b, c, d, e, f)",
        "a if b else c",
        "for a in b if c else d: pass",
        "for a in b or (): pass",
    ]

    done = lint_source(tmp_path, "\n".join(sources))

    assert (done.returncode, done.stdout) == (0, "")
