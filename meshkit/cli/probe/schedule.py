"""``meshkit probe schedule``: run probes on a schedule in all clusters."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base import denials
from meshkit.base.process import invocation
from meshkit.cli import console, outcomes, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.probe.probe_options import AgentOptions, By
from meshkit.cli.shared_options import AnyClusters, ChangeOptions, Output, Yes

if TYPE_CHECKING:
    from meshkit.api.plain_clusters import ClusterChoice
    from meshkit.probes.control.schedule_release import InstalledSchedule

app = App(name="schedule", invoke_without_command=True)


@dataclass(frozen=True)
class ScheduleOptions(ChangeOptions):
    """Options for the schedule to install."""

    file: Annotated[
        str,
        typer.Option(
            "--file", "-f", metavar="FILE", help="probes.yaml, or - for stdin (default: probe all layers every 20s)."
        ),
    ] = ""
    values: Annotated[
        str,
        typer.Option(
            metavar="FILE",
            help="Values of the mesh-probe chart for agents without a federation, such as monitoring "
            "(default: the installed values).",
        ),
    ] = ""
    by: By = None


@app.callback()
def schedule(
    call: typer.Context,
    *,
    options: ScheduleOptions,
    clusters: AnyClusters,
    agents: AgentOptions,
) -> None:
    """Run probes on a schedule in all clusters. This replaces the current schedule.

    Agents run probes with an interval below 5 minutes, and CronJobs run all other probes. The command shows the
    schedule before you confirm. To see the results, run meshkit probe results.

    Clusters without a federation get an agent. For probes between them, each agent also gets a load balancer, unless
    you use --via pods.

    With --by, the entries also run from an agent on every node, if they can. The key by does this for one entry.

    \b
    Examples:
      meshkit probe schedule
      meshkit probe schedule -f probes.yaml --yes
      meshkit probe schedule --tag env=prod --values monitoring.yaml
      meshkit probe schedule --by node
      meshkit probe schedule list
      meshkit probe schedule test
      meshkit probe schedule delete

    \b
    A probes.yaml:
      probes:
        - name: clouds
          layers: all                # or a list: [network, gateway, rpc, mesh]
          from: [aks]                # default: all datacenters
          to: [eks]
          every: 10s
          timeout: 3s
          expect: p99<120ms, loss<0.1%
        - name: backend
          service: backend
          expect: reachable
        - name: database
          tcp: {host: db.internal.example, port: 5432}
          from: [eks]
          every: 5m
        - name: shop
          http:
            url: https://shop.example/health
            auth: {bearer: {secret: shop-probe, key: token}}
            checks: [{json: status, equals: up}]
          expect: certificate > 14d
          labels: {team: payments}
      webhook:                       # optional: a message when an outage begins and ends
        url: {secret: probe-webhook, key: url}
        format: slack                # or alertmanager
    """
    if not call.invoked_subcommand:
        _install(options, clusters, agents)


def _install(options: ScheduleOptions, clusters: AnyClusters, agents: AgentOptions) -> None:
    from meshkit.api import plain_schedules, probe_schedules
    from meshkit.probes.plain.plain_settings import refuse_in_federation

    by = options.by or ""
    if choice := clusters.find_plain():
        with agents.attend() as caller:
            plan = plain_schedules.plan_schedule(caller, choice, options.file, options.values, agents.settings, by=by)
            if not options.dry_run:
                plain_schedules.install_schedule(caller, plan)
        number = len(plan.wanted)
        names = tuple(plan.releases)
    else:
        agents.settings.require_defaults()
        refuse_in_federation(values=options.values)
        with terminal.attend(yes=agents.yes) as caller:
            result = probe_schedules.schedule(caller, clusters.choice, options.file, by=by, dry_run=options.dry_run)
        number = len(result.changes)
        names = result.datacenters
    what = f"{'1 entry' if number == 1 else f'{number} entries'} in {', '.join(names)}"
    command = "meshkit probe results --by node" if by else "meshkit probe results"
    done = f"scheduled {what}; to see the results, {_suggest(command, choice)}"
    text = f"would schedule {what}" if options.dry_run else done
    outcomes.print_outcome(options, text, changed=True, entries=number, clusters=names)


def _suggest(command: str, choice: ClusterChoice | None) -> str:
    return invocation.complete_hint(f"run {command} {choice.options if choice else ''}".rstrip())


@app.command(name="list")
def list_(*, clusters: AnyClusters, output: Output = "table") -> None:
    """List the scheduled probes of all clusters.

    \b
    Examples:
      meshkit probe schedule list
      meshkit probe schedule list --output json
    """
    from meshkit.report.probes import schedule_formats

    choice = clusters.find_plain()
    found, names = _read_schedules(clusters, choice)
    missing = [name for name in names if name not in found]
    if output == "json":
        console.print_json({name: schedule_formats.as_json(one.wanted) for name, one in found.items()})
        return
    if not found:
        typer.echo(f"found no schedule; to create one, {_suggest('meshkit probe schedule', choice)}")
        return
    merged = schedule_formats.merge_rows({name: one.wanted for name, one in found.items()})
    console.print_table((*schedule_formats.COLUMNS, "in"), [(*row, place) for row, place in merged])
    for text in dict.fromkeys(
        schedule_formats.describe_webhook(one.outages.webhook) for one in found.values() if one.outages.webhook
    ):
        typer.echo(text)
    if missing:
        noun = "clusters" if choice else "datacenters"
        typer.echo(f"{noun} that are unreachable or have no schedule: {', '.join(missing)}")


def _read_schedules(
    clusters: AnyClusters, choice: ClusterChoice | None
) -> tuple[dict[str, InstalledSchedule], list[str]]:
    """Return the schedules by cluster, and the names of all clusters."""
    from meshkit.probes.control import schedule_release

    if choice:
        with terminal.attend() as caller, denials.explain():
            connected = choice.connect_to_agents(caller)
            return schedule_release.read_schedules(connected.session), [each.name for each in connected.clusters]
    with clusters.read() as opened:
        return schedule_release.read_schedules(opened), [each.name for each in opened.clusters]


@app.command(name="test")
def send_test(*, clusters: AnyClusters) -> None:
    """Send a test message to the schedule's webhook from each cluster.

    \b
    Examples:
      meshkit probe schedule test
      meshkit probe schedule test --tag env=prod
    """
    from meshkit.api import plain_schedules

    if choice := clusters.find_plain():
        with terminal.attend() as caller:
            names = plain_schedules.send_test(caller, choice)
    else:
        names = clusters.mesh().send_test_notification()
    typer.echo(f"the webhook accepted a test message from {', '.join(names)}")


@app.command()
def delete(
    *,
    purge: Annotated[
        bool, typer.Option("--purge", help="Also delete the results, in clusters without a federation.")
    ] = False,
    change: ChangeOptions,
    yes: Yes = False,
    clusters: AnyClusters,
) -> None:
    """Delete the schedule and its intentions in all clusters. Existing results stay.

    In clusters without a federation, this also deletes the agents and their load balancers.

    \b
    Examples:
      meshkit probe schedule delete
      meshkit probe schedule delete --tag env=prod --purge
    """
    from meshkit.api import plain_schedules
    from meshkit.probes.plain.plain_settings import refuse_in_federation

    if choice := clusters.find_plain():
        with AgentOptions(yes=yes).attend() as caller:
            existed = plain_schedules.delete_schedule(caller, choice, purge=purge, dry_run=change.dry_run)
    else:
        refuse_in_federation(purge=purge)
        existed = clusters.mesh(yes=yes).delete_probe_schedule(dry_run=change.dry_run)
    outcomes.print_deletion(change, "the schedule", "found no schedule", existed=existed)
