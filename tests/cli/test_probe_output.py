"""Test the output of probe reports in all formats, and the exit codes."""

from __future__ import annotations

import csv
import io
import json
from dataclasses import replace
from pathlib import Path
from typing import cast, get_args
from xml.etree import ElementTree as ET

import pytest
import typer

from meshkit.api import probe_verdicts
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.cli.probe import probe_output
from meshkit.cli.probe.probe_options import Form
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Sample, Series
from meshkit.report.probes import probe_text


def outcome(*, missing: bool = False) -> ProbeReport:
    """Return a report from aks to eks with 70 ms of latency and 10% loss."""
    summary = Summary(Series("aks", "eks", "mesh-probe-eks", "network"), 1_790_000_000.0, 1.0)
    for _ in range(9):
        summary.add(Sample("ok", phases={"connect": 0.07}, rtt_s=0.07, rtt_source="kernel"))
    summary.add(Sample("timeout_connect", "no answer"))
    return ProbeReport(
        "mesh", 1_790_000_000.0, 1_790_000_010.0, (summary,), missing={"gke": "it does not answer"} if missing else {}
    )


LOSS = expect.parse("loss<1%, p50<1s")


@pytest.mark.parametrize("form", get_args(Form))
def test_every_format_contains_results(form: Form, capsys: pytest.CaptureFixture[str]) -> None:
    probe_output.show(outcome(), form, None)
    printed = capsys.readouterr()
    assert printed.err == ""
    if form == "json":
        assert json.loads(printed.out)["series"][0]["failed"] == 1
    elif form == "junit":
        assert ET.fromstring(printed.out).tag == "testsuites"  # noqa: S314 - our own output
    elif form == "csv":
        assert next(csv.DictReader(io.StringIO(printed.out)))["failed"] == "1"
    elif form == "html":
        assert printed.out.lower().startswith("<!doctype html>")
    else:
        assert printed.out.startswith("FROM  TO   SERVICE")
        assert "network 70.0 ms" in printed.out
        assert "! aks to eks/mesh-probe-eks: network: 1 of 10 timeout_connect: no answer\n" in printed.out
        assert printed.out.splitlines()[-1] == "10 samples, 1 failed"


@pytest.mark.parametrize("form", get_args(Form))
def test_unmet_expectation_is_one_line_and_exits_with_1(form: Form, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(typer.Exit) as ended:
        probe_output.show(probe_verdicts.evaluate(outcome(), LOSS), form, None)
    assert ended.value.exit_code == 1
    printed = capsys.readouterr()
    lines = (printed.out if form == "table" else printed.err).splitlines()
    unmet = [line for line in lines if line.startswith("✘")]
    assert len(unmet) == 1
    assert "aks to eks/mesh-probe-eks: network: loss<1% not met: loss 10.00% (95%: " in unmet[0]
    assert (printed.err == "") == (form == "table")


def test_unreachable_datacenter_exits_with_3(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(typer.Exit) as ended:
        probe_output.show(outcome(missing=True), "table", None)
    assert ended.value.exit_code == 3
    assert "✘ gke: no results: it does not answer" in capsys.readouterr().out


def test_met_expectations_exit_with_0(capsys: pytest.CaptureFixture[str]) -> None:
    probe_output.show(probe_verdicts.evaluate(outcome(), expect.parse("loss<50%, p50<1s")), "table", None)
    assert capsys.readouterr().out.splitlines()[-1] == "2 expectations met"


def test_evaluate_keeps_existing_verdicts() -> None:
    before = probe_verdicts.evaluate(outcome(), LOSS)
    assert len(probe_verdicts.evaluate(before, LOSS).verdicts) == 2 * len(before.verdicts)


def test_output_file_replaces_stdout(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "report.html"
    probe_output.show(outcome(), "html", file)
    printed = capsys.readouterr()
    assert file.read_text().lower().startswith("<!doctype html>")
    assert (printed.out, printed.err) == ("", f"wrote {file}\n")


def test_csv_on_stdout_equals_file(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    probe_output.show(outcome(), "csv", tmp_path / "probes.csv")
    probe_output.show(outcome(), "csv", None)
    assert capsysbinary.readouterr().out == (tmp_path / "probes.csv").read_bytes()


def test_later_expectation_allows_failures() -> None:
    report = probe_verdicts.evaluate(outcome(), expect.parse("p50<1s"))
    assert [(each.condition, each.is_met) for each in report.verdicts] == [("p50<1s", True), ("reachable", False)]
    assert probe_verdicts.evaluate(report, expect.parse("loss<50%")).succeeded
    assert probe_verdicts.evaluate_objective(report, 80.0).succeeded


def test_csv_file_has_crlf_line_ends(tmp_path: Path) -> None:
    """Check that newlines are not converted twice (RFC 4180)."""
    file = tmp_path / "probes.csv"
    probe_output.show(outcome(), "csv", file)
    assert file.read_bytes().count(b"\r\n") == file.read_bytes().count(b"\n") == 2


@pytest.mark.parametrize("name", [".", "nowhere/report.html"], ids=["a folder", "a folder that is not there"])
def test_check_file_refuses_unwritable_path(tmp_path: Path, name: str) -> None:
    with pytest.raises(UsageError, match="can't write") as caught:
        probe_output.check_file(tmp_path / name)
    assert caught.value.hint
    probe_output.check_file(tmp_path / "report.html")
    probe_output.check_file(None)
    assert list(tmp_path.iterdir()) == []


def test_write_error_is_meshkit_error(tmp_path: Path) -> None:
    with pytest.raises(MeshkitError, match="Is a directory"):
        probe_output.show(outcome(), "json", tmp_path)


@pytest.mark.parametrize("text", ["fast", "p99<", "loss<1ms", ""])
def test_invalid_expectation_is_usage_error(text: str) -> None:
    with pytest.raises(UsageError, match="--expect: ") as caught:
        probe_verdicts.parse_conditions([text])
    assert "p99<120ms" in caught.value.hint


def test_conditions_of_repeated_options_are_combined() -> None:
    assert [condition.text for condition in probe_verdicts.parse_conditions(["p99<1s, loss<1%", "reachable"])] == [
        "p99<1s", "loss<1%", "reachable",
    ]  # fmt: skip


def test_empty_report_is_rendered_in_every_format() -> None:
    empty = replace(outcome(), windows=())
    for form in get_args(Form):
        assert probe_output.render(empty, cast("Form", form))


def test_consequences_of_broken_layer_are_not_listed() -> None:
    windows = []
    for layer, reason in (("network", "timeout_connect"), ("gateway", "timeout_connect"), ("mesh", "reset")):
        window = Summary(Series("aks", "eks", "mesh-probe-eks", layer), 1_790_000_000.0, 1.0)
        window.add(Sample(reason, "no answer"))
        windows.append(window)
    other = Summary(Series("aks", "eks", "shop", "tcp"), 1_790_000_000.0, 1.0)
    other.add(Sample("refused", "nobody listens"))
    cut = ProbeReport("mesh", 1_790_000_000.0, 1_790_000_001.0, (*windows, other))
    assert [line for line in probe_text.remarks(cut) if line.startswith("✘")] == [
        "✘ aks to eks/mesh-probe-eks: network: 1 of 1 timeout_connect: no answer",
        "✘ aks to eks/shop: tcp: 1 of 1 refused: nobody listens",
    ]
