"""Find schedules that probe an address which the destination's agent no longer has."""

from __future__ import annotations

from collections.abc import Collection

from meshkit.base.kubernetes import MANAGED_SELECTOR
from meshkit.base.pod.keeper_addresses import list_hosts
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import schedules
from meshkit.probes.control.agent_names import PROBE_SELECTOR
from meshkit.probes.evaluation.layers import NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget


def describe(session: AnySession) -> list[str]:
    """Return a note for each cluster whose agent has a new address. Skip clusters that can't be read."""

    def read_addresses(cluster: Cluster) -> Collection[str]:
        kube = session.kube[cluster.name]
        pods = kube.list("Pod", cluster.namespace, selector=PROBE_SELECTOR)
        services = kube.list("Service", cluster.namespace, selector=MANAGED_SELECTOR)
        hosts = (host for service in services for host in list_hosts(service))
        return {*(pod["status"].get("podIP", "") for pod in pods), *hosts}

    current, _ = session.try_each(read_addresses)
    installed, _ = session.try_each(lambda cluster: schedules.read_schedule(session, cluster))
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
