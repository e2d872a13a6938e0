"""``meshkit capture``: show connections through a mesh gateway, live or from a file.

While a capture runs, a terminal shows the result so far as a table, and a log gets progress events.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Self

import typer

from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Observer, Progress, ignore
from meshkit.cli import completion, console, output_filter
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation, Output
from meshkit.diagnosis.capture.capture_container import TASK
from meshkit.diagnosis.capture.capture_session import Result
from meshkit.diagnosis.capture.pcap_files import CaptureWriter

if TYPE_CHECKING:
    from meshkit.diagnosis.capture.live_capture import Outcome

app = App()
MIN_S = 0.1
MAX_S = 86_400.0


@dataclass(frozen=True)
class CaptureOptions:
    """Arguments and options that define what to capture or read, and where to write the packets."""

    datacenter: Annotated[
        str,
        typer.Argument(
            metavar="[DATACENTER]",
            help="Datacenter whose mesh gateway traffic is captured.",
            autocompletion=completion.datacenters,
        ),
    ] = ""
    gateway: Annotated[bool, typer.Option("--gateway", help="Capture at the mesh gateways (default).")] = False
    pod: Annotated[str, typer.Option("--pod", metavar="POD", help="Gateway pod to capture at (default: all).")] = ""
    ports: Annotated[
        list[int],
        typer.Option(
            "--port",
            metavar="PORT",
            min=1,
            max=65535,
            help="Port to capture in addition to the gateways' ports, such as 20000 for sidecars. Repeatable.",
        ),
    ] = field(default_factory=list)
    sni: Annotated[
        str, typer.Option(metavar="GLOB", help="Pattern for the requested SNI, such as 'backend.*' (default: any).")
    ] = ""
    duration: Annotated[
        str, typer.Option("--for", metavar="TIME", help="Duration of the capture, such as 30s (default: until Ctrl-C).")
    ] = ""
    count: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Number of packets after which the capture ends.")
    ] = None
    write: Annotated[
        Path | None,
        typer.Option("--write", "-w", metavar="FILE", help="pcap file to write, with headers and TLS hellos only."),
    ] = None
    force: Annotated[bool, typer.Option("--force", help="Overwrite an existing file.")] = False
    read: Annotated[
        Path | None,
        typer.Option("--read", "-r", metavar="FILE", help="pcap or pcapng file to read instead of capturing."),
    ] = None
    image: Annotated[
        str, typer.Option(metavar="IMAGE", help="Container image with Python 3.11+ (default: the probe agent's image).")
    ] = ""


@app.command()
def capture(
    *,
    options: CaptureOptions,
    connections: Annotated[
        bool,
        typer.Option("--details", help="Also list each connection. JSON output always contains them."),
    ] = False,
    output: Output = "table",
    federation: ExistingFederation,
) -> None:
    """Show connections through a mesh gateway, with their destinations and TCP metrics.

    The capture runs in an ephemeral container with NET_RAW in the gateway's pod. The container ends ten minutes after
    the last capture. Kubernetes lists the container until the pod is deleted, because ephemeral containers can't be
    removed. The command never captures payloads.

    "in" are connections to the gateway, and "out" are connections from it. A request between two services uses one "in"
    and one "out" connection. Round-trip times are those of TCP handshakes. With --sni, the output contains only
    connections that start during the capture, because the SNI is in their first packets.

    The proxies of exposures and exports reuse their connections, and name only the serving namespace in the SNI. So a
    client's new connection usually causes no handshake, and its packets count as "opened before the capture".

    \b
    Examples:
      meshkit capture aks
      meshkit capture aks --for 30s -w aks.pcap
      meshkit capture aks --sni 'backend.*' --details
      meshkit capture aks --for 1m --output json | jq '.destinations[] | {destination, states}'
      meshkit capture --read aks.pcap --details
    """
    _check(options)
    from meshkit.base.config import units
    from meshkit.diagnosis.capture import live_capture

    for_s = units.parse_duration_option("--for", options.duration, MIN_S, MAX_S) if options.duration else None
    writer = CaptureWriter(options.write, force=options.force, directions=not options.read) if options.write else None
    if writer:
        writer.check()
    if options.read:
        result, failures = live_capture.read(options.read, options.sni, options.ports, writer, options.count or 0)
    else:
        result, failures = _capture_live(options, federation, for_s, writer)
    show_result(result, output, connections=connections)
    raise_errors(failures)


def _capture_live(
    options: CaptureOptions, federation: ExistingFederation, for_s: float | None, writer: CaptureWriter | None
) -> Outcome:
    from meshkit.diagnosis.capture import live_capture
    from meshkit.diagnosis.capture.capture_container import find_capture_target
    from meshkit.diagnosis.capture.capture_session import CaptureSession
    from meshkit.diagnosis.capture.live_capture import Capture
    from meshkit.mesh.federation.context import find_datacenter

    with federation.open() as opened:
        dc = find_datacenter(opened, options.datacenter)
        target = find_capture_target(opened, dc, options.ports, options.image, options.pod)
        session = CaptureSession(
            source=dc.name, sni=options.sni, ports=target.ports, writer=writer, count=options.count or 0
        )
        with ProgressView(opened.observe, dc.name) as view:
            return live_capture.run(Capture(opened, target, session), for_s, writer, view)


def _check(options: CaptureOptions) -> None:
    """Raise UsageError if the options can't be combined or the datacenter is missing."""
    if not options.read:
        if not options.datacenter:
            hint = "add the datacenter of the gateways: meshkit capture aks"
            raise UsageError("expected a datacenter or --read", hint=hint)
        return
    live = {
        "DATACENTER": options.datacenter,
        "--image": options.image,
        "--for": options.duration,
        "--pod": options.pod,
    }
    if refused := [name for name, value in live.items() if value]:
        raise UsageError(f"--read can't be combined with {refused[0]}", hint=f"remove {refused[0]}")
    if options.write and options.write.exists() and options.read.exists() and options.write.samefile(options.read):
        raise UsageError("--write would overwrite the file of --read", hint="choose another file: -w FILE")


