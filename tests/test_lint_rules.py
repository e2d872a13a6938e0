"""Test that scripts/lint-rules finds each kind of problem."""

import subprocess
import sys
from pathlib import Path

SCRIPT = Path(__file__).parents[1] / "scripts" / "lint-rules"
FILES = {
    "pyproject.toml": 'tool.ruff.extend-include = ["scripts/bench-*"]\ntool.mypy.files = ["scripts/*"]',
    "scripts/bench-a": "#!/usr/bin/env python3",
    "scripts/new": "#!/usr/bin/env python3",
    "scripts/shell": "#!/usr/bin/env bash",
    "meshkit/a.py": "a, b = b, a\na, b = pair\na, b = x, y",
}


def test_lint_names_unchecked_script_and_joined_assignment(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)

    done = subprocess.run([sys.executable, SCRIPT, tmp_path], capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert [line.partition(": ")[0] for line in done.stdout.splitlines()] == ["scripts/new", "meshkit/a.py:3"]
