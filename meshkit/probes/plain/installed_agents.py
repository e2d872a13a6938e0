"""Install and remove the agents that run a schedule without a mesh.

The agent is one Helm release, and its schedule is another. The schedule contains the addresses that the other agents
had at its installation. So ``describe_stale_addresses`` finds schedules that probe an address which the destination's
agent no longer has.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import MANAGED_SELECTOR, RBAC
from meshkit.base.model.changes import Deletion
from meshkit.base.pod.keeper_addresses import list_hosts
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.session import AnySession
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.probes.control import agent_config_maps, agent_program, agent_reader, schedule_release
from meshkit.probes.control.agent_names import PROBE_RELEASE, PROBE_SELECTOR, PROBES_OBJECTS, SCHEDULE_RELEASE
from meshkit.probes.control.agent_reader import read_name
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.plain import plain_agents
from meshkit.probes.plain.plain_agents import Agent
from meshkit.probes.plain.plain_settings import INTERNAL, PUBLIC
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, ProbeSpec

CHART = helm_releases.get_charts_directory() / "mesh-probe"
POD_KEYS = ("imagePython", "imagePullPolicy", "imagePullSecrets", "nodeSelector", "tolerations")
"""The values that also apply to the pods of CronJobs."""

USER_KEYS = (*POD_KEYS, "agent", "annotations", "monitoring", "networkPolicies")
PERMISSIONS = (
    *(("create", resource, "") for resource in ("secrets", "configmaps", "services")),
    *plain_agents.EXEC,
    *plain_agents.PORT_FORWARD,
    ("create", "deployments", "apps"),
    ("create", "rolebindings", RBAC),
)
_EXAMPLE = "write values of the mesh-probe chart, such as monitoring: {prometheusRule: {enabled: true}}"

Values = Mapping[str, Any]


def load_values(path: Path | str) -> Values:
    """Read the user's values for the chart. Raise UsageError for invalid YAML and for keys that meshkit sets."""
    name, read = config_files.read(path, _EXAMPLE, lambda _: True)
    data = read.data
    problems = list(read.problems)
    if not isinstance(data, Mapping):
        problems.append(Problem((), "expected a mapping of values"))
    else:
        problems += [Problem((key,), f"expected one of {', '.join(USER_KEYS)}") for key in data if key not in USER_KEYS]
        if not isinstance(data.get("agent", {}), Mapping):
            problems.append(Problem(("agent",), "expected a mapping"))
    if problems:
        raise config_files.create_error(name, read, problems, _EXAMPLE)
    return dict(data)


def create_release(
    session: AnySession, cluster: Cluster, wanted: Sequence[ProbeSpec], given: Values | None, image: str
) -> ReleaseSpec:
    """Return the agent's release with the ``given`` values (default: the installed ones). Change nothing."""
    plain_agents.require_permissions(session, cluster, PERMISSIONS, "admin")
    agent_reader.read_schedule_map(session, cluster)  # don't replace a schedule of a newer format
    helm = session.helm(cluster.name)
    is_installed = bool(read_name(session, cluster))
    values = dict(helm.values(PROBE_RELEASE, cluster.namespace) if given is None and is_installed else given or {})
    own = (spec for spec in wanted if not spec.sources or cluster.name in spec.sources)
    net_raw = any(spec.kind == "path" and spec.every_s < CRON_JOB_FROM_S for spec in own)
    agent = {**values.get("agent", {}), "enabled": True, "archive": agent_program.get_archive_name(), "netRaw": net_raw}
    values |= {"mesh": False, "datacenter": cluster.name, "agent": agent} | ({"imagePython": image} if image else {})
    return ReleaseSpec(PROBE_RELEASE, CHART, values)


def check_values(session: AnySession, cluster: Cluster, release: ReleaseSpec) -> None:
    """Raise UsageError if the chart refuses the values, or the cluster lacks the Prometheus operator for them."""
    try:
        manifests = session.helm(cluster.name).template(release.name, cluster.namespace, release.chart, release.values)
    except MeshkitError as error:
        raise UsageError(f"--values: {error.text}", hint=_EXAMPLE, detail=error.detail) from error
    group = "monitoring.coreos.com"
    kinds = [each["kind"] for each in manifests if each["apiVersion"].startswith(group)]
    if kinds and group not in session.kube[cluster.name].api_groups():
        hint = "install the Prometheus operator, or disable serviceMonitor and prometheusRule"
        raise UsageError(f"--values: the cluster has no CRD for {' and '.join(kinds)}", hint, scope=cluster.name)


