"""Install and remove the agents that run a schedule without a mesh."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from meshkit.base.config import config_files
from meshkit.base.config.config_files import Problem
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.changes import Deletion
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.session import AnySession
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.probes.control import agent_program, agent_reader, probe_agent, schedules
from meshkit.probes.control.agent_names import PROBE_RELEASE, PROBE_SELECTOR, PROBES_OBJECTS, SCHEDULE_RELEASE
from meshkit.probes.control.agent_reader import read_name
from meshkit.probes.plain import agents
from meshkit.probes.plain.agents import Agent
from meshkit.probes.plain.settings import INTERNAL, PUBLIC
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, ProbeSpec

CHART = helm_releases.get_charts_directory() / "mesh-probe"
POD_KEYS = ("imagePython", "imagePullPolicy", "imagePullSecrets", "nodeSelector", "tolerations")
"""The values that also apply to the pods of CronJobs."""

USER_KEYS = (*POD_KEYS, "agent", "annotations", "monitoring", "networkPolicies")
PERMISSIONS = (
    *(("create", resource, "") for resource in ("secrets", "configmaps", "services")),
    *agents.EXEC,
    *agents.PORT_FORWARD,
    ("create", "deployments", "apps"),
    ("create", "rolebindings", "rbac.authorization.k8s.io"),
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
    agents.require_permissions(session, cluster, PERMISSIONS, "admin")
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
    probe_agent.create_config_maps(session, cluster, release.values)
    if kube.get(ref):
        helm_releases.install(session, agents.TASK, cluster, release)
    else:  # also if the release is up to date, and its Deployment was deleted
        helm_releases.require_own(session, cluster, release)
        session.helm(cluster.name).install(release.name, cluster.namespace, CHART, release.values, release.mark)
    pods = {cluster.name: PROBE_SELECTOR}
    session.wait(agents.TASK, cluster.name, lambda: get_unready_reason(kube.get(ref), "probe agent"), pods=pods)
    return agents.wait_for_agent(session, cluster, kube.get(ref) or {}, {"app": "mesh-probe", "release": PROBE_RELEASE})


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
    schedules.uninstall(session, cluster)
    # An agent stores its last results when it stops, so its Role must outlast it.
    kube.delete(Ref("Deployment", PROBE_RELEASE, cluster.namespace))

    def pending() -> str:
        pods = kube.list_metadata("Pod", cluster.namespace, selector=PROBE_SELECTOR)
        return "probe agent not stopped yet" if pods else ""

    session.wait(agents.TASK, cluster.name, pending)
    helm_releases.uninstall(session, cluster, PROBE_RELEASE)
    selector = PROBES_OBJECTS if purge else probe_agent.ARCHIVE_SELECTOR
    for metadata in kube.list_metadata("ConfigMap", cluster.namespace, selector=selector):
        kube.delete(Ref("ConfigMap", metadata["name"], cluster.namespace))
    kube.delete(Ref("Lease", SCHEDULE_RELEASE, cluster.namespace))


def has_objects(session: AnySession, cluster: Cluster, *, with_results: bool) -> bool:
    """Return whether ``remove`` would delete anything. Raise UsageError for a federation's agent."""
    kube = session.kube[cluster.name]
    selector = PROBES_OBJECTS if with_results else probe_agent.ARCHIVE_SELECTOR
    return bool(read_name(session, cluster) or kube.list_metadata("ConfigMap", cluster.namespace, selector=selector))


def _list_services(cluster: Cluster) -> dict[str, Ref]:
    return {via: Ref("Service", f"{PROBE_RELEASE}-{via}", cluster.namespace) for via in (INTERNAL, PUBLIC)}
