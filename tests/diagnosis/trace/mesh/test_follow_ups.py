"""Test the follow-ups that make findings more exact, and the history of a path's pods."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta

import pytest

from fakes import evidence as seen
from fakes.loopback import FileContent
from fakes.restarted_pods import create_restarted
from meshkit.base.errors import ForbiddenError
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.exposed.follow_ups import table as exposed
from meshkit.diagnosis.trace.follow_ups import logs, pods
from meshkit.diagnosis.trace.follow_ups.conclusion import follow_up
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.diagnosis.trace.mesh.follow_ups.table import STEPS


def with_pod(manifest):
    evidence = seen.healthy()
    return seen.with_destination(evidence, pod=replace(evidence.destination.pod, manifest=manifest))


def test_tables_name_only_existing_causes():
    assert STEPS.keys() <= {cause.code for cause in MESH_CAUSES}
    assert exposed.STEPS.keys() <= {cause.code for cause in EXPOSURE_CAUSES}


def describe_steps(context, evidence, cause):
    """Return a line for each conclusion of a cause's steps, including those after the first fix."""
    subject = Subject(context, evidence, Finding(cause.code, cause.hop, "aks", "", "", "", "error"))
    conclusions = [step(subject) for step in STEPS[cause.code]]
    return [f"  {each.text or '-'} | {each.fix or '-'}" for each in conclusions if each]


def test_steps_reach_recorded_conclusions_with_complete_and_missing_evidence(context, golden):
    complete = with_pod(create_restarted())
    missing = seen.with_destination(complete, consul=None, pod=None, sidecar=None, gateway=None, gateway_pods=())
    lines = []
    for cause in sorted((each for each in MESH_CAUSES if each.code in STEPS), key=lambda each: each.code):
        for name, evidence in (("complete", complete), ("missing", missing)):
            if conclusions := describe_steps(context, evidence, cause):
                lines += [f"{cause.code}, with {name} evidence", *conclusions]
    text = "\n".join([*lines, ""])

    assert "no intention allows requests from frontend to backend" in text
    assert "None" not in text
    golden("trace-follow-ups.txt", text)


def test_steps_end_with_first_fix_or_error():
    def refuse():
        raise ForbiddenError("can't list pods")

    before = diagnose(with_pod(create_restarted()))
    steps = [lambda: Conclusion("ruled out"), lambda: Conclusion("found", "the fix"), refuse]
    decided = follow_up(before, lambda _: steps)
    refused = follow_up(before, lambda _: steps[::-1])

    assert decided == replace(
        before, cause=replace(before.cause, text=f"{before.cause.text}; ruled out; found", fix="the fix")
    )
    assert refused == replace(before, unavailable=(("details of recent_oom_kill", "can't list pods"),))


def test_quoted_error_has_no_query(context, monkeypatch):
    kube = context.kube["aks"]
    monkeypatch.setattr(kube, "history", lambda *_: "T1 error: old\nT2 \x1b[31mValueError in /pay?card=1234\nT3 done")

    assert logs.quote_problem(kube, [create_restarted()]) == Conclusion("pod backend logged: ValueError in /pay")


@pytest.mark.parametrize(("throttled", "fix"), [(5, ""), (80, "raise the CPU limit of container app")])
def test_only_frequent_throttling_gets_fix(context, monkeypatch, throttled, fix):
    kube = context.kube["aks"]
    pod = create_restarted()
    pod["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "100m"}}
    counters = FileContent("aks", ["nr_periods 100", f"nr_throttled {throttled}"])
    monkeypatch.setattr(kube, "exec", lambda *_: nullcontext(counters))

    assert pods.explain_throttling(kube, [pod]).fix == fix


@pytest.mark.parametrize(
    ("pod", "verdict", "lines"),
    [
        (create_restarted(), "degraded", 1),
        (create_restarted(reason="Completed"), "healthy", 1),
        (create_restarted(age=timedelta(hours=2)), "healthy", 0),
    ],
)
def test_working_path_lists_recent_restarts(pod, verdict, lines):
    found = diagnose(with_pod(pod))

    assert (found.verdict, len(found.recent_changes)) == (verdict, lines)
