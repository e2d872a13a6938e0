"""Test gathering the evidence of a path. Unavailable data must not raise errors."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import urllib3

from fakes import envoy
from fakes.clock import START
from fakes.servers import CertificateFiles, kubeconfig, raw_server
from fakes.shop import LISTENERS, NEAR, ROUTE, SOCKETS, Shop
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.model.federation_state import MAX_SKEW_S
from meshkit.clusters.backends import kube_requests
from meshkit.clusters.backends.client_protocols import Consul, Ref, Reply
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.collect import consul_view_reader, path_probes, sidecar_tracer, tagged_request
from meshkit.diagnosis.trace.mesh.collect.path_probes import CLUSTER_NAME
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import Trace
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import API_SERVER, CONSUL, TAGGED_REQUEST, Evidence
from meshkit.mesh.consul import consul_names, envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR


class Silent:
    """Consul servers that refuse all requests."""

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def ask(*_: Any, **__: Any) -> None:
            raise UnreachableError(f"eks: {name}: gone")

        return ask


def get_error(evidence: Evidence, name: str, datacenter: str = "") -> str:
    return evidence.unavailable[DataSource(name, datacenter)].message


def named(evidence: Evidence) -> tuple[str, str, str]:
    """Return the verdict, the code of the cause and the first broken hop."""
    found = diagnose(evidence)
    return found.verdict, found.cause.code if found.cause else "", found.first_broken or ""


def test_tested_shows_who_answered(shop: Shop) -> None:
    seen = shop.trace()
    assert seen.request
    denied = replace(seen.request, status=403, head="RBAC: access denied")
    requests = (seen.request, denied, replace(seen.request, ended="closed", status=0), None)
    found = [diagnose(replace(seen, request=each)).tested for each in requests]
    assert found == ["application", "proxy", "connection", "nothing"]


@pytest.mark.parametrize(
    ("greeting", "expected"),
    [
        (b"\x07\x00\x00\x00\x0a8.4.0\x00", ("healthy", "", "")),
        (b"\x0a\x00\x00\x00\xff\x69\x04blocked", ("broken", "service_errors", "service")),
    ],
)
def test_greeting_ends_connections_to_service(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, greeting: bytes, expected: tuple[str, str, str]
) -> None:
    send = tagged_request.send_request

    def greet(*arguments: Any, **options: Any) -> Any:
        return tagged_request._recognize_greeting(replace(send(*arguments, **options), status=0), greeting)

    monkeypatch.setattr(tagged_request, "send_request", greet)
    seen = shop.trace()
    assert named(seen) == expected
    assert not {measurement_keys.SIDECAR, *measurement_keys.HANDSHAKES} & {*seen.measurements}
    assert "MySQL" in get_error(seen, "TLS handshakes")


def test_trace_gathers_all_evidence_of_healthy_path(shop: Shop) -> None:
    seen = shop.trace()

    assert seen.unavailable == {}
    assert seen.request
    assert (seen.request.ended, seen.request.status, seen.request.port) == ("answered", 200, 9000)
    assert [proxy and proxy.id for side in seen.sides for proxy in (side.sidecar, side.gateway)] == [
        "frontend-proxy",
        "mesh-gateway",
        "backend-proxy",
        "mesh-gateway",
    ]
    assert set(measurement_keys.ORDER) <= set(seen.measurements)
    assert seen.destination.pod
    assert seen.destination.pod.listening == {("127.0.0.1", 8080), ("10.25.0.5", 20000)}


def test_request_contains_tag_and_path(shop: Shop) -> None:
    seen = Trace(shop.mesh.context(), ROUTE, "/healthz")()

    sent = shop.cluster("eks").loopback.sent[0].decode()
    assert seen.request
    assert sent.startswith("GET /healthz HTTP/1.1\r\nHost: backend\r\n")
    assert sent.count(seen.request.tag) == 2


def test_counters_include_only_increases_during_the_request(shop: Shop) -> None:
    pages = shop.cluster("aks").loopback.admin["backend"]
    name = "cluster.local_app.upstream_cx_total"
    pages[envoy_admin.STATS] = envoy.stats({name: 41})

    def count() -> None:
        pages[envoy_admin.STATS] = envoy.stats({name: 42})

    shop.cluster("eks").loopback.counted = count
    seen = shop.trace()

    assert seen.destination.sidecar
    assert (seen.destination.sidecar.counters[name], seen.destination.sidecar.totals[name]) == (1, 42)


def test_unreachable_api_server_does_not_affect_other_cluster(shop: Shop) -> None:
    shop.cluster("aks").faults.unreachable = True
    shop.cluster("eks").loopback.replies.clear()

    seen = shop.trace()

    assert not seen.destination.reachable
    assert "API server" in get_error(seen, API_SERVER, "aks")
    assert seen.source.sidecar
    assert named(seen)[0] in ("unknown", "broken")
    assert named(seen)[1] in ("", "servers_unreachable", "no_endpoint")


@pytest.mark.parametrize(("hung", "other"), [("aks", "eks"), ("eks", "aks")])
def test_hanging_api_server_is_skipped_after_the_first_step(
    shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hung: str, other: str
) -> None:
    monkeypatch.setattr(kube_requests, "TIMEOUT", urllib3.Timeout(connect=0.05, read=0.05))
    context, taken = shop.mesh.context(), list[socket.socket]()

    def consul(name: str) -> Consul:
        if name == hung:
            raise UnreachableError("not to be forwarded to", scope=name)
        return context.consul(name)

    with raw_server(b"", taken) as url:
        silent = KubeClient("aks", kubeconfig(tmp_path / "config", url, CertificateFiles(tmp_path).certificate))
        seen = Trace(replace(context, kube={**context.kube, hung: silent}, consul=consul), ROUTE)()

    requested = (
        API_SERVER,
        sidecar_tracer.SERVER_CA,
        sidecar_tracer.GOSSIP_KEY,
        sidecar_tracer.DNS_CONFIG,
        sidecar_tracer.VOLUMES,
    )
    assert len(taken) == len(requested)
    assert all("within 0.05 s" in get_error(seen, name, hung) for name in requested)
    assert path_probes.UNREACHABLE in {
        error.message for source, error in seen.unavailable.items() if source.datacenter == hung
    }
    assert shop.cluster(other).agents.requests


def test_unreachable_consul_servers_are_reported(shop: Shop) -> None:
    context = shop.mesh.context()

    def away(name: str) -> None:
        raise UnreachableError("no reachable Consul server has a leader yet", scope=name)

    seen = Trace(replace(context, consul=away), ROUTE)()

    assert seen.source.consul is None
    assert seen.source.reachable
    assert "no reachable Consul server" in get_error(seen, CONSUL, "eks")
    assert named(seen)[0] == "unknown"


@pytest.mark.parametrize("page", ["", "not json", "[]", '{"configs": 1}'])
def test_invalid_admin_response_is_reported(shop: Shop, page: str) -> None:
    pages = shop.cluster("aks").loopback.admin["backend"]
    for path in pages:
        pages[path] = page

    seen = shop.trace()

    assert seen.destination.sidecar is None
    assert "did not return an Envoy admin response" in get_error(seen, "destination sidecar")


def test_unresponsive_admin_interface_is_reported(shop: Shop) -> None:
    del shop.cluster("aks").loopback.admin[shop.gateway("aks")]

    seen = shop.trace()

    assert seen.destination.gateway is None
    assert "does not answer" in get_error(seen, "destination gateway")
    hops = {hop.hop: hop for hop in diagnose(seen).hops}
    assert hops["destination gateway"].detail == "forwarded the request"


def test_missing_probe_agent_is_reported(shop: Shop) -> None:
    shop.cluster("eks").agents.answers = lambda: iter([])

    seen = shop.trace()

    assert measurement_keys.FORWARD not in seen.measurements
    assert "ended before the run" in get_error(seen, measurement_keys.FORWARD, "eks")
    assert measurement_keys.REVERSE in seen.measurements


def test_sockets_are_unknown_in_pod_without_cat(shop: Shop) -> None:
    shop.cluster("aks").loopback.tables.clear()

    seen = shop.trace()

    assert seen.destination.pod
    assert seen.destination.pod.listening is None
    assert get_error(seen, sidecar_tracer.SOCKETS) == "no container of pod backend has the program cat"


def test_verdict_is_unknown_without_permission_for_port_forwards(shop: Shop) -> None:
    shop.cluster("eks").faults.forbid("create", "pods/portforward")

    seen = shop.trace()

    assert seen.request is None
    assert named(seen)[0] == "unknown"


def test_forbidden_source_namespace_is_reported(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """The request can't be sent, so the verdict is unknown."""
    eks = shop.cluster("eks")

    def guarded(look: Callable[..., Any]) -> Callable[..., Any]:
        def refuse(pod: str, namespace: str, *rest: Any, **options: Any) -> Any:
            if namespace == "shop":
                raise ForbiddenError(f"eks: user cannot create resource pods/portforward in namespace {namespace}")
            return look(pod, namespace, *rest, **options)

        return refuse

    for name in ("loopback_get", "loopback_send"):
        monkeypatch.setattr(eks, name, guarded(getattr(eks, name)))

    seen = shop.trace()

    assert seen.request is None
    assert "pods/portforward" in get_error(seen, TAGGED_REQUEST)
    assert "pods/portforward" in get_error(seen, "source sidecar")
    assert seen.source.gateway
    assert named(seen) == ("unknown", "", "")


