"""Test when preflight recommends a stable gateway address."""

from dataclasses import replace

import pytest

from meshkit.mesh.federation.preflight import cluster_facts, cluster_requirements


def create_notes(world, chart="light", **options):
    context = world.context()
    options = {"platform": "aks", "load_balancer": "azure"} | options
    datacenters = tuple(replace(dc, **options) for dc in context.federation.datacenters)
    seen = {dc.name: cluster_facts.observe(context.kube[dc.name], dc, context.clock) for dc in datacenters}
    federation = replace(context.federation, chart=chart, datacenters=datacenters)
    return [note.text for note in cluster_requirements.recommend_stable_addresses(federation, seen)]


@pytest.mark.parametrize(("chart", "names"), [("light", "aks"), ("hashicorp", "aks, eks")])
def test_one_note_names_the_datacenters_that_need_a_stable_address(world, chart, names):
    (note,) = create_notes(world, chart)
    assert f"for {names}, set gatewayAddress to a DNS name" in note


@pytest.mark.parametrize(
    "options",
    [
        {"gateway_address": "mesh.example"},
        {"values": {"meshGateway": {"wanAddress": {"static": "mesh.example"}}}},
        {"gateway_annotations": {"service.beta.kubernetes.io/azure-pip-name": "mesh"}},
        {"gateway_annotations": {"metallb.io/loadBalancerIPs": "192.0.2.1"}},
        {"gateway_annotations": {"kube-vip.io/loadbalancerIPs": "192.0.2.1"}},
        {"platform": "lab"},
    ],
)
def test_stable_address_needs_no_note(world, options):
    assert create_notes(world, **options) == []


def test_later_runs_do_not_repeat_the_note(mesh):
    assert create_notes(mesh) == []


def test_all_datacenters_need_a_stable_address_without_keepers(world):
    (note,) = create_notes(world, "light", probe={"keeper": {"enabled": False}})
    assert "for aks, eks, set gatewayAddress" in note
