"""Test that the exit code, all formats and the metrics agree, for random results and expectations."""

from __future__ import annotations

import csv
import io
import json
import re
import time
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import replace
from xml.etree import ElementTree as ET

import typer
from hypothesis import given
from hypothesis import strategies as st

from meshkit.cli.probe import probe_output
from meshkit.cli.probe.probe_options import Form
from meshkit.probes.control.agent_runs import create_report
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.pod.agent_schedule import create_schedule
from meshkit.probes.pod.live_results import LiveResults
from meshkit.probes.pod.run_command import Collector
from meshkit.probes.probe import Probe, group_expectations
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Sample, Series

NOW = time.time()
DAY = 86400.0
SERIES = (
    Series("aks", "eks", "mesh-probe-eks", "network"),
    Series("aks", "eks", "mesh-probe-eks", "gateway"),
    Series("aks", "shop", "shop", "http"),
)
ALLOWING = ("refused", "loss<1%", "loss<50%", "loss<=100%", "loss>50%")
OTHERS = (
    *("reachable", "p50<100ms", "p99<100ms", "mean<100ms", "max>100ms", "jitter<40ms"),
    *("certificate > 33%", "certificate > 50%", "resolves to 192.0.2.1"),
)
CERTIFICATE = (NOW - 56 * DAY, NOW + 44 * DAY)

SUCCESSES = st.builds(
    Sample,
    rtt_s=st.sampled_from([0.011, 0.503]),
    retransmits=st.sampled_from([0, 0, 0, 1]),
    certificate=st.just(CERTIFICATE),
    answers=st.sampled_from([("192.0.2.1",), ("192.0.2.1", "192.0.2.2"), ("192.0.2.99",)]),
)
FAILURES = st.builds(Sample, reason=st.sampled_from(["refused", "timeout_connect", "http_status", "name_not_found"]))
SAMPLES = st.one_of(st.lists(each, min_size=1, max_size=5) for each in (SUCCESSES, FAILURES, SUCCESSES | FAILURES))
EXPECTATIONS = st.lists(st.sampled_from([*ALLOWING, *OTHERS]), max_size=3, unique=True)
RUNS = st.dictionaries(st.sampled_from(SERIES), st.tuples(EXPECTATIONS, SAMPLES), min_size=1)

Run = Mapping[Series, tuple[Sequence[str], Sequence[Sample]]]


def measure(run: Run) -> tuple[list[Probe], list[Summary]]:
    """Return the probes, and the summaries that an agent sends. Each sample occurs twice, as an alert needs two."""
    probes = []
    collector = Collector(single=True)
    for series, (texts, samples) in run.items():
        probes.append(Probe(str(series), series, TcpTarget("127.0.0.1", 1), expect=tuple(texts)))
        for sample in map(replace, [*samples, *samples]):
            if sample.ok:
                expect.check_answers(sample, texts)
            collector.add(probes[-1], sample)
    return probes, [Summary.from_json(summary.as_json()) for summary in collector.close()]


def evaluate(run: Run, missing: Mapping[str, str]) -> ProbeReport:
    probes, windows = measure(run)
    return create_report("mesh", windows, group_expectations(probes), began=NOW, missing=missing, floors={})


def show(report: ProbeReport, form: Form) -> tuple[int, str, str]:
    """Return the exit code, stdout and stderr."""
    code = 0
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
        try:
            probe_output.show(report, form, None)
        except typer.Exit as ended:
            code = ended.exit_code
    return code, out.getvalue(), err.getvalue()


def shows_failure(form: Form, text: str) -> bool:
    """Return whether a reader of the output concludes that the run failed."""
    if form == "json":
        return not json.loads(text)["succeeded"]
    if form == "junit":
        return any(each.tag in ("failure", "error") for each in ET.fromstring(text).iter())  # noqa: S314 - own output
    if form == "csv":
        return any(row["unmet"] for row in csv.DictReader(io.StringIO(text)))
    if form == "html":
        return re.findall("[✔✘]", text[text.index("<body") :])[0] == "✘"
    return any(line.startswith("✘") for line in text.splitlines())


@given(RUNS, st.sampled_from([{}, {}, {}, {"gke": "connection refused"}]))
def test_all_formats_agree_with_exit_code(run: Run, missing: Mapping[str, str]) -> None:
    report = evaluate(run, missing)
    expected = 3 if missing else int(not report.succeeded)
    for form in ("table", "json", "junit", "csv", "html"):
        code, out, err = show(report, form)
        assert (code, shows_failure(form, out)) == (expected, expected != 0), form
        assert ("✘" in err) == (expected != 0 and form != "table"), form
    last_line = show(report, "table")[1].splitlines()[-1]
    assert report.succeeded or not re.fullmatch(r"\d+ expectations? met", last_line)


@given(RUNS)
def test_failed_probes_fail_the_run_unless_allowed(run: Run) -> None:
    report = evaluate(run, {})
    for series, (texts, _) in run.items():
        summary = report.summaries[series]
        has_failures = summary.failed if texts else summary.is_down
        if has_failures and not set(texts) & set(ALLOWING):
            assert not report.succeeded
            reasons = [each.observed for each in report.unmet if each.summary.series == series]
            assert any(summary.main_reason in text for text in reasons)


@given(RUNS)
def test_metrics_agree_with_report(run: Run) -> None:
    probes, windows = measure(run)
    live = LiveResults("aks")
    live.set_schedule(create_schedule([probe.as_json() for probe in probes]))
    live.add(windows)
    families = {family.name: family.points for family in live.list_families(NOW)}
    points = families["meshkit_probe_expectation_met"]
    unmet = {(dict(labels)["probe"], dict(labels)["expectation"]) for labels, value in points if not value}
    failing = {dict(labels)["probe"]: value for labels, value in families["meshkit_probe_consecutive_failures"]}

    report = evaluate(run, {})

    assert unmet == {(each.summary.series.probe, each.condition) for each in report.verdicts if not each.is_met}
    assert all(failing[series.probe] >= 2 for series in report.silent)
    assert set(live.list_tolerated()) <= report.allowed
