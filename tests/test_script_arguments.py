"""Test that the benchmarks and ``scripts/test-clouds`` refuse bad arguments before they create clusters."""

from __future__ import annotations

import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from bench import command

SCRIPTS = Path(__file__).parents[1] / "scripts"
MESHKIT = """#!/bin/sh
echo "$*" >>calls
echo '{"changes": [], "clusters": []}'
"""


@pytest.mark.parametrize(
    ("script", "option", "value"),
    [
        *(
            (f"bench-{name}", "--rate", value)
            for name in ("rotate", "overload", "failover", "expose")
            for value in ("0", "-5", "abc")
        ),
        *((f"bench-{name}", "--chart", "missing.tgz") for name in ("rotate", "failover", "scale")),
        *((f"bench-{name}", "--load", "missing.tar") for name in ("rotate", "failover")),
        ("bench-failover", "--gateways", "0"),
        ("bench-failover", "--clusters", "one"),
        ("bench-probes", "--only", "soak"),
        *(("bench-up", "--creation", value) for value in ("-1", "nan", "inf", "abc")),
        *(("bench-up", "--json", value) for value in (".", "", "missing/results.json", "/proc/results.json")),
    ],
)
def test_benchmark_refuses_bad_value(script, option, value, monkeypatch, capsys):
    monkeypatch.setattr(command, "run", lambda *_: pytest.fail("the benchmark has started"))
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "argv", [script, option, value])
    with pytest.raises(SystemExit, match="2"):
        runpy.run_path(str(SCRIPTS / script))["main"]()
    assert f"argument {option}: " in capsys.readouterr().err


def test_check_of_json_file_changes_nothing(tmp_path):
    (tmp_path / "old.json").write_text("{}")
    for name in ("old.json", "new.json"):
        assert command.parser("").parse_args(["--json", str(tmp_path / name)]).json == tmp_path / name
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"old.json": "{}"}


def run_cloud_test(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a copy of the script with a stand-in for meshkit, so that it can't reach a cloud."""
    (folder / "scripts").mkdir()
    (folder / ".venv/bin").mkdir(parents=True)
    for name, text in {"meshkit": MESHKIT, "python": f'#!/bin/sh\nexec "{sys.executable}" "$@"\n'}.items():
        (folder / ".venv/bin" / name).write_text(text)
        (folder / ".venv/bin" / name).chmod(0o755)
    words = [shutil.copy(SCRIPTS / "test-clouds", folder / "scripts"), "--yes", "--folder", "run", *arguments]
    return subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--file"], "--file needs a value"),
        (["--kill-after", "abc"], "expected a whole number of seconds, not abc"),
        (["--file", "missing.yaml"], "error: missing.yaml: file not found"),
        (["--file", "list.yaml"], "error: list.yaml:1: datacenters: expected a mapping"),
    ],
)
def test_cloud_test_refuses_bad_argument(tmp_path, arguments, message):
    (tmp_path / "list.yaml").write_text("datacenters: [a]")
    done = run_cloud_test(tmp_path, *arguments)
    assert done.returncode == 2
    assert message in done.stderr
    assert not (tmp_path / "run").exists()


def test_cloud_test_continues_if_first_run_ends_before_kill(tmp_path):
    done = run_cloud_test(tmp_path, "--kill-after", "1")
    assert done.returncode == 0, done.stderr
    assert "passed: the second run changed nothing" in done.stdout
    assert (tmp_path / "run/calls").read_text().splitlines()[-1].startswith("down ")
