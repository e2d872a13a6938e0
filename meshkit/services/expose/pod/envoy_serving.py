"""Create the serving side of Envoy: the chains for other proxies' connections, and the clusters of applications.

All connections arrive at one port. Their ALPN names select the chain of a TCP port and its caller, whose handshake
checks the caller's certificate. All other connections carry HTTP, and routes check their callers. The cluster
``app.NAME.PORT`` then chooses a pod. It skips pods that accept no connections, and those that the agent avoids.

The pods of a headless ServiceExport come and go with each rollout. So each such Service has its own listener on
loopback, and the listener of all Services only passes the encrypted bytes on. A listener within Envoy can lose the end
of a stream if the last bytes fill its small buffer.
"""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network

from meshkit.services.expose.pod import envoy_affinity, envoy_http, envoy_lines, envoy_telemetry
from meshkit.services.expose.pod.envoy_http import create_upstream_options, get_http2
from meshkit.services.expose.pod.envoy_parts import (
    ANY_TCP_PORT,
    TLS,
    USUAL_ATTEMPTS,
    Attempts,
    create_cluster,
    create_extension,
    create_hosts,
    create_tls,
    get_alpn,
)
from meshkit.services.expose.pod.filter_chains import CLOSED, Choice, choose_by_alpn, create_chain, create_tcp_proxy
from meshkit.services.expose.pod.proxy_names import LOCAL_PORT
from meshkit.services.expose.pod.proxy_view import (
    Address,
    Avoidance,
    Export,
    Json,
    View,
    get_member_group,
    has_affinity,
)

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


MESH = "mesh"
LOCAL = "local"
"""The listeners for other proxies, and for the proxy itself. The second one admits only the proxy's own identity."""

INNER_HOSTS = IPv4Network("127.128.0.0/10")


def find_inner_listeners(view: View) -> dict[str, Address]:
    """Return the addresses of the listeners for members, by name. A hash keeps them stable while others come and go."""
    groups = sorted(set(filter(None, map(get_member_group, view.exports))))
    names: dict[int, str] = {}
    for name in (f"{outer}.{group}" for outer in _list_outer_listeners(view) for group in groups):
        number = zlib.crc32(name.encode()) % INNER_HOSTS.num_addresses
        while number in names:
            number = (number + 1) % INNER_HOSTS.num_addresses
        names[number] = name
    return {name: (str(INNER_HOSTS[number]), LOCAL_PORT) for number, name in names.items()}


def create_choices(view: View) -> Iterator[tuple[str, Choice]]:
    """Yield the name and the chains of each serving listener, the inner ones first."""
    groups = defaultdict(list)
    for each in view.exports:
        if each["protocol"] == "tcp":
            groups[get_member_group(each)].append(each)
    ports = groups.pop("", [])
    for outer in _list_outer_listeners(view):
        for group, exports in groups.items():
            yield f"{outer}.{group}", _create_member_choice(view, outer, group, exports)
        yield outer, _create_outer_choice(view, outer, ports, list(groups))


def _list_outer_listeners(view: View) -> list[str]:
    return [MESH, LOCAL] if any(map(view.is_own, view.peers)) else [MESH]


def _create_outer_choice(view: View, outer: str, ports: Sequence[Export], groups: Sequence[str]) -> Choice:
    leading: dict[tuple[str, ...], Json] = {(get_alpn(group),): _pass_on(f"{outer}.{group}") for group in groups}
    for export in ports:
        leading |= {(alpn,): chain for alpn, chain in _create_tcp_chains(view, outer, export)}
    if outer == LOCAL:
        caller = {"exact": view.get_spiffe_id(view.config["identity"], view.config["datacenter"])}
    else:
        caller = {"prefix": f"spiffe://{view.trust_domain}/"}
    tls = _create_server_tls([caller], outer)
    uploads = create_chain(outer, [envoy_http.create_exit(view, is_for_uploads=True)], transport_socket=tls)
    requests = create_chain(outer, [envoy_http.create_exit(view)], transport_socket=tls)
    anywhere = {envoy_http.UPLOAD_ALPN: uploads, ANY_TCP_PORT: CLOSED}
    return choose_by_alpn(leading, anywhere, default=requests)


def _create_member_choice(view: View, outer: str, group: str, exports: Sequence[Export]) -> Choice:
    chains = (each for export in exports for each in _create_tcp_chains(view, outer, export))
    return choose_by_alpn({(get_alpn(group), alpn): chain for alpn, chain in chains}, anywhere={})


def _pass_on(listener: str) -> Json:
    return create_chain(listener, [create_tcp_proxy(cluster=listener)])


def _create_tcp_chains(view: View, outer: str, export: Export) -> Iterator[tuple[str, Json]]:
    """Yield each admitted caller's ALPN name with its chain. The callers in one datacenter share a chain."""
    for datacenter in sorted(set(export["callers"].values())):
        callers = [name for name, at in export["callers"].items() if at == datacenter and view.is_allowed(name)]
        callers = [name for name in callers if view.is_own(name) == (outer == LOCAL)]
        if callers:
            # The handshake checks the caller. An RBAC filter would let a server's greeting pass.
            tls = _create_server_tls([{"exact": view.get_spiffe_id(name, datacenter)} for name in callers], outer)
            chain = create_chain(outer, _create_tcp_filters(view, export, datacenter), transport_socket=tls)
            yield from ((get_alpn(export["key"], name), chain) for name in callers)


def _create_tcp_filters(view: View, export: Export, datacenter: str) -> list[Json]:
    key = export["key"]
    proxy = create_tcp_proxy(
        envoy_lines.SERVING_FORMAT.format(f"from.{key}.{datacenter}"),
        envoy_telemetry.create_tcp_access_logs(view, export, caller=datacenter),
        cluster=f"app.{key}",
        max_connect_attempts=get_serving_attempts(export).number,
        **(envoy_affinity.HASH_POLICY if has_affinity(export) else {}),
    )
    return [envoy_affinity.create_receiver(view, datacenter), proxy] if has_affinity(export) else [proxy]


def _create_server_tls(callers: Sequence[Json], outer: str) -> Json:
    """Return TLS settings without resumption, which would skip the check of the caller's certificate."""
    return create_extension(
        "tls",
        f"{TLS}.DownstreamTlsContext",
        common_tls_context=create_tls(callers, is_local=outer == LOCAL),
        require_client_certificate=True,
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )
