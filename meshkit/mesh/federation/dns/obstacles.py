"""Find out whether a zone's names need a step by the user, so that commands don't wait in vain.

Only the configuration counts as evidence. Failing lookups don't, because a DNS server can need minutes to reload.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import configuration, node_cache
from meshkit.mesh.federation.dns.configuration import NAMESPACE, Configuration
from meshkit.mesh.federation.dns.manual_commands import fill_placeholders
from meshkit.mesh.federation.dns.node_cache import NodeCache
from meshkit.mesh.federation.dns.zone import has_zone
from meshkit.probes.control import agent_reader
from meshkit.probes.control.agent_names import AGENT_CONTAINER

READ_RESOLVER = ("cat", "/etc/resolv.conf")
EXEC_TIMEOUT_S = 10.0
GRACE_S = 10.0
"""How long lookups may fail despite an obstacle. Users may forward the zone in a place that meshkit can't read."""


def check(context: Context, task: str, dc: Datacenter, found: Configuration, look_up: Callable[[], str]) -> None:
    """Raise MeshkitError if the pods' queries bypass meshkit's entry, and ``look_up`` keeps returning a failure."""
    if obstacle := _find(context, dc, found):
        try:
            context.wait(task, dc.name, look_up, timeout_s=min(GRACE_S, context.timeout_s))
        except DeadlineError as error:
            raise obstacle from error


def add_entry(context: Context, dc: Datacenter, found: Configuration) -> bool:
    """Write meshkit's entry, and return whether it changed. If the cluster refuses that, name the alternatives."""
    try:
        return configuration.write(context.kube[dc.name], dc, enabled=True, zone=found.zone)
    except ForbiddenError as error:
        if obstacle := _find(context, dc, found):  # its fix needs no entry
            raise obstacle from error
        place = f"{found.name} in namespace {found.ref.namespace}" if found.ref.namespace else found.name
        raise ForbiddenError(
            f"can't forward names under {found.zone.domain}: the cluster refuses the change of {place}",
            hint=f"ask a cluster administrator to allow this change, or {found.zone.alternative}",
            detail=error.text,
            scope=dc.name,
        ) from error


def create_timeout_hint(dc: Datacenter, found: Configuration) -> str:
    """Return the hint for names that don't resolve although meshkit has found no obstacle."""
    if found.is_in_cache:
        return f"read the log of the DNS cache: {kubectl(dc.context, NAMESPACE)} logs -l k8s-app=node-local-dns"
    hint = f"read the log of the DNS server: {kubectl(dc.context)} {found.setting.log}"
    if found.user_object:
        hint = f"forward the zone to {found.address} in {found.user_object}, or remove it there"
    return f"{found.setting.limit}. Otherwise, {hint}" if found.setting.limit else hint


def _find(context: Context, dc: Datacenter, found: Configuration) -> MeshkitError | None:
    if not found.setting.object:
        return None
    cache = node_cache.read(context.kube[dc.name])
    if cache and cache.reads_stub_domains and _has_stub_domain(context, dc, found):
        return None
    if found.setting.cloud_servers and _read_name_server(context, dc) in found.setting.cloud_servers:
        return None if found.user_object else _describe_cloud(context, dc, found)
    return _check_cache(context, dc, found, cache) if cache else None


def _has_stub_domain(context: Context, dc: Datacenter, found: Configuration) -> bool:
    if found.setting.format == "stub-domains":
        return True
    config = context.kube[dc.name].get(Ref("ConfigMap", "kube-dns", NAMESPACE))
    return has_zone(get_value(config, "data.stubDomains"), found.zone)


def _read_name_server(context: Context, dc: Datacenter) -> str:
    """Return the first name server of the mesh probe's pod, or an empty string if it can't be read."""
    with suppress(MeshkitError):
        pod = agent_reader.find_agent_pod(context, dc)
        with context.kube[dc.name].exec(pod, dc.namespace, AGENT_CONTAINER, READ_RESOLVER) as execution:
            for line in execution.lines(time.monotonic() + EXEC_TIMEOUT_S, lambda: False):
                match line.decode(errors="replace").split():
                    case ["nameserver", server, *_]:
                        return server
    return ""


def _describe_cloud(context: Context, dc: Datacenter, found: Configuration) -> MeshkitError:
    return MeshkitError(
        f"pods can't resolve names under {found.zone.domain}: {found.setting.cloud_reason}",
        hint=f"run the commands above, then run meshkit again. Or {found.zone.alternative}",
        detail=fill_placeholders(found.setting.cloud_commands, context, dc, found),
        scope=dc.name,
    )


def _check_cache(context: Context, dc: Datacenter, found: Configuration, cache: NodeCache) -> MeshkitError | None:
    servers = cache.list_servers(found.zone)
    try:
        working = {found.address, *node_cache.list_cluster_servers(context.kube[dc.name])}
    except ForbiddenError:
        return None
    if not servers or servers & working:
        return None
    # CoreDNS does not start if two server blocks have the same zone.
    action = "replace the zone's entry with the block above in" if has_zone(cache.text, found.zone) else ""
    return MeshkitError(
        f"pods can't resolve names under {found.zone.domain}: NodeLocal DNSCache sends them to other servers",
        hint=f"{action or 'add the block above to'} the cache's Corefile, then run meshkit again. "
        f"Or {found.zone.alternative}. Edit the Corefile: {kubectl(dc.context, NAMESPACE)} edit {cache.name}",
        detail=cache.create_block(found.zone, found.address).rstrip(),
        scope=dc.name,
    )
