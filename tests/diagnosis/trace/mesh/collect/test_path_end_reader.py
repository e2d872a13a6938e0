"""Test reading the pods of a path."""

from __future__ import annotations

from fakes.shop import Shop
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.mesh.collect import path_end_reader
from meshkit.mesh.consul.envoy_admin import has_envoy


def test_parse_pod_returns_scheduling_error() -> None:
    condition = {"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available"}
    found = {"metadata": {"name": "gateway", "namespace": "consul"}, "status": {"conditions": [condition]}}

    assert path_end_reader.parse_pod(found).not_ready_reasons == ("not scheduled: 0/1 nodes are available",)


def test_native_sidecar_is_a_container_of_its_pod() -> None:
    first = [{"name": "consul-connect-inject-init"}, {"name": "consul-dataplane", "restartPolicy": "Always"}]
    found = {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"containers": [{"name": "app"}]}}
    native = found | {"spec": found["spec"] | {"initContainers": first}}
    ended = found | {"spec": found["spec"] | {"initContainers": [{"name": "envoy"}]}}

    assert path_end_reader.parse_pod(native).containers == ("app", "consul-dataplane")
    assert (has_envoy(native), has_envoy(ended)) == (True, False)


def test_trace_ignores_gateway_pod_that_is_being_deleted(shop: Shop) -> None:
    cluster = shop.cluster("eks")
    pod = cluster.get(Ref("Pod", shop.gateway("eks"), "consul")) or {}
    old = {"name": "old", "namespace": "consul", "deletionTimestamp": "2026-01-01T00:00:00Z"}
    cluster.put(pod | {"metadata": old | {"labels": pod["metadata"]["labels"]}})
    assert cluster.get(Ref("Pod", "old", "consul"))

    assert shop.trace().unavailable == {}