@pytest.mark.parametrize(
    ("gateway", "cause"),
    [
        pytest.param(True, ("broken", "envoy_hangs"), id="the gateway's admin answers"),
        pytest.param(False, ("unknown", ""), id="nobody does"),
    ],
)
def test_silent_source_hangs_only_if_other_pods_respond(
    shop: Shop,
    gateway: bool,  # noqa: FBT001 - a column
    cause: tuple[str, str],
) -> None:
    loopback = shop.cluster("eks").loopback
    loopback.replies["frontend"] = Reply(b"", ended=False, took_s=3.0)
    del loopback.admin["frontend"]
    if not gateway:
        loopback.admin.clear()

    assert named(shop.trace())[:2] == cause


def test_trace_finds_unregistered_service(shop: Shop) -> None:
    shop.mesh.wan.store("aks").health.clear()
    shop.cluster("eks").loopback.replies.clear()

    assert named(shop.trace()) == ("broken", "destination_not_registered", "lookup")


def test_trace_finds_wrong_port(shop: Shop) -> None:
    shop.cluster("aks").loopback.tables["backend"] = [SOCKETS[0], SOCKETS[1].replace("1F90", "2382")]
    shop.cluster("eks").loopback.replies.clear()

    assert named(shop.trace())[1] in ("wrong_port", "sidecar_down")


