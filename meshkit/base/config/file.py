"""Read configuration files, and report problems with their lines."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from meshkit.base.config import document
from meshkit.base.config.document import Document
from meshkit.base.config.problem import Problem, Where, create_usage_error
from meshkit.base.errors import UsageError
from meshkit.base.yaml.loader import Limits, YamlError

STDIN = "-"


def read(  # noqa: PLR0913 - the options of document.read
    path: Path | str,
    example: str,
    is_for_helm: Callable[[Where], bool] = lambda _: False,
    *,
    can_be_empty: bool = False,
    is_text: Callable[[Where], bool] = lambda _: False,
    limits: Limits = document.LIMITS,
) -> tuple[str, Document]:
    """Read a YAML file, or standard input for ``-``. Return the file's name and content.

    Raise UsageError if the file can't be read, is empty or is not YAML. ``example`` is the default hint.
    """
    name, content = read_bytes(path, example, limits)
    try:
        found = document.read(content, is_for_helm, is_text=is_text, limits=limits)
    except YamlError as error:
        raise UsageError(error.locate(name), hint=error.hint or example) from None
    if found.data is None and not found.problems and not can_be_empty:
        raise UsageError(f"{name}: the file is empty", hint=example)
    return name, found


def is_app_yaml(data: object) -> bool:
    """Return whether the content of a file is that of an app.yaml rather than a mesh.yaml."""
    return isinstance(data, dict) and "releases" in data and "datacenters" not in data


def create_error(name: str, found: Document, problems: Sequence[Problem], example: str) -> UsageError:
    """Return one error for all problems of a file, with their lines and keys."""
    return create_usage_error(name, sorted(problems, key=found.line), partial(format_problem, name, found), example)


def format_problem(name: str, found: Document, problem: Problem) -> str:
    """Return a problem with its line and key, and with its cause if the value is ambiguous."""
    key = f"{'.'.join(problem.where)}: " if problem.where else ""
    cause = f" ({found.ambiguous[problem.where]})" if problem.where in found.ambiguous else ""
    return f"{name}:{found.line(problem)}: {key}{problem.text}{cause}"


def read_bytes(path: Path | str, example: str, limits: Limits) -> tuple[str, bytes]:
    """Return the name and the content of a file, up to one byte more than the limit. Raise UsageError."""
    name = "standard input" if str(path) == STDIN else str(path)
    try:  # the path may be an endless pipe or device
        if str(path) == STDIN:
            return name, sys.stdin.buffer.read(limits.size + 1)
        with Path(path).open("rb") as file:
            return name, file.read(limits.size + 1)
    except FileNotFoundError as error:
        raise UsageError(f"{name}: file not found", hint=example) from error
    except (OSError, ValueError) as error:
        reason = error.strerror.lower() if isinstance(error, OSError) and error.strerror else str(error)
        raise UsageError(
            f"{name}: can't read the file: {reason}", hint="pass a readable file, or - for standard input"
        ) from error
