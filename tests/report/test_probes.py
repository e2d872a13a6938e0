"""Test the output of probe reports as tables, remarks, JSON, JUnit, CSV and live view."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Callable
from dataclasses import replace
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console

from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.connection_layers import GATEWAY, MESH, NETWORK, RPC
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport, TargetStatus
from meshkit.probes.sample import Sample, Series
from meshkit.report import formatting, probes
from meshkit.report.html.probe_page import as_html
from meshkit.report.probes.probe_formats import CSV_COLUMNS, FORMULA
from report.probe_reports import BEGAN, NAMES, TROUBLES, create_report, report_with_refusal, report_with_text

EMPTY = ProbeReport("mesh", BEGAN, BEGAN, ())
TROUBLED = replace(
    create_report(
        NAMES[:3],
        windows=3,
        each=4,
        faults={
            ("aks", "eks", MESH): TROUBLES["aks", "eks", MESH],
            ("gke", "eks", GATEWAY): ("tls_expired", "certificate has expired", range(3)),
            ("gke", "eks", RPC): ("timeout_processing", "", range(3)),
            ("gke", "eks", MESH): ("closed", "", range(3)),
            ("eks", "aks", NETWORK): ("timeout_connect", "", range(1, 2)),
        },
        late=("eks",),
        missing={"gke": "its API server does not answer"},
    ),
    notes=("the region of gke is unknown",),
)


def test_tables_and_remarks_match_golden_file(golden: Callable[[str, str], None]) -> None:
    tables = ["  ".join(row) for columns, rows in probes.as_tables(TROUBLED, links=True) for row in (columns, *rows)]
    golden("probes.txt", "\n".join([*tables, "", *probes.remarks(TROUBLED), ""]))


def test_machine_readable_formats_match_golden_files(golden: Callable[[str, str], None]) -> None:
    small = replace(TROUBLED, windows=TROUBLED.windows[6:12], verdicts=TROUBLED.verdicts[4:8])
    golden("probes.json", json.dumps(probes.as_json(small), indent=2, ensure_ascii=False) + "\n")
    golden("probes-junit.xml", probes.as_junit(small) + "\n")
    golden("probes.csv", probes.as_csv(small).replace("\r\n", "\n"))


def test_live_view_matches_golden_file(golden: Callable[[str, str], None]) -> None:
    output = io.StringIO()
    Console(width=120, file=output, color_system=None).print(probes.live(TROUBLED))
    golden("probes-live.txt", output.getvalue())


@pytest.mark.parametrize("form", [probes.as_json, probes.as_junit, probes.as_csv, probes.live, as_html])
def test_report_without_samples(form: Callable[[ProbeReport], object]) -> None:
    assert form(EMPTY)


def test_tables_without_samples() -> None:
    ((columns, rows),) = probes.as_tables(EMPTY, links=True)
    assert (len(columns), list(rows), list(probes.remarks(EMPTY))) == (13, [], ["no samples"])


@pytest.mark.parametrize("links", [False, True])
def test_table_of_links_is_optional(*, links: bool) -> None:
    assert len(list(probes.as_tables(TROUBLED, links=links))) == 1 + links


@pytest.mark.parametrize(
    ("faults", "line"),
    [
        ({}, "network 138 ms, gateway 138 ms, rpc ok, mesh +"),
        ({NETWORK: "refused"}, "✘ network refused, gateway 138 ms, rpc ok, mesh 1"),
        (
            {GATEWAY: "tls_expired", RPC: "closed", MESH: "closed"},
            "network 138 ms, ✘ gateway tls_expired, rpc closed, mesh",
        ),
        ({MESH: "denied"}, "network 138 ms, gateway 138 ms, rpc ok, ✘ mesh denied"),
    ],
)
def test_first_broken_layer_is_marked(faults: dict[str, str], line: str) -> None:
    failing = {("aks", "eks", layer): (why, "", range(2)) for layer, why in faults.items()}
    _, (_, rows) = probes.as_tables(create_report(windows=2, faults=failing), links=True)
    assert rows[0][2].startswith(line)
    assert rows[0][2].count("✘") == (1 if faults else 0)


def test_layer_without_samples_is_not_broken() -> None:
    series = Series("aks", "eks", "gateway", NETWORK)
    report = ProbeReport("mesh", BEGAN, BEGAN, (Summary(series, BEGAN, 60, skipped=3),))
    _, (_, rows) = probes.as_tables(report, links=True)
    assert rows[0][2] == "network not probed"
    assert "3 probes skipped" in next(iter(probes.remarks(report)))
    assert probes.as_json(report)["links"][0]["layers"] == {"network": None}
    assert "no samples" in as_html(report)


def test_remarks_list_answers() -> None:
    window = Summary(Series("aks", "db", "db", "path"), BEGAN, 1.0)
    window.add(Sample("ok", answers=("1 10.0.0.1 0.2 ms", "2 *", "a\nb")))
    line = next(iter(probes.remarks(replace(EMPTY, windows=(window,)))))
    assert line == "= aks to db: path: 1 10.0.0.1 0.2 ms, 2 *, a?b"


def test_remarks_tell_path_from_target() -> None:
    states = ("path down", "target down", "unknown", "up")
    statuses = tuple(TargetStatus("eks", "gateway", "network", state, ("aks",)) for state in states)
    assert list(probes.remarks(replace(EMPTY, target_statuses=statuses)))[:-1] == [
        "✘ eks: network: path down: unreachable from aks, but reachable from other agents",
        "✘ eks: network: target down: unreachable from all agents with usable results (aks)",
        "✘ eks: network: path or target down: unreachable from aks, and no other agent has usable results",
    ]


def test_remarks_group_layers_with_same_status() -> None:
    down = [TargetStatus("eks", "mesh-probe-eks", layer, "target down", ("aks", "gke")) for layer in (MESH, NETWORK)]
    path = TargetStatus("eks", "mesh-probe-eks", GATEWAY, "path down", ("aks",))
    shop = TargetStatus("eks", "shop", "tcp", "path down", ("aks",))
    up = TargetStatus("aks", "mesh-probe-aks", MESH, "up")
    assert list(probes.remarks(replace(EMPTY, target_statuses=(*down, path, shop, up))))[:-1] == [
        "✘ eks: network, mesh: target down: unreachable from all agents with usable results (aks, gke)",
        "✘ eks: gateway: path down: unreachable from aks, but reachable from other agents",
        "✘ eks/shop: tcp: path down: unreachable from aks, but reachable from other agents",
    ]


def test_json_keys() -> None:
    found = probes.as_json(report_with_text("x"))
    assert list(found) == [
        *("federation", "began", "ended", "succeeded", "outages", "series", "links", "expectations"),
        *("target_statuses", "unhealthy", "missing", "notes"),
    ]
    (series,) = found["series"]
    assert series.keys() - series["windows"][0] == {"from", "to", "service", "probe", "agent_unhealthy", "windows"}
    assert series["latency_s"]["p50_s"] == pytest.approx(0.01, rel=0.01)
    assert (series["sent"], series["loss"], found["succeeded"]) == (2, 0.5, False)


@given(st.text())
def test_junit_is_well_formed(text: str) -> None:
    root = ET.fromstring(probes.as_junit(report_with_text(text)).encode())  # noqa: S314 - our own output
    assert [(suite.get("tests"), suite.get("failures"), suite.get("errors")) for suite in root] == [
        ("2", "2", "0"),
        ("1", "0", "1"),
    ]


@given(st.text(alphabet=st.one_of(st.sampled_from('=+-@\t\r\n",; \uff1d'), st.characters()), min_size=1))
def test_csv_has_no_formulas(text: str) -> None:
    written = probes.as_csv(report_with_text(text))
    heading, *rows = csv.reader(io.StringIO(written, newline=""), strict=True)
    assert tuple(heading) == CSV_COLUMNS
    assert [len(row) for row in rows] == [len(CSV_COLUMNS)] * 2  # the series, and the missing datacenter
    assert not any(cell.startswith(FORMULA) for row in rows for cell in row)
    assert written.count("\n") == written.count("\r\n") == 3


@given(st.text())
def test_foreign_text_stays_on_one_line(text: str) -> None:
    report = report_with_text(text)
    lines = [
        *probes.remarks(report), *probes.live(report).notes, json.dumps(probes.as_json(report), ensure_ascii=False)
    ]  # fmt: skip
    lines += [cell for _, rows in probes.as_tables(report, links=True) for row in rows for cell in row]
    assert all(line.isprintable() and line.encode() is not None for line in lines)


def test_live_view_lists_last_failure_of_each_series() -> None:
    report = create_report(
        faults={("aks", "eks", MESH): ("denied", "", range(30)), ("eks", "aks", RPC): ("closed", "", range(2))}
    )
    assert [line.split("  ")[1].split(":")[0] for line in probes.live(report).notes] == [
        "aks to eks/mesh-probe-eks",
        "eks to aks/consul",
    ]


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (None, "-"),
        (0.000028, "28 µs"),
        (0.0009996, "1.0 ms"),
        (0.0704, "70.4 ms"),
        (0.09996, "100 ms"),
        (0.2151, "215 ms"),
        (0.9996, "1.00 s"),
        (1.25, "1.25 s"),
    ],
)
def test_format_duration(seconds: float | None, text: str) -> None:
    assert formatting.format_duration(seconds) == text


@pytest.mark.parametrize(("seconds", "text"), [(30, "30 s"), (1800, "30 min"), (9000, "2.5 h"), (604800, "7 d")])
def test_format_period(seconds: float, text: str) -> None:
    assert formatting.format_period(seconds) == text


@pytest.mark.parametrize(("value", "text"), [(None, "-"), (0, "0%"), (0.001, "0.10%"), (0.137, "13.7%"), (1, "100%")])
def test_format_share(value: float | None, text: str) -> None:
    assert formatting.format_share(value) == text


def test_expected_refusal_is_no_loss() -> None:
    refused = report_with_refusal()
    (row,) = (row for row in next(iter(probes.as_tables(refused, links=False)))[1] if row[2] == "shop")
    assert row[4:7] == ("3", "refused", "-")
    view = probes.live(refused)
    assert view.notes == ()
    assert ", 0 failed" in view.title
    assert ("aks", "eks", "intention frontend", "-", "-", "refused", "") in view.tables[1][1]


def test_missing_refusal_is_unmet_expectation() -> None:
    window = Summary(Series("aks", "eks", "shop", "intention frontend"), BEGAN, 60.0)
    window.add(Sample("ok", "", {"connect": 0.01}, 0.01, "kernel", 2e-5))
    passing = replace(EMPTY, windows=(window,), verdicts=expect.evaluate(window, expect.parse("refused")))
    (row,) = next(iter(probes.as_tables(passing, links=False)))[1]
    assert row[5] == "0%"
    assert "✘ aks to eks/shop: intention frontend: refused not met: 1 of 1 succeeded" in list(probes.remarks(passing))


def test_remarks_tell_wrong_answer_from_no_answer() -> None:
    def describe(probe: str, reason: str) -> str:
        window = Summary(Series("aks", "shop", "shop", probe), BEGAN, 1.0)
        window.add(Sample(reason))
        status = TargetStatus("shop", "shop", probe, "unknown", ("aks",))
        return list(probes.remarks(replace(EMPTY, windows=(window,), target_statuses=(status,))))[-2]

    assert describe("http", "http_status") == "✘ shop: http: reachable from aks, but the answer is wrong"
    assert describe("dns", "name_not_found") == "✘ shop: dns: reachable from aks, but the answer is wrong"
    assert "unreachable from aks" in describe("http", "name_not_found")
    assert "connects from aks, but gets no complete answer" in describe("http", "timeout_processing")


def test_target_whose_probes_were_all_skipped_fails():
    summary = Summary(Series("aks", "shop", "shop", "http"), BEGAN, 1.0, skipped=3)
    report = replace(EMPTY, windows=(summary,))
    assert not report.succeeded
    assert '<failure message="no samples"' in probes.as_junit(report)
    assert "no samples" in as_html(report)


def test_junit_names_unhealthy_agent():
    summary = Summary(Series("aks", "shop", "shop", "http"), BEGAN, 1.0)
    summary.add(Sample())
    report = replace(EMPTY, windows=(summary,), unhealthy={"aks": "9 skipped"})
    assert "the agent is unhealthy: 9 skipped" in probes.as_junit(report)
