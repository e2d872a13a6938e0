"""``meshkit failover``: send requests to another datacenter while a service is unavailable."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.base.errors import UsageError
from meshkit.cli import completion, console, outcomes
from meshkit.cli.command_classes import App, DefaultGroup
from meshkit.cli.shared_options import ChangeOptions, ExistingFederation, Output

NEAREST = "nearest"

app = App(
    cls=DefaultGroup,
    help="""Send requests to another datacenter while a service is unavailable.

\b
Examples:
  meshkit failover backend --to nearest
  meshkit failover list
  meshkit failover delete backend
""",
)
Service = Annotated[str, typer.Argument(metavar="SERVICE", help="Service that receives the requests.")]


@app.command(name="set")
def configure(
    service: Service,
    *,
    to: Annotated[
        str,
        typer.Option(
            "--to",
            metavar="nearest|NAME,NAME",
            help="Datacenters in order of preference, or nearest for all datacenters with the service, by latency.",
            autocompletion=completion.datacenters,
        ),
    ],
    change: ChangeOptions,
    federation: ExistingFederation,
) -> None:
    """Set the datacenters that receive requests while the nearest instances of a service are unavailable.

    Requests go to instances in the caller's own datacenter first. If the pods, the mesh gateway or the network of a
    datacenter fail, requests go to the next datacenter after about a second. Requests return within a minute
    after the repair.

    \b
    Examples:
      meshkit failover backend --to nearest
      meshkit failover backend --to eks,gke --dry-run
    """
    from meshkit.mesh.federation import service_failover, user_intentions

    if user_intentions.validate_service_name(service) == "*":
        raise UsageError("failover needs the name of a service", hint="name one: meshkit failover backend --to nearest")
    names = tuple(dict.fromkeys(name for name in to.split(",") if name)) if to != NEAREST else ()
    if not names and to != NEAREST:
        raise UsageError("--to: expected nearest or datacenters", hint=f"use --to {NEAREST}")
    with federation.open() as opened:
        wanted = service_failover.resolve(opened, service, names)
        changed = service_failover.write(opened, wanted, dry_run=change.dry_run)
    if change.dry_run:
        suffix = " (dry run)"
    elif changed:
        suffix = ""
    else:
        suffix = " (unchanged)"
    text = f"requests for {service} go to the caller's datacenter, then to {', '.join(wanted.datacenters)}{suffix}"
    outcomes.print_outcome(change, text, changed=changed, service=service, datacenters=wanted.datacenters)


@app.command(name="list")
def list_all(*, federation: ExistingFederation, output: Output = "table") -> None:
    """List the failover settings of all services.

    \b
    Examples:
      meshkit failover list
      meshkit failover list --output json
    """
    from meshkit.mesh.federation import service_failover

    with federation.read() as opened:
        found = service_failover.list_failovers(opened)
    if output == "json":
        console.print_json([vars(each) | {"datacenters": list(each.datacenters)} for each in found])
    else:
        rows = [(f.service, ", ".join(f.datacenters), "meshkit" if f.managed else "another program") for f in found]
        console.print_table(("service", "failover datacenters", "written by"), rows)


@app.command()
def delete(service: Service, *, change: ChangeOptions, federation: ExistingFederation) -> None:
    """Delete the failover settings of a service. Settings that meshkit did not write stay.

    \b
    Example:
      meshkit failover delete backend
    """
    from meshkit.mesh.federation import service_failover

    with federation.open() as opened:
        existed = service_failover.remove(opened, service, dry_run=change.dry_run)
    missing = f"found no failover settings from meshkit for {service}"
    outcomes.print_deletion(change, f"the failover settings of {service}", missing, existed=existed, service=service)
