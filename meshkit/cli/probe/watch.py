"""``meshkit probe watch``: show live results of probes."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated

import typer

from meshkit.cli.probe.probe_options import AgentOptions, Rate, Selection
from meshkit.cli.shared_options import AnyClusters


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
    from meshkit.cli.probe import live_screen, probe_output
    from meshkit.probes.specs.probe_request import ProbeRequest, RunRequest, parse_watch_pace

    timing = parse_watch_pace(selection.mechanism, interval=interval, rate=rate, timeout=timeout)
    request = RunRequest(ProbeRequest(*selection.ends, **selection.settings), timing)
    with (
        suppress(KeyboardInterrupt),
        agents.attend() as caller,
        probe_runs.prepare(caller, clusters.any_choice, request, agents.settings) as (prepared, _),
    ):
        for line in (*prepared.plan.notes, *(f"{name}: skipped: {why}" for name, why in prepared.missing.items())):
            caller.say(line)
        outcome = live_screen.show_run(prepared)
        probe_output.show(outcome, "table", None)  # only if all agents have ended
