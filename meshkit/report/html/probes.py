"""Create the HTML page of a probe report."""

from __future__ import annotations

from meshkit.probes.evaluation.layers import LAYERS
from meshkit.probes.evaluation.stats import COARSE, RELATIVE_ERROR
from meshkit.probes.evaluation.summary import LATE_S
from meshkit.probes.probe_report import ProbeReport
from meshkit.report.formatting import count, format_duration, format_error, format_period, format_share
from meshkit.report.html import probe_tables
from meshkit.report.html.components import badge, facts, finding, findings, section, table
from meshkit.report.html.markup import Markup, tag
from meshkit.report.html.matrix import matrix
from meshkit.report.html.outages import list_outages
from meshkit.report.html.page import render_page
from meshkit.report.html.pairs import pairs
from meshkit.report.html.scale import format_clock, format_date
from meshkit.report.probes import budgets
from meshkit.report.probes.remarks import list_problems, summarize


def as_html(report: ProbeReport) -> str:
    """Return a probe report as an HTML page."""
    # Numbers instead of names, because two names could result in the same anchor.
    anchors = {pair: f"pair-{number}" for number, pair in enumerate(report.pairs, 1)}
    if not report.succeeded or report.down:
        mark = "✘"
    elif report.outages:
        mark = "!"
    elif report.pairs:
        mark = "✔"
    else:
        mark = "?"
    problems = [finding(*problem) for problem in list_problems(report)]
    if not all(verdict.is_met for verdict in report.verdicts):
        problems.insert(
            0, finding("✘", "expectations", [f"{summarize(report)}: ", tag("a", "list", href="#expectations")])
        )
    buttons = [tag("button", f"{verb} all", type="button", data_pairs=verb) for verb in ("open", "close")]
    return render_page(
        f"{report.title}: probes, {format_date(report.began)}",
        f"probe report · {format_date(report.began)}",
        f"Federation {report.federation}" if report.federation else "Clusters",
        [badge(mark, summarize(report)), facts(_facts(report))],
        section("Outages", list_outages(report)),
        section("Problems", findings(problems)),
        section("Error budgets", table(*budgets.as_table(report))),
        section("Latency", matrix(report, anchors)) if anchors else None,
        section("Pairs", tag("div", buttons, class_="tools"), pairs(report, anchors)) if anchors else None,
        section("Failures", probe_tables.failures(report)),
        section("Expectations", probe_tables.expectations(report)),
        section("Certificates", probe_tables.certificates(report)),
        section("Agents", probe_tables.agents(report)),
        section("Method", _method(report)),
    )


def _facts(report: ProbeReport) -> dict[str, str]:
    summaries = report.summaries.values()
    sent = sum(s.sent for s in summaries)
    failed = sum(s.failed for s in summaries)
    sources = sorted({source for source, _ in report.pairs})
    found = {
        "time (UTC)": f"{format_clock(report.began)}, for {format_period(report.ended - report.began)}",
        "from": ", ".join(sources) if 0 < len(sources) <= 3 else count(len(sources), report.noun),  # noqa: PLR2004
        "probed": f"{count(len(report.pairs), 'pair')}, {len(summaries):,} series",
        "samples": f"{sent:,}, {format_share(failed / sent)} failed" if sent else "none",
    }
    medians = [median for summary in summaries if (median := summary.median_s) is not None]
    if medians:
        found["p50"] = f"{format_duration(min(medians))} to {format_duration(max(medians))}"
    return found


def _method(report: ProbeReport) -> Markup:
    """Return explanations of the terms on the page."""
    error = format_error(max((summary.rtt_error_s for summary in report.summaries.values()), default=0.0))
    terms = {
        "Latency": "Round-trip time. For HTTP and gRPC, and if no round-trip time was measured, latency is the sum of "
        "all phases of a probe.",
        "Timed by": "The kernel, the prober (user), or the sum of all phases (phases).",
        "Precision": f"Maximum measurement error of a round-trip time. In this report, the error is at most {error}. "
        f"Quantiles have an additional error of up to {format_share(RELATIVE_ERROR)}, or "
        f"{format_share(COARSE * RELATIVE_ERROR)} for older results of scheduled probes.",
        "Loss": "Share of probes that failed, or succeeded only after a TCP retransmission. "
        "The likely loss contains the true loss with a confidence of 95% (Wilson score interval).",
        "Jitter": "Mean difference of consecutive latencies (RFC 3393).",
        "Late, unhealthy": f"Probes are late if they start over {format_duration(LATE_S)} after their due time. "
        "Agents that often start probes late or skip them are unhealthy. Their samples are marked * and don't affect "
        "whether a target is reported as down.",
        "Path down, target down": "If only some agents reach a target, the path is down. If several agents "
        "probe the target and none reaches it, the target is down.",
        "Light in fiber": "Minimum possible round-trip time between the regions.",
    }
    if report.links and not report.federation:
        terms["Layer network"] = "TCP connection to the agent in the other cluster."
    elif report.links:
        terms |= {f"Layer {name}": f"{text}." for name, text in LAYERS.items()}
    return tag("dl", [tag("div", tag("dt", term), tag("dd", text)) for term, text in terms.items()], class_="method")
