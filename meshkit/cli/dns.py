"""``meshkit dns``: resolve names under ``.consul`` in all pods."""

from __future__ import annotations

from dataclasses import asdict

from meshkit.base import denials
from meshkit.base.config.units import parse_timeout
from meshkit.base.errors import MeshkitError
from meshkit.cli import console, exit_codes, outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, ExistingFederation, Output, Timeout

app = App(name="dns", help="Resolve names under .consul, such as web.service.eks.consul, in all pods.")


@app.command()
def enable(*, federation: ExistingFederation, change: ChangeOptions, timeout: Timeout = "5m") -> None:
    """Forward names under .consul from the DNS server of each cluster to Consul.

    The command ends when a pod in each cluster can resolve names of all datacenters. If that fails, the command
    restores the configuration of the DNS server. You can run the command again at any time.

    \b
    Examples:
      meshkit dns enable --dry-run
      meshkit dns enable
    """
    _change(federation, change, timeout, enabled=True)


@app.command()
def disable(*, federation: ExistingFederation, change: ChangeOptions) -> None:
    """Stop forwarding names under .consul, and restore the configuration of the DNS servers.

    Example: meshkit dns disable
    """
    _change(federation, change, enabled=False)


@app.command()
def status(*, federation: ExistingFederation, output: Output = "table") -> None:
    """Show how each DNS server is configured, and whether a pod can resolve names under .consul.

    The exit code is 1 if DNS is enabled in a cluster where a pod can't resolve the names, or if a DNS server forwards
    them to an outdated address.

    Example: meshkit dns status --output json
    """
    from meshkit.mesh.federation.dns import dns_configuration, dns_forwarding

    with federation.read() as opened:
        found = opened.each(
            lambda dc: (dns_configuration.read(opened.kube[dc.name], dc), dns_forwarding.find_failure(opened, dc))
        )
    denials.require_none((f"the DNS answers in {name}", why) for name, (_, why) in found.items())
    if output == "json":
        keys = ("datacenter", "state", "configuration", "address", "resolves", "reason")
        rows = [(name, seen.state, seen.name, seen.address, not why, why) for name, (seen, why) in found.items()]
        console.print_json([dict(zip(keys, row, strict=True)) for row in rows])
    else:
        columns = ("datacenter", "state", "configuration", "address", "lookup")
        cells = [(n, s.state, s.name, s.address or "-", why or "succeeded") for n, (s, why) in found.items()]
        console.print_table(columns, cells)
    is_outdated = any(entry.state == "outdated" for entry, _ in found.values())
    has_failed_lookup = any(failure for entry, failure in found.values() if entry.has_entry or entry.user_object)
    exit_codes.exit_unless_healthy(has_failed=is_outdated or has_failed_lookup)


def _change(federation: ExistingFederation, change: ChangeOptions, timeout: str = "1m", *, enabled: bool) -> None:
    from meshkit.api import dns_changes

    with federation.open(timeout_s=parse_timeout(timeout)) as opened:
        found = dns_changes.change(opened, enabled=enabled, dry_run=change.dry_run)
    manual = {each.datacenter: each.commands for each in found if each.commands}
    if change.dry_run:
        text = "\n".join(
            f"# {each.datacenter}\n{each.commands or each.diff or '# nothing to change'}" for each in found
        )
    elif manual:
        text = "\n".join(f"# {name}\n{commands}" for name, commands in manual.items())
    else:
        result = "pods resolve" if enabled else "meshkit no longer forwards"
        text = f"{result} names under .consul in {', '.join(each.datacenter for each in found)}"
    changed = any(each.diff or each.commands for each in found)
    outcomes.print_outcome(change, text, changed=changed, dns_servers=[asdict(each) for each in found])
    if manual and not change.dry_run:
        raise MeshkitError(
            f"can't configure the DNS server of {', '.join(manual)} through the Kubernetes API",
            hint="run the commands above, then check the result: meshkit dns status",
        )
