"""``meshkit probe results``: show the results of scheduled probes."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.base import denials
from meshkit.base.errors import UsageError
from meshkit.cli import terminal
from meshkit.cli.probe.probe_options import By, Details, ReportOptions
from meshkit.cli.shared_options import AnyClusters

SINCE = "24h"


def results(
    *,
    since: Annotated[
        str, typer.Option(metavar="TIME", help="Maximum age of the results, such as 30m, 24h or 7d.")
    ] = SINCE,
    slo: Annotated[
        str | None,
        typer.Option(
            metavar="PERCENT", help="Objective for the share of successful probes and real requests, such as 99.9."
        ),
    ] = None,
    by: By = None,
    details: Details = False,
    report: ReportOptions,
    clusters: AnyClusters,
) -> None:
    """Show the outages and the results of scheduled probes from all clusters. The command changes nothing.

    Each outage has its start and end, its paths, the lowest failing layer, and what changed nearby. Callers'
    failing requests to exposures and exports are outages too. Without --slo, the exit code is 1 while they last.

    The exit code is 1 if an expectation isn't met, or if a probe has failed and loss, refused or --slo doesn't allow
    that. Without expectations, the exit code is 1 if a path is down now, or if a probe has failed every time between
    one source and one destination. The exit code is 3 if a datacenter is unreachable. That datacenter's agents keep
    their results, so you can read them later.

    --slo shows the availability, the remaining error budget and the time that wasn't measured. It does so for each
    probe, and for the real requests from each cluster to each exposure or export. If an availability is below the
    objective, the exit code is 1.

    --by shows the latest results of a schedule that probes from every node.

    \b
    Examples:
      meshkit probe results
      meshkit probe results --tag env=prod --since 30d --slo 99.9
      meshkit probe results --by node
      meshkit probe results --since 7d --output html --write week.html
      meshkit probe results --since 1h --expect 'p99<120ms, loss<0.1%' --output junit
    """
    from meshkit.api import node_probes, plain_schedules, probe_verdicts
    from meshkit.cli.probe import probe_output
    from meshkit.probes.evaluation.slo import parse_objective

    probe_output.check_file(report.file)
    percent = parse_objective(slo)
    if by and (since != SINCE or slo):
        hint = "remove --since and --slo. Prometheus can keep the history of the nodes' metrics"
        raise UsageError("--by shows only the latest results", hint=hint)
    choice = clusters.find_plain()
    if by:
        with terminal.attend() as caller, denials.explain():
            latest = node_probes.read_latest(caller, choice or clusters.choice, by, report.expect)
        probe_output.show_nodes(latest, report, details=details)
        return
    if choice:
        with terminal.attend() as caller, denials.explain():
            outcome = plain_schedules.read_results(caller, choice, since, report.expect)
    else:
        outcome = clusters.mesh().probe_results(since=since, expect=report.expect)
    outcome = probe_verdicts.evaluate_objective(outcome, percent)
    probe_output.show(outcome, report.output, report.file, details=details or percent is None)
