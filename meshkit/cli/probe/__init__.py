"""``meshkit probe``: measure connectivity and latency. Each subcommand has its own module."""

from __future__ import annotations

from meshkit.cli.command_classes import App
from meshkit.cli.probe import bandwidth, import_, matrix, results, run, schedule, watch

app = App(name="probe", help="Measure connectivity and latency between services and clouds, once or on a schedule.")
app.command(short_help="Probe clusters, a service or any address.")(run.run)
app.command(short_help="Show latency and loss between all pairs of clusters.")(matrix.matrix)
app.command(short_help="Measure the throughput between two clusters.")(bandwidth.bandwidth)
app.command(short_help="Show live results until you press Ctrl-C.")(watch.watch)
app.command(short_help="Show the results of scheduled probes.")(results.results)
app.command(name="import", short_help="Convert the configuration of blackbox_exporter.")(import_.import_)
app.add_typer(schedule.app, short_help="Run probes on a schedule in all clusters.")
