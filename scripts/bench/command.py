"""Provide the command-line interface that all benchmarks share.

A benchmark writes its progress to stderr, a table to stdout, and all results to a JSON file.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import signal
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import LIGHT_CHART, OFFICIAL_CHART
from meshkit.cli import console
from meshkit.lab import lab_images

Figures = dict[str, Any]
Table = tuple[Sequence[str], Sequence[Sequence[str]]]


def parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser with the options of every benchmark. The description is the script's docstring."""
    made = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--quick", action="store_true", help="run each measurement once, in its shortest form")
    made.add_argument("--json", type=_file, metavar="FILE", help="JSON file for all results")
    return made


def add_chart_options(to: argparse.ArgumentParser) -> None:
    """Add the options that select the Consul chart and its images."""
    to.add_argument("--chart", type=_chart, help="Consul chart, as for meshkit federate (default: the light chart)")
    text = "image archive to load into the clusters. Repeatable."
    to.add_argument("--load", type=parse_path, action="append", metavar="FILE", help=text)


def run(options: argparse.Namespace, measure: Callable[[], Figures], table: Callable[[Figures], Table]) -> Figures:
    """Measure, print the table, write the JSON file and return the figures. Exit if a measurement fails."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # with it, each command would compile all modules again
    os.environ.setdefault(lab_images.COMPILED_VARIABLE, "0")  # new lab clusters get a Python like the published one
    try:
        figures = measure()
    except MeshkitError as error:
        console.print_error(error)
        sys.exit(error.exit_code)
    if options.json:
        options.json.write_text(json.dumps(figures, indent=2) + "\n", encoding="utf-8")
    console.print_table(*table(figures))
    return figures


def say(text: str) -> None:
    """Print a line of progress."""
    print(f"{Path(sys.argv[0]).name}: {text}", file=sys.stderr, flush=True)


def parse_count(text: str) -> int:
    """Return the positive whole number of an option."""
    with suppress(ValueError):
        if int(text) > 0:
            return int(text)
    raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, not {text!r}")


def parse_seconds(text: str) -> float:
    """Return the seconds of an option."""
    with suppress(ValueError):
        if 0 <= float(text) < math.inf:
            return float(text)
    raise argparse.ArgumentTypeError(f"expected 0 or more seconds, not {text!r}")


def parse_path(text: str) -> str:
    """Return the path of an existing file or folder."""
    if not text or not Path(text).exists():
        raise argparse.ArgumentTypeError(f"file {text!r} not found")
    return text


def _chart(text: str) -> str:
    return text if text in (LIGHT_CHART, OFFICIAL_CHART) else parse_path(text)


def _file(text: str) -> Path:
    """Return the path. Fail if it isn't writable, because the benchmark writes the file only at its end."""
    path = Path(text)
    try:
        with path.open("a") if path.exists() else tempfile.TemporaryFile(dir=path.parent):
            return path
    except OSError as error:
        raise argparse.ArgumentTypeError(f"can't write to {path}: {error.strerror}") from error
