"""Make new and restarted servers do now what Consul's timers would make them do later.

Errors are ignored, because the timers still run, and the caller's wait reports what is missing.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends import gossip
from meshkit.mesh.consul import capabilities
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import find_oldest_version


def share_members(context: Context, datacenter: Datacenter) -> None:
    """Send a list of WAN members to each server of a datacenter that lacks a secondary's server.

    Gossip announces a new member for about a second, which a datacenter without a running mesh gateway misses.
    After a restart, the primary's only server knows no other member, so it gets the list of a secondary.
    """
    primary = context.federation.primary
    secondaries = context.federation.secondaries
    held = context.state.secrets()
    others = {dc.name for dc in secondaries} - {datacenter.name}
    if not others or held is None:
        return
    source = secondaries[0] if datacenter.primary else primary
    with suppress(MeshkitError):
        alive = [member for member in context.consul(source.name).wan_members() if member.status == "alive"]
        if not any(member.datacenter == primary.name for member in alive):
            return  # a failure to join must stay visible
        wanted = {member.name for member in alive if member.datacenter in others}
        outdated = [pod for pod in _list_servers(context, datacenter) if _is_outdated(context, datacenter, pod, wanted)]
        if outdated and (source_pods := _list_servers(context, source)):
            request = gossip.create_empty_list(held.gossip.reveal())
            complete = gossip.exchange(context.kube[source.name], source_pods[0], source.namespace, request)
            for pod in outdated:
                gossip.exchange(context.kube[datacenter.name], pod, datacenter.namespace, complete)


def _list_servers(context: Context, datacenter: Datacenter) -> list[str]:
    pods = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=SERVER_SELECTOR)
    return [pod["metadata"]["name"] for pod in pods if is_ready(pod)]


def _is_outdated(context: Context, datacenter: Datacenter, pod: str, wanted: set[str]) -> bool:
    """Return whether a server has joined the primary, but lacks members. A failure to join must stay visible."""
    members = context.server(datacenter.name, pod).wan_members()
    has_joined = any(member.datacenter == context.federation.primary.name for member in members)
    return has_joined and not wanted <= {member.name for member in members}


def create_ca_prompt(context: Context, datacenter: Datacenter) -> Callable[[], None]:
    """Return a function that replaces a secondary's leader once, if it reaches the primary but has no mesh CA yet.

    While the primary's load balancer starts, a leader doubles its pause between requests for the CA up to 256 s
    (``retryLoopBackoff`` in Consul's leader_connect.go). A new leader requests the CA and replicates at once.
    """
    is_done = datacenter.primary or datacenter.servers == 1

    def prompt() -> None:
        nonlocal is_done
        if is_done:
            return
        with suppress(MeshkitError):
            consul = context.consul(datacenter.name)
            consul.services(context.federation.primary.name)  # raises UnreachableError
            version = find_oldest_version(consul.lan_members(), datacenter.name)
            if not consul.has_mesh_ca() and not capabilities.LEADERSHIP_TRANSFER.is_missing_in(version):
                consul.transfer_leadership()
            is_done = True

    return prompt