def test_trace_reads_clocks_of_envoys(shop: Shop) -> None:
    shop.cluster("aks").loopback.date = START + timedelta(days=4)

    seen = shop.trace()

    assert seen.destination.sidecar
    assert seen.source.sidecar
    assert abs((seen.destination.sidecar.skew_s or 0) - 4 * 86400) < MAX_SKEW_S
    assert abs(seen.source.sidecar.skew_s or 0) < MAX_SKEW_S


def test_clock_is_unknown_without_date_header(shop: Shop) -> None:
    shop.cluster("aks").loopback.date = None

    seen = shop.trace()

    assert seen.destination.sidecar
    assert seen.destination.sidecar.skew_s is None


def test_trace_looks_up_destination_only_with_by_name(shop: Shop) -> None:
    Trace(shop.mesh.context(), ROUTE, by_name=True)()
    shop.trace()

    asked = [
        probe["target"]["name"]
        for request in shop.cluster("eks").agents.requests
        for probe in request["probes"]
        if probe["series"]["probe"] in (measurement_keys.DNS, measurement_keys.CLUSTER_DNS)
    ]
    assert asked == ["backend.service.aks.consul.", CLUSTER_NAME, "consul.service.aks.consul.", CLUSTER_NAME]


def test_trace_probes_each_healthy_instance_once(shop: Shop) -> None:
    held = shop.mesh.wan.store("aks").health["backend", True]
    for address, status in (("10.25.0.6", "passing"), ("10.25.0.7", "critical"), ("10.25.0.5", "passing")):
        entry = deepcopy(held[0])
        entry["Service"]["Address"] = address
        entry["Checks"] = [{"Name": "app", "Status": status}]
        held.append(entry)

    seen = shop.trace()

    assert [name for name in seen.measurements if name.startswith(measurement_keys.OTHER_INSTANCE)] == [
        f"{measurement_keys.OTHER_INSTANCE}10.25.0.6:20000"
    ]


def test_evidence_contains_no_gossip_key(shop: Shop) -> None:
    seen = shop.trace()
    held = shop.mesh.context().state.secrets()

    assert held
    assert seen.source.gossip == seen.destination.gossip != ""
    assert held.gossip.reveal() not in repr(seen)


