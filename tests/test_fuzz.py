"""Test scripts/fuzz."""

from __future__ import annotations

import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parent.parent / "scripts" / "fuzz"


def _fuzz(folder: Path, body: str, *options: str | Path) -> subprocess.CompletedProcess[str]:
    target = folder / "target.py"
    target.write_text(f"SEEDS = [b'some text']\ndef read(data): {body}\n")
    command = [SCRIPT, target, "--seed", "1", "--inputs", "200", "--output", folder / "found", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_fuzz_counts_inputs(tmp_path: Path) -> None:
    done = _fuzz(tmp_path, "data.decode('latin-1')")
    assert (done.returncode, done.stdout) == (0, "target: 200 inputs passed (seed 1)\n")


def test_fuzz_saves_failing_input_for_replay(tmp_path: Path) -> None:
    assert _fuzz(tmp_path, "data.decode()").returncode == 1
    (saved,) = (tmp_path / "found").iterdir()
    replayed = _fuzz(tmp_path, "data.decode()", "--replay", saved)
    assert replayed.returncode == 1
    assert "UnicodeDecodeError" in replayed.stderr
