"""Run probes that need no identities or intentions."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from meshkit.clusters.session import AnySession
from meshkit.probes.control import run_reports, runs
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport


@dataclass(frozen=True)
class PreparedRun:
    """Agents that are ready to probe. ``missing`` contains the reason for each cluster without an agent."""

    session: AnySession
    plan: runs.ProbePlan
    missing: Mapping[str, str]
    federation: str = ""

    def run(self, length: runs.RunLength, *, on_windows: runs.OnWindows) -> ProbeReport:
        """Send the probes, and return the report."""
        began = time.time()
        plan = self.plan

        def report(windows: Sequence[Summary], lost: Mapping[str, str]) -> ProbeReport:
            expected = runs.get_expectations(plan)
            missing = {**self.missing, **lost}
            return run_reports.create_report(
                self.federation, windows, expected, began=began, missing=missing, floors=plan.floors, notes=plan.notes
            )

        with runs.report_interruption(report):
            return report(*runs.collect_windows(self.session, plan, length, on_windows=on_windows))
