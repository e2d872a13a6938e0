"""``meshkit certificates``: list certificates with their expiry dates."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.cli import console, exit_codes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation, Output

if TYPE_CHECKING:
    from meshkit.mesh.federation.certificate_list import Certificate

MAX_DAYS = 36_500
DAY_S = 86_400.0

app = App()


@app.command()
def certificates(
    *,
    expiring_within: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help="Exit with code 1 if a certificate expires within this time, such as 30d. Certificates of proxies "
            "count only if Consul did not renew them in time.",
        ),
    ] = "",
    output: Output = "table",
    federation: ExistingFederation,
) -> None:
    """List the certificates of all datacenters, sorted by expiry date.

    The exit code is 3 if a cluster or server is unreachable.

    \b
    Kinds:
      ca                  signs the certificates of Consul servers
      server              identifies the Consul servers
      mesh-ca             signs the certificates of proxies
      mesh-intermediate   signs the certificates of proxies in secondary datacenters
      proxy               identifies a mesh probe or another proxy in Consul's namespace

    Consul renews the certificates of proxies every few days. Mesh gateways have none, because they forward connections
    without decrypting them.

    \b
    Examples:
      meshkit certificates
      meshkit certificates --expiring-within 30d || meshkit federate
    """
    from meshkit.base.config.units import parse_duration_option
    from meshkit.mesh.federation.certificate_list import list_certificates

    limit_s = (
        parse_duration_option("--expiring-within", expiring_within, least_s=0, most_s=MAX_DAYS * DAY_S)
        if expiring_within
        else None
    )
    with federation.read() as context:
        found, errors = list_certificates(context)
        now = context.clock.now()
    found.sort(key=lambda each: (each.not_after, each.datacenter, each.owner))
    _print(found, now, output)
    for error in errors:
        console.print_error(error)
    is_expiring = limit_s is not None and any(each.expires_within(limit_s, now) for each in found)
    exit_codes.exit_unless_healthy(has_failed=is_expiring, is_unreachable=bool(errors))


def _print(found: Sequence[Certificate], now: datetime, output: str) -> None:
    from meshkit.report.formatting import format_period, format_time

    if output == "json":
        console.print_json(
            [
                {
                    "datacenter": each.datacenter,
                    "owner": each.owner,
                    "kind": each.kind,
                    "serial": each.serial,
                    "not_after": format_time(each.not_after.timestamp()),
                }
                for each in found
            ]
        )
    else:
        rows = [
            (
                each.datacenter,
                each.owner,
                each.kind,
                f"{each.not_after:%Y-%m-%d}",
                format_period((each.not_after - now).total_seconds()),
            )
            for each in found
        ]
        console.print_table(("datacenter", "owner", "kind", "expires", "left"), rows)
