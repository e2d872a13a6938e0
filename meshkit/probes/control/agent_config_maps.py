"""Create the ConfigMaps with the probe agent's program and results.

They are not part of the Helm release, because the program is too large for the release's Secret and the results must
outlive the release. meshkit also creates the ConfigMaps for results, because RBAC can't restrict the agent to creating
only these.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from meshkit.base.kubernetes import MANAGED, get_value
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.concurrent_calls import write_each
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_names
from meshkit.probes.control.agent_names import PROBE_RELEASE, PROBES_OBJECTS
from meshkit.probes.control.agent_program import AGENT, get_archive_name
from meshkit.probes.pod.outages import outage_storage
from meshkit.probes.pod.result_store import ROLL_UPS, count_merged_segments

ARCHIVE_LABELS = {"app": "mesh-probe", "component": "agent"} | MANAGED
ARCHIVE_SELECTOR = "app=mesh-probe,component=agent"
"""Label selector for the ConfigMaps with the agent's program."""

SEGMENTS = 8
"""The chart's default number of ConfigMaps for results."""


def is_absent(session: AnySession, cluster: Cluster) -> bool:
    """Return whether a cluster is meant to have no agent. Plain clusters have one only during a schedule."""
    settings = Ref("ConfigMap", PROBE_RELEASE, cluster.namespace)
    return isinstance(cluster, PlainCluster) and session.kube[cluster.name].get(settings) is None


def create_config_maps(session: AnySession, cluster: Cluster, values: Mapping[str, Any]) -> None:
    """Create the missing ConfigMaps. ``values`` are the Helm values of the probe's release."""
    if get_value(values, "agent.enabled") is False:
        return
    kube = session.kube[cluster.name]
    held = kube.list_metadata("ConfigMap", cluster.namespace, selector=PROBES_OBJECTS)
    existing = {metadata["name"] for metadata in held}
    missing = [] if get_archive_name() in existing else [_create_archive(kube, cluster)]
    segments = get_value(values, "agent.results.segments")
    count = segments if isinstance(segments, int) else SEGMENTS
    numbers = {
        "": count,
        **dict.fromkeys(ROLL_UPS, count_merged_segments(count)),
        **outage_storage.count_segments(count),
    }
    for suffix, number in numbers.items():
        component = f"results{suffix}"
        for place in range(number):
            name = f"{PROBE_RELEASE}-{component}-{place}"
            if name not in existing:
                missing.append(_create_config_map(name, cluster, {"app": "mesh-probe", "component": component}))
    write_each(kube.apply, missing)


def ensure_archive(session: AnySession, cluster: Cluster) -> str:
    """Return the name of the ConfigMap with this version's program. Create the ConfigMap if it is missing."""
    kube = session.kube[cluster.name]
    held = kube.list_metadata("ConfigMap", cluster.namespace, selector=ARCHIVE_SELECTOR)
    if all(metadata["name"] != get_archive_name() for metadata in held):
        kube.apply(_create_archive(kube, cluster))
    return get_archive_name()


def delete_old_archives(session: AnySession, cluster: Cluster) -> None:
    """Delete ConfigMaps with the agent's program from earlier versions, unless the schedule uses them."""
    kube = session.kube[cluster.name]
    keep = {get_archive_name()}
    keep.update(_list_mounted(kube, cluster))
    for item in kube.list_metadata("ConfigMap", cluster.namespace, selector=ARCHIVE_SELECTOR):
        if item["name"] not in keep:
            kube.delete(Ref("ConfigMap", item["name"], cluster.namespace))


def _list_mounted(kube: Kube, cluster: Cluster) -> Iterator[str]:
    jobs = [job["spec"]["jobTemplate"] for job in kube.list("CronJob", cluster.namespace, selector="app=mesh-probe")]
    for workload in (*jobs, *kube.list("Deployment", cluster.namespace, selector=agent_names.COLLECTOR_SELECTOR)):
        for volume in workload["spec"]["template"]["spec"].get("volumes", ()):
            if "configMap" in volume:
                yield volume["configMap"]["name"]


def _create_archive(kube: Kube, cluster: Cluster) -> Manifest:
    manifest = _create_config_map(get_archive_name(), cluster, ARCHIVE_LABELS)
    # The name contains a digest of the content, so kubelets need not watch for changes.
    manifest |= {"immutable": True, "binaryData": AGENT.binary_data}
    unlabeled = kube.get(Ref("ConfigMap", get_archive_name(), cluster.namespace))
    return AGENT.keep_stored_archive(manifest, unlabeled)


def _create_config_map(name: str, cluster: Cluster, labels: Mapping[str, str]) -> Manifest:
    metadata = {"name": name, "namespace": cluster.namespace, "labels": dict(labels)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
