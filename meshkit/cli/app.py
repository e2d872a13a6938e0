"""Define the command ``meshkit``, and convert all errors to messages and exit codes.

Data goes to stdout, and progress and errors go to stderr. Commands are imported when they are called, so that
``meshkit --help`` starts quickly.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import os
import signal
import sys
from pathlib import Path
from typing import Annotated, Any

import typer

import meshkit
from meshkit.base.errors import MeshkitError
from meshkit.base.process import invocation, operating_system
from meshkit.cli import console
from meshkit.cli.command_classes import Group

FIRST_STEPS = {
    "demo": "Try meshkit on this machine, without clusters of your own.",
    "federate": "Join your clusters into one mesh.",
    "expose": "Let one cluster call a Service in another one.",
    "status": "Show whether everything works.",
    "trace": "Find out why a call fails.",
}
"""The commands that a new user needs, in their order. The help lists them first, and again in their groups."""

GROUPS = {
    "Create a mesh": {
        "discover": "List the clusters in your kubeconfigs and show which ones can join a federation.",
        "init": "Print a mesh.yaml for new clusters or for the existing federation.",
        "up": "Create the clusters of a mesh.yaml, join them and install its applications.",
        "federate": "Join clusters into one Consul service mesh, and optionally turn on ServiceExports.",
        "render": "Print the Helm values and objects that federate would install, or write files for GitOps.",
    },
    "Run applications across clusters": {
        "deploy": "Roll out Helm charts to many clusters, and keep requests away from bad releases.",
        "expose": "Make a Kubernetes Service available in other clusters. Teams can use ServiceExports instead.",
        "site": "Connect a machine or a cluster that can only dial out, such as one behind NAT.",
        "drain": "Send the requests of exposed Services to other clusters.",
        "undrain": "Let a drained cluster get requests again.",
        "shift": "Split the requests of an exposed Service between clusters.",
        "traffic": "Show the requests, errors, latency and estimated cost of exposed Services.",
    },
    "Connect services that have sidecars": {
        "allow": "Allow a service to connect to another service.",
        "deny": "Prevent a service from connecting to another service.",
        "intentions": "List or delete intentions.",
        "failover": "Send requests to another datacenter while a service is unavailable.",
        "dns": "Resolve names under .consul in all pods.",
    },
    "Watch the mesh": {
        "status": "Show datacenters, servers, gateways, certificates and links.",
        "ui": "Show all clusters in the browser: problems, latency, certificates and versions.",
        "check": "Run health checks on the federation.",
        "certificates": "List certificates with their expiry dates.",
        "probe": "Measure connectivity and latency, once or on a schedule.",
    },
    "Find a problem": {
        "trace": "Find out why a service can't reach another service.",
        "explain": "Explain codes of errors, checks and causes.",
        "capture": "Show connections through a mesh gateway, with their destinations and TCP metrics.",
        "consul": "Run Consul's command line program in a datacenter.",
        "support-bundle": "Collect status, logs and events in one archive, without secrets.",
    },
    "Maintain the mesh": {
        "upgrade": "Upgrade Consul, one datacenter after the other.",
        "rotate": "Replace keys, tokens and certificates while the mesh is in use.",
        "backup": "Save the data of all datacenters in an encrypted file.",
        "restore": "Restore Consul's data from a backup. If the cluster is lost, use recover.",
        "recover": "Re-create a lost datacenter in a new cluster. If only its data is damaged, use restore.",
        "promote": "Make another datacenter the primary.",
        "ca": "Copy the CA key to another machine.",
    },
    "Remove clusters": {
        "leave": "Remove single datacenters from the federation. To remove all of them, use destroy.",
        "destroy": "Remove the whole federation. For single datacenters, use leave. To delete clusters, use down.",
        "down": "Delete the clusters that meshkit up created. To keep the clusters, use destroy.",
    },
    "Try meshkit on this machine": {
        "demo": "Start two local clusters, join them and install an application across both.",
        "lab": "Run local clusters with an emulated WAN between them.",
    },
    "Other commands": {"version": "Print the version."},
}
"""The summaries of the commands, by what the user wants to do. A command has the name of its module, with dashes."""

COMMANDS = {name: summary for group in GROUPS.values() for name, summary in group.items()}

INTERRUPTED = 128 + signal.SIGINT

YOUNG_OBJECTS = 50_000
"""The number of new objects that starts a garbage collection. Python's default makes imports a fifth slower."""