def show_result(result: Result, form: str, *, connections: bool) -> None:
    """Print the result of a capture as tables or as JSON."""
    from meshkit.report import capture_output

    if form == "json":
        console.print_json(capture_output.as_json(result))
        return
    for table in capture_output.as_tables(result, connections=connections):
        console.print_table(*table)
    for line in capture_output.remarks(result):
        typer.echo(line)


def raise_errors(failures: Sequence[MeshkitError]) -> None:
    """Raise the errors of a capture. Combine several errors into one."""
    if len(failures) == 1:
        raise failures[0]
    if failures:
        raise CombinedError(f"the capture ended with {len(failures)} errors", tuple(failures))


class ProgressView:
    """Show the result so far, as a table on a terminal or as progress events in a log."""

    def __init__(self, observe: Observer, scope: str) -> None:
        self._observe = observe
        self._scope = scope
        self._screen: Any = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._screen is not None:
            self._screen.stop()

    def __call__(self, result: Result, lasted_s: float) -> None:
        """Show the result so far. ``lasted_s`` is the duration of the capture in seconds."""
        if self._observe is ignore:
            return
        if sys.stderr.isatty():
            self._draw(result, lasted_s)
        else:
            from meshkit.report.capture_output import describe_progress

            self._observe(Progress(TASK, describe_progress(result, lasted_s), self._scope))

    def _draw(self, result: Result, lasted_s: float) -> None:
        from rich.console import Console
        from rich.live import Live

        from meshkit.report.capture_output import live as view

        shown = view(result, lasted_s)
        if self._screen is None:
            terminal = Console(
                file=output_filter.unfiltered(sys.stderr), no_color=console.settings.no_color, highlight=False
            )
            self._screen = Live(shown, console=terminal, transient=True, auto_refresh=False)
            self._screen.start()
        self._screen.update(shown, refresh=True)
