"""``meshkit probe watch``: show live results of probes."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.cli import terminal
from meshkit.cli.any_clusters import AnyClusters
from meshkit.cli.probe.probe_options import AgentOptions, Rate, Selection

if TYPE_CHECKING:
    from meshkit.api.plain_probes import PlainRun
    from meshkit.probes.probe_report import ProbeReport


def watch(
    *,
    selection: Selection,
    interval: Annotated[str, typer.Option(metavar="TIME", help="Time between two probes (default: 1s).")] = "",
    rate: Rate = None,
    timeout: Annotated[
        str, typer.Option(metavar="TIME", help="Timeout of a probe (default: 3s, or 15s for path).")
    ] = "",
    clusters: AnyClusters,
    agents: AgentOptions,
) -> None:
    """Probe until you press Ctrl-C, and show recent results and the last errors.

    If stdout is not a terminal, the command prints one line per second for each kind of probe.

    \b
    Examples:
      meshkit probe watch
      meshkit probe watch --context aks --context eks
      meshkit probe watch aks eks --layer network --interval 100ms
      meshkit probe watch aks eks/backend
    """
    from meshkit.api import probe_runs
    from meshkit.cli.probe import live_screen
    from meshkit.probes.control import run_warnings
    from meshkit.probes.probe_report import ProbeReport
    from meshkit.probes.specs.probe_request import ProbeRequest, parse_watch_pace

    timing = parse_watch_pace(selection.mechanism, interval=interval, rate=rate, timeout=timeout)
    wanted = ProbeRequest(*selection.ends, **selection.settings)
    now = time.time()
    empty = ProbeReport(
        federation="", began=now, ended=now, windows=(), notes=run_warnings.describe_accuracy(wanted.sources)
    )
    if plain := agents.find_run(clusters, wanted, timing):
        _watch_plain(agents, plain, empty)
        return
    with (
        suppress(KeyboardInterrupt),
        terminal.attend() as caller,
        probe_runs.prepare(caller, clusters.choice, wanted, timing) as (context, spec),
        live_screen.open_view(replace(empty, federation=context.federation.name)) as show,
    ):
        probe_runs.watch(context, spec, show)


def _watch_plain(agents: AgentOptions, plain: PlainRun, empty: ProbeReport) -> None:
    """Probe from clusters without a federation. The view shows ``empty`` until the first results arrive."""
    from meshkit.api import plain_probes
    from meshkit.cli.probe import live_screen, probe_output
    from meshkit.probes.control.agent_runs import RunLength

    with suppress(KeyboardInterrupt), agents.attend() as caller, plain_probes.prepare(caller, plain) as prepared:
        for line in (*prepared.plan.notes, *(f"{name}: skipped: {why}" for name, why in prepared.missing.items())):
            caller.say(line)
        with live_screen.open_view(replace(empty, missing=prepared.missing)) as show:
            outcome = prepared.run(RunLength(), on_windows=show)
        probe_output.show(outcome, "table", None)  # only if all agents have ended
