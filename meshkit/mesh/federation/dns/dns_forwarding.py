"""Enable or disable the forwarding of names under ``.consul`` from a cluster's DNS server to Consul.

DNS servers need a stable address, so meshkit creates its own Service. The official chart's DNS Service is optional,
and its address changes when Consul is reinstalled. meshkit then writes its entry, and waits until the mesh probe
resolves names. If the Kubernetes API doesn't have the DNS server's configuration, the user gets commands instead.

A node cache or the cloud's DNS can bypass the entry. Commands shouldn't wait in vain for that, so they look for such
obstacles first. Only the configuration counts as evidence, because a DNS server can need minutes to reload.
"""

from __future__ import annotations

import hashlib
import json
import shlex
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from meshkit.base.errors import DeadlineError, ForbiddenError, MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED, get_value, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import parse_context
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, DNS_PORT, DNS_SERVICE
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration
from meshkit.mesh.federation.dns.dns_configuration import (
    NAMESPACE,
    PLACEHOLDER,
    Configuration,
    NodeCache,
    find_change,
    is_forwarding_enabled,
)
from meshkit.mesh.federation.dns.dns_zones import CONSUL, EXPORT_ZONES, Zone, create_block, edit_corefile, is_forwarded
from meshkit.probes.control import agent_reader, agent_runs, regions
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_runs import ProbePlan, RunLength
from meshkit.probes.evaluation.probe_summary import merge_summaries
from meshkit.probes.mechanisms.dns import SYSTEM, DnsTarget
from meshkit.probes.probe import Probe
from meshkit.probes.reasons import OK, REASONS
from meshkit.probes.sample import Series

TASK = "dns"
LOOKUP_TIMEOUT_S = 3.0


def enable(context: Context, dc: Datacenter) -> str:
    """Enable the forwarding, and wait until a pod resolves names of all datacenters. If that fails, undo the change.

    Return commands for the user if the DNS server can't be configured through the Kubernetes API.
    """
    kube = context.kube[dc.name]
    agent_reader.find_agent_pod(context, dc)  # raises an error before anything changes
    before = dns_configuration.read(kube, dc)
    if before.user_object and not (before.address and _is_users_fix(before)):
        _check_user_object(context, dc, before.user_object)
        return ""
    kube.apply(create_service(dc))
    found = dns_configuration.read(kube, dc)
    look_up = partial(find_failure, context, dc)
    check_obstacles(context, TASK, dc, found, look_up)  # an error keeps the Service, because the user's fix needs it
    if found.needs_tcp:
        _check_tcp(context, dc, found.address)
    commands = create_commands(context, dc, found, enabled=True)
    if commands and look_up():
        return commands
    if commands and found.needs_tcp:
        context.observe(Note(f"to forward names over TCP, run these commands:\n{commands}", dc.name))
    changed = False
    try:
        changed = not found.setting.enable and add_entry(context, dc, found)
        context.observe(Progress(TASK, "DNS server not reloaded yet", dc.name))
        context.wait(TASK, dc.name, look_up, hint=create_timeout_hint(dc, found))
    except MeshkitError:
        if changed:
            dns_configuration.write(kube, dc, enabled=found.needs_tcp, udp=True)
            context.observe(Note(f"restored {found.name}", dc.name))
        if not before.address:
            kube.delete(Ref("Service", DNS_SERVICE, dc.namespace))
        raise
    return ""


def disable(context: Context, dc: Datacenter) -> str:
    """Disable the forwarding and delete the Service.

    Return commands for the user if the DNS server can't be configured through the Kubernetes API.
    """
    kube = context.kube[dc.name]
    commands = create_commands(context, dc, dns_configuration.read(kube, dc), enabled=False)
    if not commands:
        dns_configuration.write(kube, dc, enabled=False)
    kube.delete(Ref("Service", DNS_SERVICE, dc.namespace))
    return commands


def create_service(dc: Datacenter) -> Manifest:
    """Return the Service for the DNS port of Consul's servers."""
    ports = [{"name": f"dns-{p.lower()}", "protocol": p, "port": 53, "targetPort": DNS_PORT} for p in ("TCP", "UDP")]
    metadata = {"name": DNS_SERVICE, "namespace": dc.namespace, "labels": dict(MANAGED)}
    # AKS's Deployment Safeguards refuse a selector that another Service has.
    spec = {"selector": {"component": "server", "release": CONSUL_RELEASE}, "ports": ports}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def _is_users_fix(found: Configuration) -> bool:
    """Return whether the user's entry may be one that meshkit has asked for, which needs time to take effect."""
    return found.is_in_cache or bool(found.setting.cloud_servers)


