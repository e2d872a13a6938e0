"""Replace and delete the ACL tokens that the official chart's Job creates for the primary's servers."""

from __future__ import annotations

from meshkit.clusters.backends.client_protocols import Consul
from meshkit.mesh.consul.acl import SERVER_DESCRIPTION
from meshkit.mesh.federation import secret_reload
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.shared_state import read_secrets


def replace(context: Context, task: str) -> None:
    """Make all servers of the primary use the replication token instead of the tokens that the chart created."""
    primary = context.federation.primary
    secret = read_secrets(context).tokens["replication"].reveal()

    def pending() -> str:
        pods = secret_reload.list_running_servers(context, primary)
        for pod in pods:
            context.server(primary.name, pod).use_agent_token(secret)
        return "" if len(pods) >= (primary.servers or 1) else "a Consul server is still starting"

    context.wait(task, primary.name, pending)


def delete(consul: Consul) -> None:
    """Delete the tokens that the chart created for the servers."""
    for token in consul.tokens():
        if str(token.get("Description")).startswith(SERVER_DESCRIPTION):
            consul.delete_token(token["AccessorID"])
