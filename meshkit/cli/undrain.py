"""``meshkit undrain``: let a drained cluster get requests again."""

from __future__ import annotations

from meshkit.cli.command_classes import App
from meshkit.cli.drain import Cluster, Service
from meshkit.cli.expose import print_result
from meshkit.cli.shared_options import ExecutionOptions, ExistingFederation

app = App()


@app.command()
def undrain(
    cluster: Cluster, service: Service = "", *, execution: ExecutionOptions, federation: ExistingFederation
) -> None:
    """Let a drained cluster get requests again.

    \b
    Examples:
      meshkit undrain eks
      meshkit undrain eks backend
    """
    result = federation.mesh(timeout=execution.timeout).undrain(cluster, service, dry_run=execution.dry_run)
    print_result(result, execution, f"{cluster} can get requests for {service or 'all exposed Services'}")
