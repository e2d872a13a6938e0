"""``meshkit site``: connect machines and clusters that can only dial out."""

from __future__ import annotations

import shlex
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

import meshkit
from meshkit.base.errors import UsageError
from meshkit.cli import completion, console, exit_codes
from meshkit.cli.command_classes import App
from meshkit.cli.outcomes import print_changes
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation, Output

if TYPE_CHECKING:
    from meshkit.services.sites.pod.site_files import SiteFile, SiteOptions

app = App()
Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the site.")]


@app.callback()
def sites() -> None:
    """Connect a machine or a small cluster that can only dial out, such as one behind NAT or an HTTP proxy.

    \b
    Examples:
      meshkit site add warehouse --via eks                             # writes warehouse.site
      meshkit site run warehouse.site --offer printer=10.0.0.7:9100    # on the machine
      meshkit expose eks/shop/api --to warehouse                       # the machine calls it on loopback
      meshkit expose warehouse/printer --to eks/shop                   # pods call printer:9100
      meshkit site list
    """


@app.command()
def add(
    site: Name,
    *,
    via: Annotated[
        str,
        typer.Option(
            metavar="CLUSTER",
            help="Datacenter to which the site connects (default: the one in mesh.yaml, or the earlier one).",
            autocompletion=completion.datacenters,
        ),
    ] = "",
    file: Annotated[str, typer.Option("--file", metavar="FILE", help="File to write (default: NAME.site).")] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="Write a new file for an existing site. The earlier file stops working.")
    ] = False,
    execution: ExecutionOptions,
    federation: ExistingFederation,
) -> None:
    """Add a site, and write the file with which it connects. It can call and serve nothing until you expose that.

    The file has the site's key, so copy it like a password. It has no token, and never expires.

    \b
    Examples:
      meshkit site add warehouse --via eks
      meshkit site add warehouse --replace    # after the file was lost or stolen
    """
    mesh = federation.mesh(yes=execution.yes, timeout=execution.timeout)
    result = mesh.add_site(site, via=via, file=file, replace=replace, dry_run=execution.dry_run)
    if execution.dry_run or execution.output == "json":
        print_changes(execution, "", result)
        return
    path = file or f"{site}.site"
    start = f"meshkit site run {shlex.quote(Path(path).name)}"
    console.say(f"copy {path} to the site, and start it there: {start}")  # stdout may be that file


@app.command()
def run(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File from meshkit site add.")],
    *,
    offers: Annotated[
        list[str] | None,
        typer.Option(
            "--offer", metavar="NAME=[HOST:]PORT", help="Address that the operator may expose as NAME. Repeatable."
        ),
    ] = None,
    listeners: Annotated[
        list[str] | None,
        typer.Option(
            "--listen",
            metavar="NAME[:PORT]=[IP:]PORT",
            help="Address for an import (default: 127.0.0.1, with a port from 21000 that stays the same). Repeatable.",
        ),
    ] = None,
    printed: Annotated[
        Literal["systemd", "kubernetes"] | None,
        typer.Option("--print", help="Unit or manifests to print, which run the site with these options."),
    ] = None,
    image: Annotated[
        str, typer.Option("--image", metavar="IMAGE", help="Python image in the manifests (default: the proxies').")
    ] = "",
) -> None:
    """Run a site until it is stopped. This needs Linux, but neither root nor a kubeconfig.

    The site reaches only the addresses that you offer here. It uses the HTTP proxy in HTTPS_PROXY.

    \b
    Examples:
      meshkit site run warehouse.site --offer printer=10.0.0.7:9100 --listen api=8080
      meshkit site run warehouse.site --offer printer=10.0.0.7:9100 --print systemd
      meshkit site run edge.site --offer web=web.shop.svc:80 --print kubernetes
    """
    _require_linux()
    from meshkit.services.sites import site_arguments
    from meshkit.services.sites.pod.links import create_credentials

    content = site_arguments.read_file(file)
    try:
        create_credentials(content.credentials, content.junction)
    except OSError:
        raise site_arguments.create_damage_error(file) from None
    options = site_arguments.parse_options(offers or (), listeners or ())
    if image and printed != "kubernetes":
        raise UsageError("--image needs --print kubernetes", "add --print kubernetes, or remove --image")
    if printed == "kubernetes":
        _print_manifests(file, content, options, image)
    elif printed == "systemd":
        from meshkit.services.sites import site_units

        words = [*(f"--offer={each}" for each in offers or ()), *(f"--listen={each}" for each in listeners or ())]
        command = [str(Path(sys.argv[0]).absolute()), "site", "run", str(file.absolute()), *words]
        typer.echo(site_units.create_unit(content, command), nl=False)
    else:
        from meshkit.services.sites.pod.site_relay import Site

        Site(content, options, meshkit.__version__, _say).run()


def _require_linux() -> None:
    if sys.platform != "linux":
        raise UsageError("a site runs only on Linux", "run this command in a Linux container or virtual machine")


def _say(text: str) -> None:
    console.say(f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ} {text}")


def _print_manifests(path: Path, content: SiteFile, options: SiteOptions, image: str) -> None:
    from meshkit.base.yaml.yaml_writer import dump_yaml
    from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
    from meshkit.services.sites import site_units

    if options.listeners:
        raise UsageError("--listen doesn't apply to a cluster, whose pods call the imports by name", "remove --listen")
    objects = list(site_units.create_objects(content, options, image or DEFAULT_IMAGE))
    secret = shlex.join(["create", "secret", "generic", objects[0]["metadata"]["name"], f"--from-file=site={path}"])
    typer.echo(f"# These objects have no key. In the same namespace, create its Secret: kubectl {secret}")
    typer.echo("---\n".join(map(dump_yaml, objects)), nl=False)


@app.command(name="list")
def list_all(*, federation: ExistingFederation, output: Output = "table") -> None:
    """List the sites with their states, their imports and their offers. The exit code is 3 if a hub can't be read.

    Example: meshkit site list --output json
    """
    from meshkit.report import site_output

    found = federation.mesh().sites()
    if output == "json":
        console.print_json(list(map(site_output.as_json, found)))
    elif found:
        console.print_table(*site_output.as_table(found))
    else:
        typer.echo("the federation has no sites")
    for hub, error in {each.hub: each.error for each in found if each.error}.items():
        console.say(f"{hub}: {error}")
    exit_codes.exit_unless_healthy(has_failed=False, is_incomplete=any(each.error for each in found))


@app.command()
def remove(site: Name, *, execution: ExecutionOptions, federation: ExistingFederation) -> None:
    """Remove a site from the federation and from its exposures. Its connections end, and its file never works again.

    The site doesn't have to be online.

    \b
    Examples:
      meshkit site remove warehouse --dry-run
      meshkit site remove warehouse
    """
    result = federation.mesh(yes=execution.yes, timeout=execution.timeout).remove_site(site, dry_run=execution.dry_run)
    print_changes(execution, f"removed site {site}", result)