def _check_tcp(context: Context, dc: Datacenter, address: str) -> None:
    """Raise MeshkitError if pods can't query Consul over TCP.

    Check this before the switch to TCP, because lookups pass over UDP until the DNS server reloads its configuration.
    """
    context.wait(
        TASK,
        dc.name,
        lambda: find_failure(context, dc, server=address, transport="tcp"),
        hint=f"allow TCP {DNS_PORT} from all pods to Consul's servers. Until then, the DNS server keeps using UDP",
    )


def _check_user_object(context: Context, dc: Datacenter, name: str) -> None:
    """Raise MeshkitError if a pod can't resolve names although users forward the zone themselves."""
    if failure := find_failure(context, dc):
        raise MeshkitError(
            f"{name} already forwards the zone consul, but a pod {failure}",
            hint=f"remove the zone consul from {name}: {kubectl(dc.context, NAMESPACE)} edit {name}",
            scope=dc.name,
        )
    context.observe(Note(f"{name} already forwards names under .consul; nothing changed", dc.name))


def find_failure(context: Context, source: Datacenter, *, server: str = SYSTEM, transport: str = "udp") -> str:
    """Look up a name of each datacenter from the mesh probe's pod. Return the first failure, or an empty string."""
    names = {f"consul.service.{dc.name}.consul": dc.name for dc in context.federation.datacenters}
    target = partial(DnsTarget, server=server, transport=transport)
    probes = tuple(
        Probe(
            name,
            Series(source=source.name, destination=dc, service="consul", probe="dns"),
            target(f"{name}."),
            timeout_s=LOOKUP_TIMEOUT_S,
        )
        for name, dc in names.items()
    )
    windows, missing = agent_runs.collect_windows(context, ProbePlan({source.name: probes}), RunLength(count=1))
    if missing:
        return f"can't look up names: {missing[source.name]}"
    found = {series.destination: summary for series, summary in merge_summaries(windows).items()}
    for name, dc in names.items():
        reasons = found[dc].reasons if dc in found else {"timeout_reply": 1}
        if OK not in reasons:
            return f"can't resolve {name}: {REASONS[min(reasons)]}"
    return ""


def plan(context: Context) -> tuple[Change, ...]:
    """Return a change for each datacenter where DNS is not enabled yet."""
    if not context.federation.dns and not any(context.each(partial(is_forwarding_enabled, context)).values()):
        return ()
    found = context.each(partial(find_change, context))
    return tuple(change for change in found.values() if change)


def act(context: Context) -> None:
    """Enable DNS in all datacenters."""
    for name, commands in context.each(partial(enable, context)).items():
        if commands and _is_left_to_exports(context, context.get_cluster(name)):
            context.observe(Note("names under .consul need the commands that follow for ServiceExports", name))
        elif commands:
            context.observe(Note(f"to resolve names under .consul, run these commands:\n{commands}", name))


READ_RESOLVER = ("cat", "/etc/resolv.conf")
EXEC_TIMEOUT_S = 10.0
GRACE_S = 10.0
"""How long lookups may fail despite an obstacle. Users may forward the zone in a place that meshkit can't read."""


def check_obstacles(
    context: Context, task: str, dc: Datacenter, found: Configuration, look_up: Callable[[], str]
) -> None:
    """Raise MeshkitError if the pods' queries bypass meshkit's entry, and ``look_up`` keeps returning a failure."""
    if obstacle := _find_obstacle(context, dc, found):
        try:
            context.wait(task, dc.name, look_up, timeout_s=min(GRACE_S, context.timeout_s))
        except DeadlineError as error:
            raise obstacle from error


def add_entry(context: Context, dc: Datacenter, found: Configuration) -> bool:
    """Write meshkit's entry, and return whether it changed. If the cluster refuses that, name the alternatives."""
    try:
        return dns_configuration.write(context.kube[dc.name], dc, enabled=True, zone=found.zone)
    except ForbiddenError as error:
        if obstacle := _find_obstacle(context, dc, found):  # its fix needs no entry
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


def _find_obstacle(context: Context, dc: Datacenter, found: Configuration) -> MeshkitError | None:
    if not found.setting.object:
        return None
    cache = dns_configuration.read_node_cache(context.kube[dc.name])
    if cache and cache.reads_stub_domains and _has_stub_domain(context, dc, found):
        return None
    if found.setting.cloud_servers and _read_name_server(context, dc) in found.setting.cloud_servers:
        return None if found.user_object else _describe_cloud(context, dc, found)
    return _check_cache(context, dc, found, cache) if cache else None