def install(session: AnySession, cluster: Cluster, release: ReleaseSpec) -> Agent:
    """Install or upgrade an agent, and wait until it runs."""
    kube = session.kube[cluster.name]
    ref = Ref("Deployment", PROBE_RELEASE, cluster.namespace)
    agent_config_maps.create_config_maps(session, cluster, release.values)
    if kube.get(ref):
        helm_releases.install(session, plain_agents.TASK, cluster, release)
    else:  # also if the release is up to date, and its Deployment was deleted
        helm_releases.require_own(session, cluster, release)
        session.helm(cluster.name).install(release.name, cluster.namespace, CHART, release.values, release.mark)
    pods = {cluster.name: PROBE_SELECTOR}
    session.wait(plain_agents.TASK, cluster.name, lambda: get_unready_reason(kube.get(ref), "probe agent"), pods=pods)
    return plain_agents.wait_for_agent(
        session, cluster, kube.get(ref) or {}, {"app": "mesh-probe", "release": PROBE_RELEASE}
    )


def create_schedule_values(cluster: Cluster, agent: ReleaseSpec) -> Values:
    """Return the values for the schedule's release, except for the probes."""
    shared = {key: agent.values[key] for key in POD_KEYS if key in agent.values}
    return shared | {"mesh": False, "source": cluster.name, "archive": agent_program.get_archive_name()}


def read_route(session: AnySession, cluster: Cluster) -> str:
    """Return the kind of the agent's load balancer, or an empty string."""
    return next((via for via, ref in _list_services(cluster).items() if session.kube[cluster.name].get(ref)), "")


def delete_load_balancers(session: AnySession, cluster: Cluster, keep: str = "") -> None:
    """Delete the agent's load balancers, except for that of the kind ``keep``."""
    for via, ref in _list_services(cluster).items():
        if via != keep:
            session.kube[cluster.name].delete(ref)


def list_deletions(session: AnySession, cluster: Cluster) -> list[Deletion]:
    """Return the releases that ``remove`` deletes."""
    releases = (SCHEDULE_RELEASE, PROBE_RELEASE)
    return [each for name in releases for each in helm_releases.plan_uninstall(session, cluster, name)]


def remove(session: AnySession, cluster: Cluster, *, purge: bool = False) -> None:
    """Remove the schedule, the agent and its load balancer. ``purge`` also deletes the results."""
    kube = session.kube[cluster.name]
    delete_load_balancers(session, cluster)
    schedule_release.uninstall(session, cluster)
    # An agent stores its last results when it stops, so its Role must outlast it.
    kube.delete(Ref("Deployment", PROBE_RELEASE, cluster.namespace))

    def pending() -> str:
        pods = kube.list_metadata("Pod", cluster.namespace, selector=PROBE_SELECTOR)
        return "probe agent not stopped yet" if pods else ""

    session.wait(plain_agents.TASK, cluster.name, pending)
    helm_releases.uninstall(session, cluster, PROBE_RELEASE)
    selector = PROBES_OBJECTS if purge else agent_config_maps.ARCHIVE_SELECTOR
    for metadata in kube.list_metadata("ConfigMap", cluster.namespace, selector=selector):
        kube.delete(Ref("ConfigMap", metadata["name"], cluster.namespace))
    kube.delete(Ref("Lease", SCHEDULE_RELEASE, cluster.namespace))


def has_objects(session: AnySession, cluster: Cluster, *, with_results: bool) -> bool:
    """Return whether ``remove`` would delete anything. Raise UsageError for a federation's agent."""
    kube = session.kube[cluster.name]
    selector = PROBES_OBJECTS if with_results else agent_config_maps.ARCHIVE_SELECTOR
    return bool(read_name(session, cluster) or kube.list_metadata("ConfigMap", cluster.namespace, selector=selector))


def _list_services(cluster: Cluster) -> dict[str, Ref]:
    return {via: Ref("Service", f"{PROBE_RELEASE}-{via}", cluster.namespace) for via in (INTERNAL, PUBLIC)}


def describe_stale_addresses(session: AnySession) -> list[str]:
    """Return a note for each cluster whose agent has a new address. Skip clusters that can't be read."""

    def read_addresses(cluster: Cluster) -> Collection[str]:
        kube = session.kube[cluster.name]
        pods = kube.list("Pod", cluster.namespace, selector=PROBE_SELECTOR)
        services = kube.list("Service", cluster.namespace, selector=MANAGED_SELECTOR)
        hosts = (host for service in services for host in list_hosts(service))
        return {*(pod["status"].get("podIP", "") for pod in pods), *hosts}

    current, _ = session.try_each(read_addresses)
    installed, _ = session.try_each(lambda cluster: schedule_release.read_schedule(session, cluster))
    probed = {
        (probe.series.destination, probe.target.host)
        for schedule in filter(None, installed.values())
        for probe in schedule.probes
        if probe.series.probe == NETWORK and isinstance(probe.target, TcpTarget)
    }
    return [
        f"{name}: probes go to {host}, which is no longer the agent's address; create the schedule again"
        for name, host in sorted(probed)
        if name in current and host not in current[name]
    ]
