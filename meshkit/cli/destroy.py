"""``meshkit destroy``: remove the federation from all clusters."""

from __future__ import annotations

from meshkit.cli import outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, ExistingFederation, Skip, SkipUnreachable, Timeout, Yes

app = App()


@app.command()
def destroy(
    *,
    skip: Skip = None,
    skip_unreachable: SkipUnreachable = False,
    change: ChangeOptions,
    yes: Yes = False,
    timeout: Timeout = "5m",
    federation: ExistingFederation,
) -> None:
    """Remove Consul, its volumes and its Secrets from all clusters, and the CA from this machine.

    With the official chart, this also deletes all of Consul's custom resources, including your own. The command lists
    them before you confirm. meshkit removes only Consul installations that it created or adopted.

    \b
    Examples:
      meshkit destroy --dry-run
      meshkit destroy
      meshkit destroy --skip-unreachable
      meshkit destroy --skip gke
      meshkit destroy --context aks --context eks     # without the federation's state directory
    """
    mesh = federation.mesh(yes=yes, timeout=timeout)
    result = mesh.destroy(skip=skip or (), skip_unreachable=skip_unreachable, dry_run=change.dry_run)
    outcomes.print_changes(change, f"removed federation {result.federation}", result)
