"""``meshkit allow`` and ``meshkit deny``: create an intention that allows or denies connections."""

from __future__ import annotations

from meshkit.cli import console, outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, Destination, ExistingFederation, Source
from meshkit.mesh.consul.config_entries import Action

HELP = """{summary}, in all datacenters.

The command ends when all datacenters apply the intention. Sidecars apply it only to new connections. The proxies of
exposures also reset the open connections of a denied caller.

\b
Examples:
  meshkit {action} web api
  meshkit {action} '*' api --dry-run
"""


def create_app(action: Action, summary: str) -> App:
    """Create the command ``meshkit allow`` or ``meshkit deny``."""
    app = App()

    @app.command(name=action, help=HELP.format(summary=summary, action=action))
    def write(
        source: Source, destination: Destination, *, change: ChangeOptions, federation: ExistingFederation
    ) -> None:
        from meshkit.services.expose.planning.site_configs import PREFIX

        mesh = federation.mesh()
        changed = (mesh.allow if action == "allow" else mesh.deny)(source, destination, dry_run=change.dry_run)
        verb = "can" if action == "allow" else "can't"
        text = f"{source} {verb} connect to {destination}{'' if changed else ' (unchanged)'}"
        if changed and change.dry_run:
            text = f"would {action} connections from {source} to {destination}"
        outcomes.print_outcome(change, text, changed=changed, source=source, destination=destination, action=action)
        if action == "deny" and not change.dry_run:
            if destination.startswith(PREFIX):
                console.say(f"the proxies reset the open connections and streams from {source} to {destination}")
            else:
                console.say(f"open connections and streams to {destination} stay open; to end them, restart its pods")

    return app


app = create_app("allow", "Allow a service to connect to another service")
