"""Enable or disable the forwarding of names under ``.consul`` from a cluster's DNS server to Consul.

DNS servers need a stable address, so meshkit creates its own Service. The official chart's DNS Service is optional, and
its address changes when Consul is reinstalled.
"""

from __future__ import annotations

import json
import shlex
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_detection import cluster_name
from meshkit.clusters.backends.base.kube import Manifest, Ref
from meshkit.mesh.consul.names import CONSUL_RELEASE, DNS_PORT, DNS_SERVICE
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import configuration, zone
from meshkit.mesh.federation.dns.configuration import NAMESPACE, PLACEHOLDER, Configuration
from meshkit.mesh.federation.dns.forwarding_state import find_change, is_enabled
from meshkit.probes.control import agent_reader, regions, runs
from meshkit.probes.control.runs import ProbePlan, RunLength
from meshkit.probes.evaluation.summary import merge_summaries
from meshkit.probes.mechanisms.dns import SYSTEM, DnsTarget
from meshkit.probes.probe import Probe
from meshkit.probes.reasons import OK, REASONS
from meshkit.probes.series import Series

TASK = "dns"
LOOKUP_TIMEOUT_S = 3.0


def enable(context: Context, dc: Datacenter) -> str:
    """Enable the forwarding, and wait until a pod resolves names of all datacenters. If that fails, undo the change.

    Return commands for the user if the DNS server can't be configured through the Kubernetes API.
    """
    kube = context.kube[dc.name]
    agent_reader.find_agent_pod(context, dc)  # raises an error before anything changes
    before = configuration.read(kube, dc)
    if before.user_object:
        _check_user_object(context, dc, before.user_object)
        return ""
    kube.apply(create_service(dc))
    found = configuration.read(kube, dc)
    if found.needs_tcp:
        _check_tcp(context, dc, found.address)
    commands = create_commands(context, dc, found, enabled=True)
    if commands and find_failure(context, dc):
        return commands
    if commands and found.needs_tcp:
        context.observe(Note(f"to forward names over TCP, run these commands:\n{commands}", dc.name))
    changed = not found.setting.enable and configuration.write(kube, dc, enabled=True)
    context.observe(Progress(TASK, "DNS server not reloaded yet", dc.name))
    hint = f"read the log of the DNS server: {kubectl(dc.context)} {found.setting.log}"
    hint = f"{found.setting.limit}. Otherwise, {hint}" if found.setting.limit else hint
    try:
        context.wait(TASK, dc.name, lambda: find_failure(context, dc), hint=hint)
    except MeshkitError:
        if changed:
            configuration.write(kube, dc, enabled=found.needs_tcp, udp=True)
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
    commands = create_commands(context, dc, configuration.read(kube, dc), enabled=False)
    if not commands:
        configuration.write(kube, dc, enabled=False)
    kube.delete(Ref("Service", DNS_SERVICE, dc.namespace))
    return commands


def create_commands(context: Context, dc: Datacenter, found: Configuration, *, enabled: bool) -> str:
    """Return the commands for a DNS server that meshkit can't configure, or an empty string if none are needed."""
    commands = found.setting.enable if enabled else found.setting.disable
    is_enabled_now = found.state in ("enabled", "user-defined") and not found.needs_tcp
    if not commands or (is_enabled_now if enabled else not found.has_entry):
        return ""
    fields = {
        "context": shlex.quote(dc.context),
        "namespace": found.zone.namespace or dc.namespace,
        "zone": found.zone.domain,
        "zone_name": found.zone.domain.replace(".", "-"),
        "service": found.zone.service,
        "port": str(found.zone.port),
        "cluster": shlex.quote(cluster_name(dc.context) or "CLUSTER"),
        "region": shlex.quote(regions.detect_region(context, dc) or "REGION"),
        "address": found.address or PLACEHOLDER,
        "values": shlex.quote(json.dumps({"corefile": found.enabled if enabled else found.disabled})),
        "block": zone.create_block(found.address or PLACEHOLDER, zone=found.zone),
    }
    for name, text in fields.items():
        commands = commands.replace(f"{{{name}}}", text)
    return commands


def create_service(dc: Datacenter) -> Manifest:
    """Return the Service for the DNS port of Consul's servers."""
    ports = [{"name": f"dns-{p.lower()}", "protocol": p, "port": 53, "targetPort": DNS_PORT} for p in ("TCP", "UDP")]
    metadata = {"name": DNS_SERVICE, "namespace": dc.namespace, "labels": dict(MANAGED)}
    # AKS's Deployment Safeguards refuse a selector that another Service has.
    spec = {"selector": {"component": "server", "release": CONSUL_RELEASE}, "ports": ports}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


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
    windows, missing = runs.collect_windows(context, ProbePlan({source.name: probes}), RunLength(count=1))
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
    if not context.federation.dns and not any(context.each(partial(is_enabled, context)).values()):
        return ()
    found = context.each(partial(find_change, context))
    return tuple(change for change in found.values() if change)


def act(context: Context) -> None:
    """Enable DNS in all datacenters."""
    for name, commands in context.each(partial(enable, context)).items():
        if commands:
            context.observe(Note(f"to resolve names under .consul, run these commands:\n{commands}", name))
