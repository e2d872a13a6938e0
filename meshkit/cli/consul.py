"""``meshkit consul``: run Consul's command line program in a datacenter."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.base.redaction import escape_controls
from meshkit.cli import completion, console
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation

MAX_STDIN = 4 << 20
"""The limit of stdin in bytes. The server's pod holds the input in memory. Consul limits entries to 512 KiB."""

STDIN_NAMES = ("-", "/dev/stdin", "@/dev/stdin")
"""Some of Consul's commands take text, and read a file only if its name follows @."""

CONTROL = re.compile(rb"\r\n|[\x00-\x1f\x7f]|\xc2[\x80-\x9f]")
"""Control characters in UTF-8. The output is not decoded, because a piece of it can end within a character."""

app = App()


@app.command(context_settings={"allow_interspersed_args": False})
def consul(
    arguments: Annotated[list[str], typer.Argument(metavar="ARGUMENT...", help="Arguments of Consul's program.")],
    *,
    datacenter: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Datacenter to ask (default: the primary).", autocompletion=completion.datacenters
        ),
    ] = "",
    pod: Annotated[str, typer.Option(metavar="NAME", help="Pod of the server to ask (default: a ready server).")] = "",
    federation: ExistingFederation,
) -> None:
    """Run Consul's command line program in a server's pod, with TLS and the management token.

    The output and the exit code are Consul's. Some of Consul's commands print secrets, such as acl token list. Consul
    can't read or write the files on this machine: pass - or /dev/stdin instead of a file, and redirect stdin.

    \b
    Examples:
      meshkit consul -- members -wan
      meshkit consul --datacenter eks -- config read -kind service-resolver -name backend
      meshkit consul -- config write - < resolver.hcl
      meshkit consul --pod consul-server-1 -- info
    """
    from meshkit.mesh.federation import consul_cli
    from meshkit.mesh.federation.context import find_datacenter

    command = consul_cli.ConsulCommand(arguments, _read_stdin(arguments))
    with federation.open() as opened:
        chosen = find_datacenter(opened, datacenter or opened.federation.primary.name)
        outcome = command.run(opened, chosen, consul_cli.find_server(opened, chosen, pod), _write)
    if outcome.stderr:
        typer.echo(outcome.stderr, err=True)
    if outcome.exit_code and (file := _find_local_file(arguments, outcome.stderr)):
        console.print_hint(f"pass - instead of {file} and redirect stdin, because Consul runs in the server's pod")
    raise typer.Exit(outcome.exit_code)


def _read_stdin(arguments: Sequence[str]) -> bytes:
    """Read stdin only if an argument names it, because stdin may never end in a script."""
    if not any(argument.rpartition("=")[2] in STDIN_NAMES for argument in arguments):
        return b""
    data = sys.stdin.buffer.read(MAX_STDIN + 1)
    if len(data) > MAX_STDIN:
        raise UsageError(
            f"stdin is larger than {MAX_STDIN >> 20} MiB",
            hint="split the input. To save and restore snapshots, see: meshkit backup --help",
        )
    return data


def _find_local_file(arguments: Sequence[str], errors: str) -> str:
    """Return the argument, with its @, that names a local file which Consul did not find, or an empty string."""
    for argument in arguments:
        value = argument.rpartition("=")[2]
        name = value.removeprefix("@")
        if f"{name}: no such file" in errors and Path(name).is_file():
            return value
    return ""


def _write(data: bytes) -> None:
    """Write Consul's output unchanged, but on a terminal with visible control characters."""
    if sys.stdout.isatty():
        data = CONTROL.sub(lambda found: escape_controls(found[0].decode()).encode(), data)
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
