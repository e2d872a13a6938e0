"""Describe the environment of a connectivity test, and write its report without secrets."""

from __future__ import annotations

import json
import os
import platform
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import meshkit
from meshkit.api import health
from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.diagnosis.connectivity.results import ConnectivityReport, Outcome
from meshkit.diagnosis.support.redaction import Redactor
from meshkit.mesh.federation.context import Context
from meshkit.report import connectivity_output, status_output


def choose_file(context: Context, given: Path) -> Path:
    """Return the path of a new file, or raise UsageError. In a directory, the name has the federation and the time."""
    name = f"meshkit-connectivity-{context.federation.name}-{context.clock.now():%Y%m%d-%H%M%S}.json"
    file = given / name if os.path.isdir(given) else given  # noqa: PTH112 - Path raises PermissionError
    if os.path.lexists(file):
        raise UsageError(f"--write: {file} already exists", hint="delete the file or choose another name")
    if not os.access(file.parent, os.W_OK | os.X_OK):
        raise UsageError(f"can't write the report to directory {file.parent}", hint="choose another one with --write")
    return file


def read_environment(context: Context) -> dict[str, Any]:
    """Return the versions and the federation's status. Leave out Helm values, which can contain secrets."""
    return {
        "meshkit": meshkit.__version__,
        "python": platform.python_version(),
        "system": platform.system(),
        "chart": context.federation.chart,
        "chart_version": context.federation.chart_version,
        "status": status_output.as_json(health.read_status(context)),
    }


def redact(report: ConnectivityReport, redactor: Redactor) -> ConnectivityReport:
    """Return a report without secrets. Clean each text by itself, because a replacement in JSON could break it."""

    def clean(value: Any) -> Any:
        if isinstance(value, Mapping):
            return {key: clean(each) for key, each in value.items()}
        if isinstance(value, list | tuple):
            return [clean(each) for each in value]
        return redactor.clean(value) if isinstance(value, str) else value

    steps = tuple(Outcome(**clean(vars(each))) for each in report.steps)
    return replace(report, steps=steps, environment=clean(report.environment))


def write(context: Context, report: ConnectivityReport, file: Path) -> ConnectivityReport:
    """Write the report, and return it with its path. After an error, only warn, so that the results aren't lost."""
    try:
        file.touch(mode=0o600, exist_ok=False)
        file.write_text(json.dumps(connectivity_output.as_json(report), indent=2) + "\n", encoding="utf-8")
    except OSError as error:
        context.observe(Note(f"warning: can't write the report to {file}: {error.strerror}"))
        return report
    return replace(report, file=str(file))
