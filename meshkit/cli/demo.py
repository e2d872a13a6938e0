"""``meshkit demo``: join two local clusters into one service mesh and install an application across both clusters."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import console, outcomes, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, ExistingFederation, Yes

app = App()


PORT = 9002
SETTINGS = re.compile(r"KUBECONFIG|MESHKIT_\w+_DIR")
"""Environment variables that the suggested commands need. Other variables of meshkit can contain secrets."""


@app.command()
def demo(
    clusters: Annotated[
        list[str] | None, typer.Argument(metavar="[NAME NAME]", help="Names of the clusters (default: aks eks).")
    ] = None,
    *,
    app_only: Annotated[
        bool, typer.Option("--app-only", help="Install only the application, in two datacenters of your federation.")
    ] = False,
    port: Annotated[int, typer.Option(metavar="PORT", help="Port on this machine for the application's page.")] = PORT,
    down: Annotated[
        bool, typer.Option("--down", help="Remove the demo. With --app-only, remove only the application.")
    ] = False,
    change: ChangeOptions,
    yes: Yes = False,
    federation: ExistingFederation,
) -> None:
    """Start two local clusters, join them into one service mesh and install an application across both.

    The application is a web page in the first cluster. The page sends handwritten digits to a neural network in the
    second cluster. While the second cluster is unavailable, the first cluster recognizes the digits.

    The demo needs Linux and root. The first run installs Kubernetes, Consul and the lab's other tools. It asks before
    it installs missing Debian packages. Later runs reuse the tools. If a run is interrupted, run it again.

    With --app-only, the command installs only the application, in existing clusters. It needs neither Linux nor root.
    --dry-run and --output apply only to this form.

    \b
    Examples:
      meshkit demo
      meshkit demo paris tokyo
      meshkit demo --down
      meshkit demo --app-only aks eks
      meshkit demo --app-only --down
    """
    from meshkit.lab import lab_preflight

    if app_only:
        _change_application(federation, clusters or (), port, change, down=down)
        return
    if change != ChangeOptions():
        hint = "remove them, because the demo changes only its own local clusters, or add --app-only"
        raise UsageError("--dry-run and --output need --app-only", hint=hint)
    if federation.name:
        raise UsageError(
            "--federation needs --app-only",
            hint="add --app-only: meshkit demo --app-only aks eks --federation NAME",
        )
    lab_preflight.require_root()
    if down:
        _remove(clusters or ())
    else:
        _install(clusters or (), port, yes=yes)


def _change_application(
    federation: ExistingFederation, clusters: Sequence[str], port: int, change: ChangeOptions, *, down: bool
) -> None:
    """Install or remove only the application."""
    from meshkit.api.demo import demo_installation

    with terminal.attend(timeout=demo_installation.TIMEOUT_S) as caller:
        plan = demo_installation.plan_application(caller, federation.choice, clusters, down=down)
        if change.dry_run:
            lines = []
        elif down:
            lines = demo_installation.remove_application(caller, federation.choice)
        else:
            lines = demo_installation.install_application(caller, federation.choice, clusters, port)
    outcomes.print_changes(change, "\n".join(lines), plan)


def _remove(clusters: Sequence[str]) -> None:
    from meshkit.api.demo import demo_installation
    from meshkit.lab import topology

    if clusters:
        raise UsageError("--down can't be combined with clusters", hint="remove the demo: meshkit demo --down")
    with console.narrator() as observe:
        demo_installation.remove(observe)
    typer.echo(f"removed the demo; the lab's tools stay in {topology.cache_folder()}")


def _install(clusters: Sequence[str], port: int, *, yes: bool) -> None:
    from meshkit.api.demo import demo_installation

    names = tuple(clusters or demo_installation.CLUSTERS)
    with terminal.attend(yes=yes, timeout=demo_installation.TIMEOUT_S) as caller:
        answers = demo_installation.install(caller, names, port)
    typer.echo("\n".join([*answers, "", *_next_steps(names)]))


def _describe_shell() -> Iterator[str]:
    """Yield the commands that prepare the user's shell for the next steps."""
    from meshkit.lab import toolchain

    programs = (Path(sys.argv[0]).absolute(), toolchain.tool("kubectl"))
    missing = [str(program.parent) for program in programs if shutil.which(program.name) != str(program)]
    settings = [f"{name}={shlex.quote(value)}" for name, value in os.environ.items() if SETTINGS.fullmatch(name)]
    if missing:
        settings.append(f"PATH={shlex.quote(':'.join(missing))}:$PATH")
    if "SUDO_UID" in os.environ:
        yield from ("Open a root shell, because the clusters belong to root:", "  sudo -s")
    if settings:
        yield from ("Set the environment variables of the demo:", f"  export {' '.join(settings)}")


def _next_steps(names: Sequence[str]) -> Iterator[str]:
    """Yield commands that the user can paste. The first commands set environment variables for the other commands."""
    from meshkit.api.demo.demo_installation import FEDERATION
    from meshkit.mesh.federation import state_directory

    a, b = names
    option = f" --federation {FEDERATION}" if len(state_directory.known()) > 1 else ""
    yield from _describe_shell()
    yield from (
        "Look at the mesh:",
        f"  meshkit ui{option}",
        f"  meshkit status{option}",
        f"  meshkit expose list{option}",
        f"  meshkit traffic{option}",
        f"  meshkit probe matrix{option}",
        f"  kubectl --context {a} -n consul get pods",
        f"Cut the connection between the clusters, so that {a} recognizes the digits itself:",
        f"  meshkit lab cut {a} {b}",
        "Find the broken hop, and restore the connection:",
        f"  meshkit trace{option} {a}/mesh-probe-{a} {b}/mesh-probe-{b}",
        f"  meshkit lab heal {a} {b}",
        "Remove the demo:",
        "  meshkit demo --down",
    )