class LazyGroup(Group):
    """A group whose commands are imported when they are used."""

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands in the order of ``COMMANDS``."""
        del ctx
        return list(COMMANDS)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Import and return a command, or return None if the name is unknown."""
        del ctx
        if cmd_name not in COMMANDS:
            return None
        module = importlib.import_module(f"meshkit.cli.{cmd_name.replace('-', '_')}")
        return typer.main.get_command(module.app)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the list of commands without importing them."""
        del ctx
        width = max(map(len, COMMANDS))
        for title, group in {"Start here": FIRST_STEPS, **GROUPS}.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, summary in group.items()])

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find a command, or raise an error that suggests commands with similar names."""
        self.commands = dict.fromkeys(COMMANDS, self)  # only the keys are read
        return super().resolve_command(ctx, args)


app = typer.Typer(
    cls=LazyGroup,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:  # noqa: FBT001 - the signature of an option's callback
    if wanted:
        typer.echo(f"meshkit {meshkit.__version__}")
        raise typer.Exit


def _set_kubeconfig(path: Path | None) -> None:
    if path:
        os.environ["KUBECONFIG"] = str(path)  # for the lab, login programs and background processes
        invocation.get().kubeconfig = str(path)


def _flag(setting: str, *names: str, text: str) -> Any:
    """Return an option that enables an output setting."""

    def enable(given: bool) -> None:  # noqa: FBT001 - the signature of an option's callback
        if given:
            setattr(console.settings, setting, True)

    return typer.Option(*names, callback=enable, expose_value=False, help=text)


@app.callback()
def root(
    *,
    kubeconfig: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            callback=_set_kubeconfig,
            expose_value=False,
            help="kubeconfig file (default: $KUBECONFIG or ~/.kube/config).",
        ),
    ] = None,
    no_color: Annotated[bool, _flag("no_color", "--no-color", text="Disable colors, as with NO_COLOR=1.")] = False,
    quiet: Annotated[bool, _flag("quiet", "--quiet", "-q", text="Hide progress output.")] = False,
    verbose: Annotated[
        bool, _flag("verbose", "--verbose", "-v", text="Print stack traces of errors and, in logs, each progress step.")
    ] = False,
    version: Annotated[
        bool,
        typer.Option(
            "--version", callback=_print_version, is_eager=True, expose_value=False, help="Print the version and exit."
        ),
    ] = False,
) -> None:
    """Join Kubernetes clusters in different clouds into one Consul service mesh.

    \b
    Try it on this machine:
      meshkit demo

    \b
    Exit codes:
      0    success: done, or everything is healthy
      1    failure: the command failed, something is unhealthy, or an expectation isn't met
      2    wrong usage; nothing was changed
      3    unknown: a cluster or server is unreachable
      130  interrupted
    """


@console.guarded()
def main() -> None:
    """Run the command line and exit with the command's exit code. Print an error as one line with a hint."""
    gc.set_threshold(YOUNG_OBJECTS)
    atexit.register(gc.freeze)  # otherwise, Python spends 0.1 s on freeing all modules
    console.settings.reset()
    invocation.get().reset()
    try:
        operating_system.refuse_windows()
        _prepare_process()
        code = app(standalone_mode=False)
    except typer.TyperException as error:
        console.print_usage_error(error)
        code = getattr(error, "exit_code", 2)
    except typer.Abort:  # the user answered "no", or pressed Ctrl-C at a question
        console.print_error(MeshkitError("canceled"))
        sys.exit(INTERRUPTED)
    except KeyboardInterrupt:
        code = INTERRUPTED
    except BrokenPipeError:
        # the reader of stdout ended, as in "meshkit status | head -1"
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        code = 1
    except MeshkitError as error:
        console.print_error(error)
        code = error.exit_code
    except Exception as error:  # noqa: BLE001 - bugs also end in one line with a hint
        console.print_error(console.create_internal_error(error))
        code = 1
    if code == INTERRUPTED:
        console.print_error(MeshkitError("interrupted", hint="run the command again to continue"))
    sys.exit(code or 0)


def _prepare_process() -> None:
    """Handle signals, and allow enough open files for the connections to many clusters."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores SIGHUP
            signal.signal(number, _interrupt)
    if sys.platform != "linux":
        from meshkit.base.process import file_limit  # Windows can't import this module

        file_limit.raise_limit()


def _interrupt(number: int, frame: object) -> None:
    """Handle SIGTERM, and SIGHUP from a closed terminal, like Ctrl-C."""
    del frame
    if number == signal.SIGHUP:
        signal.signal(number, signal.SIG_IGN)  # the shell and the kernel send one each, which would stop the cleanup
    raise KeyboardInterrupt
