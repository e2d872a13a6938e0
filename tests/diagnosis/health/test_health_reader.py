"""Test the check for connections that mesh gateways have refused."""

from __future__ import annotations

import json

import pytest

from fakes.federation import FakeFederation
from meshkit.api import health_reports
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation import runner

CLUSTER = "aks.internal.1111.consul"


@pytest.fixture
def mesh():
    made = FakeFederation()
    runner.run(made.context())
    return made


def set_pages(mesh, pages):
    """Set the admin pages of the gateway in eks, and return its name."""
    (pod,) = mesh.clusters["eks"].list("Pod", "consul", selector=GATEWAY_SELECTOR)
    mesh.clusters["eks"].loopback.admin[pod["metadata"]["name"]] = pages
    return pod["metadata"]["name"]


def run(mesh):
    (result,) = (each for each in health_reports.check(mesh.context()).checks if each.code == "gateway_limit_reached")
    return result.verdict, result.detail


def test_gateways_without_refusals_pass(mesh):
    assert run(mesh) == ("pass", "")


@pytest.mark.parametrize(
    ("counter", "limit"),
    [
        ("upstream_cx_overflow", "MaxConnections, which is 20,000"),
        ("upstream_rq_pending_overflow", "MaxPendingRequests, which is 1,024"),
    ],
)
def test_refusals_warn_and_name_limit(mesh, counter, limit):
    thresholds = [{"max_connections": 20_000, "max_pending_requests": 1024}]
    stats = {"stats": [{"name": f"cluster.{CLUSTER}.{counter}", "value": 7}]}
    clusters = {"cluster_statuses": [{"name": CLUSTER, "circuit_breakers": {"thresholds": thresholds}}]}
    pod = set_pages(mesh, {envoy_admin.REFUSAL_STATS: json.dumps(stats), envoy_admin.CLUSTERS: json.dumps(clusters)})
    text = f"eks: since its start, {pod} has refused 7 connections to datacenter aks at its limit {limit}"
    assert run(mesh) == ("warn", text)


def test_unreadable_counters_do_not_pass(mesh):
    set_pages(mesh, {envoy_admin.REFUSAL_STATS: "<html>"})
    verdict, detail = run(mesh)
    assert verdict == "warn"
    assert detail.startswith("eks: can't read the counters of the mesh gateways")