def _has_stub_domain(context: Context, dc: Datacenter, found: Configuration) -> bool:
    if found.setting.format == "stub-domains":
        return True
    config = context.kube[dc.name].get(Ref("ConfigMap", "kube-dns", NAMESPACE))
    return is_forwarded(get_value(config, "data.stubDomains"), found.zone)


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
        working = {found.address, *dns_configuration.list_cluster_servers(context.kube[dc.name])}
    except ForbiddenError:
        return None
    if not servers or servers & working:
        return None
    # CoreDNS does not start if two server blocks have the same zone.
    action = "replace the zone's entry with the block above in" if is_forwarded(cache.text, found.zone) else ""
    return MeshkitError(
        f"pods can't resolve names under {found.zone.domain}: NodeLocal DNSCache sends them to other servers",
        hint=f"{action or 'add the block above to'} the cache's Corefile, then run meshkit again. "
        f"Or {found.zone.alternative}. Edit the Corefile: {kubectl(dc.context, NAMESPACE)} edit {cache.name}",
        detail=cache.create_block(found.zone, found.address).rstrip(),
        scope=dc.name,
    )


WHOLE_COREFILE = "{values}"
"""The placeholder for a whole Corefile."""


def create_commands(context: Context, dc: Datacenter, found: Configuration, *, enabled: bool) -> str:
    """Return the commands that add or remove a zone, or an empty string if none are needed."""
    commands = found.setting.enable if enabled else found.setting.disable
    is_enabled_now = found.state in ("enabled", "user-defined") and not found.needs_tcp
    if not commands or (is_enabled_now if enabled else not found.has_entry):
        return ""
    commands = fill_placeholders(commands, context, dc, found)
    if WHOLE_COREFILE not in commands:
        return commands
    text = _update_other_zones(context, dc, found.enabled if enabled else found.disabled, found.zone)
    return commands.replace(WHOLE_COREFILE, shlex.quote(json.dumps({"corefile": text})))


def _is_left_to_exports(context: Context, dc: Datacenter) -> bool:
    """Return whether ``federate`` later prints a whole Corefile for exports, which also has the zone consul."""
    zone = _get_export_zone(context)
    if not zone:
        return False
    found = dns_configuration.read(context.kube[dc.name], dc, zone)
    return WHOLE_COREFILE in found.setting.enable and found.state in ("disabled", "outdated")


def fill_placeholders(commands: str, context: Context, dc: Datacenter, found: Configuration) -> str:
    """Return commands from ``platforms.yaml`` with the names of a cluster and a zone."""
    names = parse_context(dc.context)
    digest = hashlib.sha256(f"{context.federation.name}/{dc.name}".encode()).hexdigest()
    fields = {
        "context": shlex.quote(dc.context),
        "namespace": found.zone.namespace or dc.namespace,
        "zone": found.zone.domain,
        "zone_name": found.zone.domain.replace(".", "-"),
        "suffix": f"{dc.name[:32]}-{digest[:6]}",  # Cloud DNS allows 63 characters in a zone's name
        "service": found.zone.service,
        "port": str(found.zone.port),
        "cluster": shlex.quote(names.get("name", "CLUSTER")),
        "project": shlex.quote(names.get("project", "PROJECT")),
        "region": shlex.quote(regions.detect_region(context, dc) or names.get("location", "REGION")),
        "address": found.address or PLACEHOLDER,
        "block": create_block(found.address or PLACEHOLDER, zone=found.zone),
    }
    for name, text in fields.items():
        commands = commands.replace(f"{{{name}}}", text)
    return commands


def _get_export_zone(context: Context) -> Zone | None:
    return EXPORT_ZONES.get(context.federation.zone) if context.federation.service_exports else None


def _update_other_zones(context: Context, dc: Datacenter, text: str, changed: Zone) -> str:
    """Return a Corefile in which meshkit's other zones are up to date, so that it doesn't undo an earlier command."""
    for zone in (each for each in (CONSUL, *EXPORT_ZONES.values()) if each != changed):
        other = dns_configuration.read(context.kube[dc.name], dc, zone)
        is_wanted = zone in (CONSUL, _get_export_zone(context)) and not other.user_object
        if not (is_wanted and other.state == "enabled"):
            text = edit_corefile(text, other.address if is_wanted else "", text, zone) or ""
    return text
