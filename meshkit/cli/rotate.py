"""``meshkit rotate``: replace secrets while the mesh is in use."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import StepResult
from meshkit.cli import console
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation, PassphraseFile

SECRETS = ("certificates", "gossip-key", "tokens", "ca", "mesh-ca")

app = App()


@app.command()
def rotate(
    secrets: Annotated[
        list[str],
        typer.Argument(metavar="SECRET...", help="Secrets to replace.", autocompletion=lambda: list(SECRETS)),
    ],
    *,
    if_due: Annotated[
        bool, typer.Option("--if-due", help="Replace only certificates that expire soon. Useful in a CronJob.")
    ] = False,
    ca_key_lost: Annotated[
        bool, typer.Option("--ca-key-lost", help="Create another CA if the key of an unfinished rotation is lost.")
    ] = False,
    ca_passphrase_file: PassphraseFile = None,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Replace secrets of the federation while the mesh is in use.

    Short requests continue, but long connections can end. The rotation of tokens replaces the mesh gateways, which ends
    the streams and other open connections of sidecars between datacenters. With the official chart, so does the
    rotation of ca. The connections of exposures and exports move to the new gateways. The rotations of tokens and
    mesh-ca also make sidecars drain their connections.

    Without --if-due, the command changes nothing if a datacenter is unreachable or unhealthy. If a rotation is
    interrupted, run the command again to finish it. Without a terminal, the command asks for no confirmation.

    With the official chart, the rotation of ca stops until you have restarted the pods of your applications. It prints
    the commands for that. Then run it again.

    \b
    Secrets:
      certificates   identify the Consul servers
      gossip-key     encrypts messages between Consul servers
      tokens         give components access to Consul; servers, mesh gateways and probes restart one by one
      ca             signs the certificates of Consul servers; also replaces a lost CA key
      mesh-ca        signs the certificates of proxies, sidecars and gateways

    \b
    Examples:
      meshkit rotate gossip-key --dry-run
      meshkit rotate gossip-key tokens
      meshkit rotate certificates --if-due
    """
    from meshkit.api.operation_results import IncompleteError
    from meshkit.cli.federate import print_plan

    names = tuple(dict.fromkeys(secrets))
    problem = None
    yes = execution.yes or not sys.stdin.isatty()  # CronJobs need no --yes
    mesh = federation.mesh(yes=yes, timeout=execution.timeout, passphrase_file=ca_passphrase_file)
    try:
        result = mesh.rotate(*names, if_due=if_due, ca_key_lost=ca_key_lost, dry_run=execution.dry_run)
    except IncompleteError as error:
        result = error.result
        problem = error.errors[0]
    except KeyboardInterrupt as interrupt:
        console.print_notes(interrupt)
        raise
    if execution.dry_run:
        print_plan(result, execution.output)
    else:
        _show(result.federation, names, result.steps, problem, execution.output)


def _show(
    federation: str, names: Sequence[str], results: Sequence[StepResult], problem: MeshkitError | None, output: str
) -> None:
    """Print what was replaced. Exit with an error if the federation is unhealthy."""
    rotated = names if any(step.changes for step in results) else ()
    if output == "json":
        seconds = [{"name": step.name, "seconds": round(step.seconds, 3)} for step in results]
        console.print_json({"rotated": list(rotated), "steps": seconds, "healthy": problem is None})
    else:
        typer.echo(f"replaced {', '.join(rotated)} in federation {federation}" if rotated else "nothing to replace")
    if problem:
        console.print_error(problem)
        raise typer.Exit(problem.exit_code)