def test_trace_finds_different_gossip_key(shop: Shop) -> None:
    cluster = shop.cluster("aks")
    secret = cluster.get(Ref("Secret", consul_names.GOSSIP, "consul"))
    assert secret
    cluster.put(secret | {"data": {"key": "b3RoZXI="}})

    assert named(shop.trace()) == ("degraded", "gossip_key_differs", "control plane")


@pytest.mark.parametrize(
    ("place", "text", "forwards"),
    [
        ("coredns", ".:53 {\n  kubernetes cluster.local\n}\n", False),
        ("coredns", ".:53 {\n  errors\n}\nconsul:53 {\n  forward . 10.43.0.9\n}\n", True),
        ("coredns", "consul {\n  forward . 10.43.0.9\n}\n", True),
        ("coredns", "consul.example:53 {\n  forward . 10.43.0.9\n}\n", False),
        ("coredns", ".:53 {\n  forward consul 10.43.0.9\n}\n", True),
        ("coredns", ".:53 {\n  # consul:53 {\n}\n", False),
        ("coredns", "example.com, dns://consul:53 {\n}\n", True),
        ("coredns-custom", "consul:53 {\n  errors\n}\n", True),
        ("kube-dns", '{"consul": ["10.43.0.9"]}', True),
        ("elsewhere", "consul:53 {\n}\n", False),
    ],
)
def test_trace_reads_dns_configuration(shop: Shop, place: str, text: str, forwards: bool) -> None:  # noqa: FBT001 - a column
    maps = {place: {{"coredns-custom": "corp.server", "kube-dns": "stubDomains"}.get(place, "Corefile"): text}}
    if place == "coredns-custom":
        maps["coredns"] = {"Corefile": "import custom/*.server\n"}
    for name, data in maps.items():
        metadata = {"name": name, "namespace": "kube-system"}
        shop.cluster("eks").put({"kind": "ConfigMap", "metadata": metadata, "data": data})

    assert shop.trace().source.dns_forwards is forwards


def test_trace_finds_wrong_selector(shop: Shop) -> None:
    cluster = shop.cluster("aks")
    service = cluster.get(Ref("Service", consul_names.GATEWAY_SERVICE, "consul"))
    assert service
    service["spec"]["selector"] = {"app": "gateway"}
    cluster.put(service)
    shop.cluster("eks").loopback.replies.clear()

    assert named(shop.trace()) == ("broken", "gateway_deselected", "destination gateway")


def test_transparent_sidecar_gets_no_request(shop: Shop) -> None:
    proxy = shop.mesh.wan.store("eks").health["frontend", True][0]["Service"]["Proxy"]
    proxy |= {"Upstreams": [], "Mode": "transparent"}

    assert "frontend-proxy is a transparent proxy" in get_error(shop.trace(), TAGGED_REQUEST)


def test_servers_that_stop_responding_are_unreachable(shop: Shop) -> None:
    context = shop.mesh.context()

    seen = Trace(replace(context, consul=lambda _: Silent()), ROUTE)()

    assert seen.source.consul is None
    assert "gone" in get_error(seen, CONSUL, "eks")
    assert named(seen)[1] == "servers_unreachable"


@pytest.mark.parametrize(("begun", "half_open"), [(3, False), (40, True)])
def test_few_half_open_connections_are_ignored(shop: Shop, begun: int, half_open: bool) -> None:  # noqa: FBT001 - a column
    # Other clients can cause a few half-open connections, but meshkit's probes cause dozens.
    row = "   1: 0600990A:20FB 0104630A:9C40 03 00000000:00000000 01:00000062 00000001     0"
    shop.cluster("aks").loopback.tables[shop.gateway("aks")] = [SOCKETS[0], *[row] * begun]
    trace = Trace(shop.mesh.context(), ROUTE)

    assert trace._has_half_open(shop.trace().destination) is half_open


def test_trace_probes_each_gateway_pod_if_there_are_several(shop: Shop) -> None:
    found = shop.cluster("aks").list("Pod", "consul", selector=GATEWAY_SELECTOR)[0]
    labels, status = found["metadata"]["labels"], found["status"] | {"podIP": "10.25.0.9"}
    meta = {"name": "second", "namespace": "consul", "labels": labels}
    shop.cluster("aks").put({"kind": "Pod", "metadata": meta, "spec": found["spec"], "status": status})

    seen = shop.trace()

    tried = {
        name
        for name in seen.measurements
        if name.startswith((measurement_keys.SOURCE_POD, measurement_keys.DESTINATION_POD))
    }
    assert tried == {f"{measurement_keys.DESTINATION_POD}{at}" for at in (found["status"]["podIP"], "10.25.0.9")}


