"""Convert probe reports to tables, JSON, JUnit, CSV and a live view."""

from __future__ import annotations

from meshkit.report.probes.probe_formats import as_csv, as_json, as_junit
from meshkit.report.probes.probe_text import as_tables, remarks
from meshkit.report.probes.watch_view import live

__all__ = ["as_csv", "as_json", "as_junit", "as_tables", "live", "remarks"]
