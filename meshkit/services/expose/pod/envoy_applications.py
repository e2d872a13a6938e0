"""Create the clusters that lead to applications, and choose the pods in them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.services.expose.pod import envoy_affinity
from meshkit.services.expose.pod.envoy_cluster_parts import USUAL_ATTEMPTS, Attempts, create_cluster, create_hosts
from meshkit.services.expose.pod.envoy_http import create_upstream_options, get_http2
from meshkit.services.expose.pod.view import Address, Avoidance, Export, Json, View, has_affinity

POD_ATTEMPTS = Attempts(8)
"""The number doesn't depend on the pods, because it is part of the listener of all Services."""

PATIENT: Json = {"connect_timeout": "1.25s"}
"""Each attempt outlasts Linux's first repetition of a SYN, and all of them take as long as those for a host."""

AVOID_LOST_PODS: Json = {
    "connect_timeout": "0.75s",
    "outlier_detection": {
        "split_external_local_origin_errors": True,
        "consecutive_local_origin_failure": 2,
        "enforcing_consecutive_5xx": 0,
        "enforcing_success_rate": 0,
        "enforcing_local_origin_success_rate": 0,
        "interval": "1s",
        "base_ejection_time": "10s",
        "max_ejection_time": "30s",
        "max_ejection_percent": 100,
    },
    "common_lb_config": {"healthy_panic_threshold": {"value": 1}},  # use all pods if none is left
}
"""Settings that try another pod soon, and skip a pod after two failed connections. No response counts as a failure."""

COMPARE_PODS: Json = {"lb_policy": "RANDOM", "track_cluster_stats": {"per_endpoint_stats": True}}
"""Like kube-proxy, choose at random. In turns, one pod could get all long polls of a client, or all bad requests."""

TRIAL_PERCENT = 3
"""The share of the requests that all pods on trial get together."""


def get_serving_attempts(export: Export) -> Attempts:
    """Return how often a proxy tries to connect to an application."""
    return USUAL_ATTEMPTS if export["host"] else POD_ATTEMPTS


def can_compare_pods(view: View, export: Export) -> bool:
    """Return whether answers can reveal a bad pod. With affinity, each pod gets the requests of other clients."""
    if export["protocol"] == "tcp" or export["host"] or has_affinity(export) or export.get("keeps_failing_pods"):
        return False
    return len(view.find_endpoints(export)) > 1


def create_application_cluster(view: View, export: Export) -> Json:
    """Return the cluster ``app.NAME.PORT``."""
    name = f"app.{export['key']}"
    if export["host"]:
        cluster = create_cluster(name, [(export["host"], export["port"])])
        del cluster["upstream_bind_config"]  # a distant host needs large buffers
        cluster |= {"type": "STRICT_DNS", "dns_lookup_family": "V4_PREFERRED"}
    else:
        cluster = _create_pod_cluster(view, export, name)
    if export["protocol"] == "tcp":
        return cluster
    # Close idle connections before the application does, which would fail a request that starts at the same time.
    return cluster | create_upstream_options(get_http2(view, export), {"idle_timeout": "1s"})


def _create_pod_cluster(view: View, export: Export, name: str) -> Json:
    # Like kube-proxy, use terminating pods while no pod is ready.
    pods = view.find_endpoints(export) or view.find_endpoints(export, "serving")
    skips_pods = view.has_several_nodes(export) if export.get("keeps_failing_pods") else len(pods) > 1
    cluster = create_cluster(name, pods) | (AVOID_LOST_PODS if skips_pods else PATIENT)
    if has_affinity(export):
        cluster |= envoy_affinity.create_ring(len(pods))
    if can_compare_pods(view, export):
        cluster |= COMPARE_PODS
        cluster["load_assignment"] |= _choose_pods(pods, view.avoided_pods.get(export["key"], {}))
    return cluster


def _choose_pods(pods: Sequence[Address], avoided: Mapping[Address, Avoidance]) -> Json:
    """Return endpoints without the avoided pods. A factor below 100 lets requests spill over to those on trial."""
    working = [pod for pod in pods if pod not in avoided]
    on_trial = [pod for pod in pods if pod in avoided and avoided[pod].is_on_trial]
    if not working or not on_trial:
        return {"endpoints": [create_hosts(working or pods)]}
    return {
        "endpoints": [create_hosts(working), create_hosts(on_trial) | {"priority": 1}],
        "policy": {"overprovisioning_factor": 100 - TRIAL_PERCENT},
    }
