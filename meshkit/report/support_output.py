"""Create the reports and the index page of a support bundle.

The reports are the output of ``status``, ``check`` and ``check --deep``, the results of scheduled probes, and the
recorded requests. The index shows the problems and lists the files, so that a reader without access to the clusters
knows where to start.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any

from meshkit.base.model.federation_state import WORST_FIRST
from meshkit.diagnosis.support.bundle_content import Bundle, File
from meshkit.report import check_output, probes, status_output, trace_output, traffic_output
from meshkit.report.formatting import count, format_period
from meshkit.report.html.markup import Markup, badge, bullets, facts, finding, findings, render_page, section, tag
from meshkit.report.html.probe_page import as_html


def create_reports(bundle: Bundle) -> Iterator[File]:
    """Yield the output of ``status``, ``check`` and ``check --deep``, the probes' results and the requests as files."""
    if bundle.state:
        yield File("status.json", "output of meshkit status", _json(status_output.as_json(bundle.state)))
        yield File("checks.txt", "output of meshkit check", check_output.as_text(bundle.state.checks) + "\n")
        yield File("checks.json", "output of meshkit check as data", _json(check_output.as_json(bundle.state.checks)))
    if bundle.examination:
        yield File(
            "doctor.txt", "output of meshkit check --deep", trace_output.issues_as_text(bundle.examination) + "\n"
        )
        yield File(
            "doctor.json",
            "output of meshkit check --deep as data",
            _json(trace_output.issues_as_json(bundle.examination)),
        )
    if bundle.outcome:
        yield File("probes.html", "results of scheduled probes", as_html(bundle.outcome))
        yield File("probes.json", "results of scheduled probes as data", _json(probes.as_json(bundle.outcome)))
    if bundle.requests:
        title = "output of meshkit traffic --requests, without URL paths"
        yield File("requests.json", title, _json(traffic_output.requests_as_json(bundle.requests)))


def _json(value: Any) -> str:
    return json.dumps(value, indent=2, ensure_ascii=False) + "\n"


def create_index(bundle: Bundle, files: Sequence[File], redacted: Mapping[str, int]) -> str:
    """Return the HTML index page of a support bundle. ``redacted`` contains the number of removed secrets by kind."""
    problems = list(_problems(bundle))
    if bundle.examination is None and bundle.state is None:
        verdict = badge("?", "can't read any cluster")
    elif problems:
        verdict = badge("✘", count(len(problems), "problem"))
    else:
        verdict = badge("✔", "no problems found")
    summary = facts(
        {
            "created (UTC)": f"{bundle.made_at:%Y-%m-%d %H:%M:%S}",
            "logs and events": f"last {format_period(bundle.since_s)}",
            "files": f"{len(files):,}",
            "redacted secrets": f"{sum(redacted.values()):,}",
        }
    )
    note = "Review the files before you share them. They contain names, addresses and logs."
    return render_page(
        f"{bundle.federation}: support bundle",
        "support bundle",
        f"Federation {bundle.federation}",
        [verdict, summary, tag("p", note, class_="soft")],
        section("Problems", findings(problems)),
        section("Data that could not be read", bullets([tag("b", gap.place), f": {gap.why}"] for gap in bundle.gaps)),
        section("Files", *_folders(files)),
        section("Redacted secrets", bullets(f"{kind}: {number:,}" for kind, number in sorted(redacted.items()))),
    )


def _problems(bundle: Bundle) -> Iterator[Markup]:
    """Yield the issues that ``check --deep`` found, or else the checks that did not pass, most severe first."""
    if bundle.examination:
        for each in bundle.examination.issues:
            if each.severity != "note":
                where = f"{each.datacenter}: " if each.datacenter else ""
                yield finding(trace_output.SIGNS[each.severity], f"{where}{each.fact}", each.text, each.fix)
        if not bundle.examination.is_complete:
            for name, why in bundle.examination.unavailable:
                yield finding("?", f"could not check {name}", why)
        return
    results = bundle.state.checks if bundle.state else ()
    for verdict in WORST_FIRST:
        for result in results:
            if result.verdict == verdict:
                yield finding(check_output.SIGNS[verdict], result.check, result.detail, result.hint)


def _folders(files: Sequence[File]) -> Iterator[Markup]:
    ordered = sorted(files, key=lambda file: file.path.rpartition("/"))
    for folder, group in groupby(ordered, key=lambda file: file.path.rpartition("/")[0]):
        links = [(tag("a", file.path.rpartition("/")[2], href=f"./{file.path}"), file.title) for file in group]
        rows = [tag("li", link, " ", tag("small", title)) for link, title in links]
        heading = tag("summary", f"{folder or 'reports'} ", tag("small", count(len(rows), "file")))
        yield tag("details", heading, tag("ul", rows), class_="card folder", open=not folder)
