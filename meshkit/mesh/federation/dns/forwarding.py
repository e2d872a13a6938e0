"""Enable or disable the forwarding of names under ``.consul`` from a cluster's DNS server to Consul.

DNS servers need a stable address, so meshkit creates its own Service. The official chart's DNS Service is optional, and
its address changes when Consul is reinstalled.
"""

from __future__ import annotations

from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, DNS_PORT, DNS_SERVICE
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import configuration, obstacles
from meshkit.mesh.federation.dns.configuration import NAMESPACE, Configuration
from meshkit.mesh.federation.dns.forwarding_state import find_change, is_enabled
from meshkit.mesh.federation.dns.manual_commands import create_commands, is_left_to_exports
from meshkit.probes.control import agent_reader, agent_runs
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
    before = configuration.read(kube, dc)
    if before.user_object and not (before.address and _is_users_fix(before)):
        _check_user_object(context, dc, before.user_object)
        return ""
    kube.apply(create_service(dc))
    found = configuration.read(kube, dc)
    look_up = partial(find_failure, context, dc)
    obstacles.check(context, TASK, dc, found, look_up)  # an error keeps the Service, because the user's fix needs it
    if found.needs_tcp:
        _check_tcp(context, dc, found.address)
    commands = create_commands(context, dc, found, enabled=True)
    if commands and look_up():
        return commands
    if commands and found.needs_tcp:
        context.observe(Note(f"to forward names over TCP, run these commands:\n{commands}", dc.name))
    changed = False
    try:
        changed = not found.setting.enable and obstacles.add_entry(context, dc, found)
        context.observe(Progress(TASK, "DNS server not reloaded yet", dc.name))
        context.wait(TASK, dc.name, look_up, hint=obstacles.create_timeout_hint(dc, found))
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
    if not context.federation.dns and not any(context.each(partial(is_enabled, context)).values()):
        return ()
    found = context.each(partial(find_change, context))
    return tuple(change for change in found.values() if change)


def act(context: Context) -> None:
    """Enable DNS in all datacenters."""
    for name, commands in context.each(partial(enable, context)).items():
        if commands and is_left_to_exports(context, context.get_cluster(name)):
            context.observe(Note("names under .consul need the commands that follow for ServiceExports", name))
        elif commands:
            context.observe(Note(f"to resolve names under .consul, run these commands:\n{commands}", name))
