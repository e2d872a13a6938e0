"""Test the notes about probes that an agent is not allowed to send."""

from __future__ import annotations

import pytest

from meshkit.probes.control import agent_runs
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.probe_spec import LOCAL
from meshkit.probes.sample import Sample, Series


def _outcome(source: str, reason: str) -> ProbeReport:
    window = Summary(Series(source, "eks", "eks", "path"), 0.0, 1.0)
    window.add(Sample(reason))
    return agent_runs.create_report("mesh", [window], {}, began=0.0, missing={}, floors={}, notes=["before"])


def test_note_names_option_in_mesh_yaml() -> None:
    before, note = _outcome("aks", "not_permitted").notes
    assert before == "before"
    assert note.startswith("aks has no permission to send raw packets")
    assert "probe.agent.netRaw: true" in note


def test_note_recommends_root_on_this_machine() -> None:
    note = _outcome(LOCAL, "not_permitted").notes[-1]
    assert note == "this machine has no permission to send raw packets: run meshkit as root"


@pytest.mark.parametrize("reason", ["ok", "timeout_reply"])
def test_other_failures_have_no_note(reason: str) -> None:
    assert _outcome("aks", reason).notes == ("before",)
