"""Create the report files of a support bundle."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from meshkit.diagnosis.support.document import Bundle, File
from meshkit.report import checks, doctor, probes, status
from meshkit.report.html.probes import as_html


def create_reports(bundle: Bundle) -> Iterator[File]:
    """Yield the output of ``status``, ``check`` and ``check --deep``, and the results of scheduled probes, as files."""
    if bundle.state:
        yield File("status.json", "output of meshkit status", _json(status.as_json(bundle.state)))
        yield File("checks.txt", "output of meshkit check", checks.as_text(bundle.state.checks) + "\n")
        yield File("checks.json", "output of meshkit check as data", _json(checks.as_json(bundle.state.checks)))
    if bundle.examination:
        yield File("doctor.txt", "output of meshkit check --deep", doctor.as_text(bundle.examination) + "\n")
        yield File("doctor.json", "output of meshkit check --deep as data", _json(doctor.as_json(bundle.examination)))
    if bundle.outcome:
        yield File("probes.html", "results of scheduled probes", as_html(bundle.outcome))
        yield File("probes.json", "results of scheduled probes as data", _json(probes.as_json(bundle.outcome)))


def _json(value: Any) -> str:
    return json.dumps(value, indent=2, ensure_ascii=False) + "\n"
