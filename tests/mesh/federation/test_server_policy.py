"""Test which pods may connect to Consul's servers."""

from dataclasses import replace

import pytest

from fakes.federation import described, officially
from fakes.server_access import DNS, PORTS, SERVER, find_open_ports, read_policy
from meshkit.base.kubernetes import merge_values
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.mesh.federation import drift, gitops_rendering, runner, server_policy
from meshkit.mesh.federation.install import mesh_releases

SIDECAR = {"consul.hashicorp.com/connect-inject-status": "injected"}
API_GATEWAY = {"gateway.consul.hashicorp.com/managed": "true"}
METRICS = {"global": {"metrics": {"enabled": True, "enableAgentMetrics": True}}}


def create_official(**options):
    federation = officially(described(**options))
    return server_policy.create_manifest(federation, federation.primary)


@pytest.mark.parametrize(
    ("namespace", "labels", "ports"),
    [
        ("consul", SERVER, set(PORTS) - {8502}),
        ("consul", {"app": "consul", "meshkit.dev/draining": "true"}, {8300, 8501, 8503, 8600}),
        ("consul", {"app": "mesh-keeper"}, {8501, 8503, 8600}),
        ("shop", {}, DNS),
        ("shop", SERVER, DNS),
        ("shop", SIDECAR, DNS),
        ("shop", PROXY_LABELS, DNS),
    ],
)
def test_light_chart_admits_only_own_namespace(namespace, labels, ports):
    federation = described()
    policy = server_policy.create_manifest(federation, federation.primary)
    assert find_open_ports(policy, namespace, labels) == ports


@pytest.mark.parametrize(
    ("values", "namespace", "labels", "ports"),
    [
        ({}, "consul", {}, set(PORTS)),
        ({}, "shop", {}, DNS),
        ({}, "shop", SIDECAR, {8501, 8502, 8600}),
        ({}, "shop", API_GATEWAY, {8501, 8502, 8600}),
        ({"connectInject": {"k8sAllowNamespaces": ["shop"]}}, "shop", SIDECAR, {8501, 8502, 8600}),
        ({"connectInject": {"k8sAllowNamespaces": ["shop"]}}, "other", SIDECAR, DNS),
        ({"connectInject": {"k8sAllowNamespaces": []}}, "shop", SIDECAR, DNS),
        ({}, "monitoring", {}, DNS),
        (METRICS, "monitoring", {}, {8501, 8600}),
        (METRICS, "shop", {}, DNS),
        ({"server": {"exposeGossipAndRPCPorts": True}}, "shop", {}, {8300, 8301, 8302, 8600}),
    ],
)
def test_official_chart_also_admits_what_its_values_need(values, namespace, labels, ports):
    assert find_open_ports(create_official(values=values), namespace, labels) == ports


def test_official_chart_admits_the_users_monitoring_namespaces():
    policy = create_official(values=METRICS, probe={"monitoring": {"namespaces": ["metrics"]}})
    admitted = [name for name in ("monitoring", "metrics", "kube-system") if 8501 in find_open_ports(policy, name)]
    assert admitted == ["metrics", "kube-system"]


def test_deleted_policy_is_reported_and_restored(world):
    runner.run(world.context())
    primary = world.federation.primary
    world.clusters["aks"].delete(server_policy.get_ref(primary))

    (difference,) = drift.list_differences(world.context(), primary)
    runner.run(world.context())

    assert server_policy.NAME in difference
    assert drift.list_differences(world.context(), primary) == ()


def test_policy_precedes_a_release_that_another_command_installs(world):
    """The first command after meshkit's update may be ``upgrade``, and its chart alone would cut off the proxies."""
    runner.run(world.context())
    context = world.context()
    primary = world.federation.primary
    world.clusters["aks"].delete(server_policy.get_ref(primary))
    wanted = mesh_releases.create_consul_spec(context, primary, mesh_releases.require_gateway_addresses(context))

    mesh_releases.install(context, "upgrade", primary, wanted)

    assert read_policy(world, "aks")


def test_policy_is_deleted_when_the_user_turns_policies_off(world):
    runner.run(world.context())
    off = {"networkPolicies": {"enabled": False}}
    datacenters = tuple(replace(dc, values=merge_values(dc.values, off)) for dc in world.federation.datacenters)
    world.federation = replace(world.federation, datacenters=datacenters)

    runner.run(world.context())

    assert read_policy(world, "aks") is None


@pytest.mark.parametrize("federation", [described(), officially(described())], ids=["light", "official"])
def test_render_has_the_policy(world, federation):
    world.federation = federation
    rendered = gitops_rendering.render_datacenters(world.context(), {"aks": "203.0.113.1", "eks": "203.0.113.2"})
    assert all(server_policy.create_manifest(federation, one.datacenter) in one.objects for one in rendered)
