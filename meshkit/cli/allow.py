"""``meshkit allow`` and ``meshkit deny``: create an intention that allows or denies connections."""

from __future__ import annotations

import typer

from meshkit.cli import console
from meshkit.cli.command import App
from meshkit.cli.options import Destination, ExistingFederation, Source
from meshkit.mesh.consul.config_entries import Action
from meshkit.services.expose.pod.names import PROXY

HELP = """{summary}, in all datacenters.

The command ends when all datacenters apply the intention. Intentions affect only new connections.

\b
Examples:
  meshkit {action} web api
  meshkit {action} '*' api
"""


def create_app(action: Action, summary: str) -> App:
    """Create the command ``meshkit allow`` or ``meshkit deny``."""
    app = App()

    @app.command(name=action, help=HELP.format(summary=summary, action=action))
    def write(source: Source, destination: Destination, *, federation: ExistingFederation) -> None:
        from meshkit.services.expose.planning.configs import PREFIX

        mesh = federation.mesh()
        changed = (mesh.allow if action == "allow" else mesh.deny)(source, destination)
        verb = "can" if action == "allow" else "can't"
        typer.echo(f"{source} {verb} connect to {destination}{'' if changed else ' (unchanged)'}")
        if action == "deny":
            restarted = f"the Deployment {PROXY} in its namespace" if destination.startswith(PREFIX) else "its pods"
            console.say(f"open connections and streams to {destination} stay open; to end them, restart {restarted}")

    return app


app = create_app("allow", "Allow a service to connect to another service")