def test_evidence_does_not_change_after_the_trace(shop: Shop) -> None:
    # Threads that miss their deadline may still write to the trace's own data.
    trace = Trace(shop.mesh.context(), ROUTE)
    seen = trace()
    for late in (trace.unavailable, trace.sent.unavailable, trace.probes.unavailable):
        late[DataSource(TAGGED_REQUEST)] = UnreachableError("late")

    assert seen.unavailable == {}


def test_upstream_without_datacenter_leads_to_the_same_datacenter(shop: Shop) -> None:
    del shop.mesh.wan.store("eks").health["frontend", True][0]["Service"]["Proxy"]["Upstreams"][0]["Datacenter"]
    found = diagnose(shop.trace())

    assert found.cause
    assert found.cause.code == "upstream_missing"
    assert "'backend:9000:aks'" in found.cause.fix


def test_trace_finds_gateway_mode_in_service_defaults(shop: Shop) -> None:
    entry = {"Kind": "service-defaults", "Name": "frontend", "MeshGateway": {"Mode": "none"}}
    shop.mesh.context().consul("aks").write_config_entry(entry)
    shop.cluster("eks").loopback.admin["frontend"] = envoy.pages("frontend-proxy", clusters={}, listeners=LISTENERS)
    shop.cluster("eks").loopback.replies.clear()
    found = diagnose(shop.trace())

    assert found.cause
    assert found.cause.code == "gateway_mode_none"
    assert "set MeshGateway.Mode to local in service-defaults of frontend" in found.cause.fix


def test_trace_names_the_instance_that_received_the_request(shop: Shop) -> None:
    cluster, sidecars = shop.cluster("aks"), shop.mesh.wan.store("aks").health["backend", True]
    pod = deepcopy(cluster.get(Ref("Pod", "backend", "shop")) or {})
    pod["status"]["podIP"] = "10.25.0.6"
    cluster.put(pod | {"metadata": {"name": "second", "namespace": "shop"}})
    sidecars.append(deepcopy(sidecars[0]))
    sidecars[1]["Service"]["Address"] = "10.25.0.6"
    pages = cluster.loopback.admin["second"] = dict(cluster.loopback.admin["backend"])
    received = {envoy_admin.STATS: envoy.stats({"cluster.local_app.upstream_cx_tx_bytes_total": 90})}
    shop.cluster("eks").loopback.counted = lambda: pages.update(received)

    seen = shop.trace()

    assert seen.destination.pod
    assert seen.destination.sidecar
    assert seen.destination.pod.name == seen.destination.sidecar.pod == "second"
    assert f"{measurement_keys.OTHER_INSTANCE}10.25.0.5:20000" in seen.measurements


def test_trace_names_the_gateway_that_forwarded_the_request(shop: Shop) -> None:
    cluster, first = shop.cluster("eks"), shop.gateway("eks")
    pod = deepcopy(cluster.get(Ref("Pod", first, "consul")) or {})
    cluster.put(pod | {"metadata": {"name": "second", "namespace": "consul", "labels": pod["metadata"]["labels"]}})
    pages = cluster.loopback.admin["second"] = dict(cluster.loopback.admin[first])
    forwarded = {envoy_admin.STATS: envoy.stats({f"cluster.{NEAR}.upstream_cx_total": 1})}
    cluster.loopback.counted = lambda: pages.update(forwarded)

    gateway = shop.trace().source.gateway

    assert gateway
    assert gateway.pod == "second"


def test_consul_view_that_ends_after_deadline_is_kept(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    read_view = consul_view_reader.read_view

    def read_late(*arguments: Any) -> Any:
        time.sleep(sidecar_tracer.MIN_STEP_S + 0.2)  # the deadline of the other calls uses the real clock
        return read_view(*arguments)

    monkeypatch.setattr(sidecar_tracer, "READ_END_S", 0.0)
    monkeypatch.setattr(sidecar_tracer, "GRACE_S", 600.0)
    monkeypatch.setattr(consul_view_reader, "read_view", read_late)

    assert shop.trace().source.consul is not None
