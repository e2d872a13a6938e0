"""Create the serving side of Envoy: the chains for other proxies' connections, and the clusters of applications.

Requests arrive from the relay, which has verified the caller. The agents' polls and tests have TLS connections of
their own, whose encrypted bytes the relay passes on. Routes check the callers of both. The cluster ``app.NAME.PORT``
then chooses a pod. It skips pods that accept no connections, and those that the agent avoids.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.services.expose.pod import envoy_affinity, envoy_http
from meshkit.services.expose.pod.envoy_http import create_upstream_options, get_http2
from meshkit.services.expose.pod.envoy_parts import (
    TLS,
    USUAL_ATTEMPTS,
    Attempts,
    create_cluster,
    create_extension,
    create_hosts,
    create_state,
    create_tls,
)
from meshkit.services.expose.pod.envoy_telemetry import (
    CALLER_STATE,
    DATACENTER_OF,
    DATACENTER_STATE,
    GATEWAY_STATE,
    LABEL_STATE,
)
from meshkit.services.expose.pod.filter_chains import create_chain
from meshkit.services.expose.pod.proxy_view import Address, Avoidance, Export, Json, View, has_affinity
from meshkit.services.expose.pod.relay.relay_contract import CALLER_TYPE, LABEL_TYPE

POD_ATTEMPTS = Attempts(8)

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

CHOOSE_AT_RANDOM: Json = {"lb_policy": "RANDOM"}
"""Like kube-proxy, choose at random. In turns, one pod could get all long polls of a client, or all bad requests."""

COUNT_BY_POD: Json = {"track_cluster_stats": {"per_endpoint_stats": True}}

TRIAL_PERCENT = 3
"""The share of the requests that all pods on trial get together."""


def get_serving_attempts(export: Export) -> Attempts:
    """Return how often a proxy tries to connect to an application."""
    return USUAL_ATTEMPTS if export["host"] else POD_ATTEMPTS


def can_compare_pods(view: View, export: Export) -> bool:
    """Return whether answers can reveal a bad pod. With affinity, each pod gets the requests of other clients."""
    if export["protocol"] == "tcp" or export["host"] or has_affinity(export):
        return False
    return len(view.find_endpoints(export)) > 1


def can_avoid_pods(view: View, export: Export) -> bool:
    """Return whether the proxy avoids the pods that hang or fail."""
    return not export.get("keeps_failing_pods") and can_compare_pods(view, export)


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
    pods = view.find_pods(export)
    cluster = create_cluster(name, pods) | (AVOID_LOST_PODS if view.can_skip_pods(export) else PATIENT)
    if has_affinity(export):
        cluster |= envoy_affinity.create_ring(len(pods))
    if can_compare_pods(view, export):
        cluster |= CHOOSE_AT_RANDOM
    if can_avoid_pods(view, export):
        cluster |= COUNT_BY_POD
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


HEADER_READER = create_extension(
    "header",
    "filters.listener.proxy_protocol.v3.ProxyProtocol",
    rules=[
        {"tlv_type": kind, "on_tlv_present": {"metadata_namespace": "relay", "key": key}}
        for kind, key in ((LABEL_TYPE, "label"), (CALLER_TYPE, "caller"))
    ],
)
HEADER_FIELDS = {
    LABEL_STATE: "%DYNAMIC_METADATA(relay:label)%",
    CALLER_STATE: "%DYNAMIC_METADATA(relay:caller)%",
    DATACENTER_STATE: DATACENTER_OF.format("metadata.filter_metadata['relay']['label']"),
    GATEWAY_STATE: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
}
HEADER_KEEPER = create_extension(
    "header",
    "filters.network.set_filter_state.v3.Config",
    on_new_connection=[create_state(key, value, factory_key="envoy.string") for key, value in HEADER_FIELDS.items()],
)
"""The filters that give requests the fields of the header with which the relay has started their connection."""


def create_streams_chain(view: View) -> Json:
    """Return the chain for the streams of HTTP ports."""
    return create_chain("streams", [HEADER_KEEPER, envoy_http.create_exit(view, is_for_lanes=True)])


def create_refusals_chain(view: View) -> Json:
    """Return the chain for the streams that the relay could not pass on."""
    return create_chain("refusals", [HEADER_KEEPER, envoy_http.create_refuser(view)])


def create_mesh_chain(view: View) -> Json:
    """Return the chain for the TLS connections of other proxies' Envoys."""
    tls = _create_server_tls({"prefix": f"spiffe://{view.trust_domain}/"}, is_local=False)
    return create_chain("mesh", [HEADER_KEEPER, envoy_http.create_exit(view, is_for_lanes=False)], transport_socket=tls)


def create_local_chain(view: View) -> Json:
    """Return the chain for this Envoy's TLS connections to itself. It admits only the proxy's own identity."""
    own = view.get_spiffe_id(view.config["identity"], view.config["datacenter"])
    tls = _create_server_tls({"exact": own}, is_local=True)
    return create_chain("local", [envoy_http.create_exit(view, is_for_lanes=False)], transport_socket=tls)


def _create_server_tls(callers: Json, *, is_local: bool) -> Json:
    """Return TLS settings without resumption, which would skip the check of the caller's certificate."""
    return create_extension(
        "tls",
        f"{TLS}.DownstreamTlsContext",
        common_tls_context=create_tls([callers], is_local=is_local),
        require_client_certificate=True,
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )
