"""Create HTML pages of all kinds for tests, healthy and with problems."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from fakes import changes
from fakes import evidence as seen
from fakes.evidence import healthy
from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.support.bundle_content import Bundle, File, UnavailableItem
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.issues import DoctorReport, merge_issues
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.probes.probe_report import ProbeReport
from meshkit.report.html.probe_page import as_html as probes_as_html
from meshkit.report.html.trace_page import as_html as trace_as_html
from meshkit.report.support_output import create_index
from report.probe_reports import BEGAN, create_report, report_with_troubles

HOSTILE = "<script>document.title='owned'</script>"
HOSTILE_ATTRIBUTE = '"><img src=http://127.0.0.1:1/x onerror=alert(1)>'

REPORTS: Mapping[str, ProbeReport] = {
    "empty": ProbeReport("mesh", BEGAN, BEGAN, ()),
    "two": create_report(conditions="reachable, p99 < 250ms, loss < 1%"),
    "twelve": report_with_troubles(),
    "thirty": create_report([f"dc-{number:02}" for number in range(30)], windows=3, each=2),
    "hostile": create_report([HOSTILE, "x" * 253, HOSTILE_ATTRIBUTE], windows=3, each=2, missing={HOSTILE: HOSTILE}),
}
DIAGNOSES: Mapping[str, Diagnosis] = {
    "healthy": diagnose(healthy()),
    "cut": diagnose(changes.cut(source=False, destination=False)(healthy())),
    "denied": diagnose(changes.denied("deny", "frontend", "backend")(healthy())),
    "degraded": diagnose(seen.with_source(healthy(), skew_s=900.0)),
    "unknown": diagnose(
        replace(
            seen.closed(healthy()),
            unavailable={
                DataSource("source sidecar"): MeshkitError(HOSTILE_ATTRIBUTE),
                DataSource("x" * 300): MeshkitError("y" * 300),
            },
        )
    ),
}


def create_bundle(*diagnoses: Diagnosis, gaps: tuple[UnavailableItem, ...] = ()) -> Bundle:
    """Return a support bundle with the issues of some traces."""
    doctor = DoctorReport("mesh", merge_issues(diagnoses, (), ()), ("eks/frontend to aks/backend",), (), 2.5)
    made_at = datetime(2026, 9, 21, 14, 13, 20, tzinfo=UTC)
    return Bundle("mesh", made_at, 3600.0, None, doctor, None, (), gaps)


def create_pages() -> dict[str, str]:
    """Return all pages by name."""
    logs = [File(f"clusters/eks/logs/consul-server-{i}/server.log", "log of a container", "") for i in range(3)]
    files = [File("status.json", "output of meshkit status", ""), File("probes.html", "results", ""), *logs]
    gaps = (UnavailableItem("clusters/aks", f"aks: can't connect to the API server {HOSTILE_ATTRIBUTE}"),)
    return {
        **{f"probes-{name}": probes_as_html(report) for name, report in REPORTS.items()},
        **{f"trace-{name}": trace_as_html(diagnosis) for name, diagnosis in DIAGNOSES.items()},
        "support-healthy": create_index(create_bundle(), files, {}),
        "support-broken": create_index(create_bundle(*DIAGNOSES.values(), gaps=gaps), files, {"gossip key": 4}),
    }
