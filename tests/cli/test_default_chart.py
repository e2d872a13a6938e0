"""Test which chart and which Consul a federation gets if the user chooses none."""

from __future__ import annotations

from pathlib import Path

import pytest

from base.platforms import nodes
from fakes.backends import replace_backends
from fakes.federation import OFFICIAL, official_chart, predate_default_consul
from fakes.network import DROPPED
from meshkit import Fleet, MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation.charts.official import chart_versions, pod_webhook

MESH_YAML = "datacenters:\n  aks: {context: aks}\n  eks: {context: eks}\n"
ADDRESSES = ("--gateway-address", "aks=203.0.113.1", "--gateway-address", "eks=203.0.113.2")


@pytest.fixture
def world(monkeypatch, tmp_path):
    """Return clusters of a cloud."""
    monkeypatch.chdir(tmp_path)
    Path("mesh.yaml").write_text(MESH_YAML)
    made = replace_backends(monkeypatch)
    for name, cluster in made.clusters.items():
        cluster.put({"kind": "Node", **nodes.AKS, "metadata": nodes.AKS["metadata"] | {"name": f"{name}-node"}})
        made.wan.helms[name].repository[chart_versions.DEFAULT] = OFFICIAL
    return made


def federate(meshkit, arguments):
    result = meshkit("federate", *arguments.split())
    assert result.code == 0, result.err
    return result


def read_consul_versions(world):
    found = (cluster.get(Ref("StatefulSet", "consul-server", "consul")) for cluster in world.clusters.values())
    return {mesh_images.get_server_version(each) for each in found}


def ask_for_sidecar(world):
    metadata = {"name": "web", "namespace": "shop", "annotations": {pod_webhook.ANNOTATION: "true"}}
    world.clusters["eks"].put({"kind": "Pod", "metadata": metadata, "status": {"phase": "Running"}})


@pytest.mark.parametrize("arguments", ["aks eks", "-f mesh.yaml"])
def test_new_federation_gets_light_chart_without_a_notice(meshkit, world, arguments):
    result = federate(meshkit, arguments)

    assert world.state.identity().federation.chart == "light"
    assert read_consul_versions(world) == {"2.1.1"}
    assert "chart" not in result.err


def test_existing_federation_keeps_official_chart(meshkit, world):
    federate(meshkit, "aks eks --chart official")
    Path("init.yaml").write_text(meshkit("init", "aks", "eks").out)

    for arguments in ("aks eks", "-f mesh.yaml", "-f init.yaml"):
        federate(meshkit, arguments)
        saved = world.state.identity().federation
        assert (saved.chart, saved.chart_version) == ("hashicorp", "2.1.0")
        assert read_consul_versions(world) == {"2.1.1"}


@pytest.mark.parametrize("arguments", ["", "-f mesh.yaml", "--chart light", "--image-registry mirror.example"])
def test_existing_federation_keeps_its_consul(meshkit, world, monkeypatch, arguments):
    with predate_default_consul(monkeypatch):
        federate(meshkit, "aks eks")

    federate(meshkit, arguments)

    assert read_consul_versions(world) == {"1.22.7"}
    assert "consul:2.1.1" not in meshkit("render").out


def test_new_datacenter_gets_consul_of_its_federation(meshkit, world, monkeypatch):
    with predate_default_consul(monkeypatch):
        federate(meshkit, "aks eks")
    world.add_cluster("gke")

    federate(meshkit, "gke")

    assert read_consul_versions(world) == {"1.22.7"}


@pytest.mark.parametrize("command", ["federate aks eks", "federate -f mesh.yaml --dry-run", "render aks eks"])
def test_pod_that_asks_for_sidecar_stops_command_without_choice(meshkit, world, command):
    ask_for_sidecar(world)

    result = meshkit(*command.split())

    assert result.code == 2
    assert "eks: these pods ask for a sidecar, but have none: shop/web" in result.err
    assert "--chart official or --chart light" in result.err
    assert world.state.identity() is None


def test_python_api_stops_for_pod_that_asks_for_sidecar(world):
    ask_for_sidecar(world)
    with pytest.raises(MeshkitError, match="pods ask for sidecar injection"):
        Fleet().federate("aks", "eks")


@pytest.mark.parametrize("chart", ["light", "official"])
def test_chosen_chart_is_installed_despite_pod_that_asks_for_sidecar(meshkit, world, chart):
    ask_for_sidecar(world)
    federate(meshkit, f"aks eks --chart {chart}")
    federate(meshkit, "aks eks")


@pytest.mark.parametrize("command", ["federate", "render"])
@pytest.mark.parametrize("option", ["--chart-version 1.9.11", "--chart-version 2.0.4", "--chart old"])
def test_new_federation_refuses_official_chart_with_holes(meshkit, world, tmp_path, command, option):
    official_chart(tmp_path, "2.0.3", "2.0.3").rename("old")

    result = meshkit(command, "aks", "eks", *option.split())

    assert result.code == 2
    assert result.err.endswith("--chart-version 2.1.0\n")
    assert world.state.identity() is None


def test_light_chart_remains_possible_after_network_blocks_official_chart(meshkit, world):
    world.networks["eks"].calls = [DROPPED]
    blocked = meshkit("federate", "aks", "eks", "--chart", "official")
    assert blocked.code == 1
    assert "--chart light" in blocked.err

    federate(meshkit, "aks eks --chart light")


@pytest.mark.parametrize("fault", ["unreachable", "forbidden"])
def test_render_does_not_guess_chart_of_federation_that_it_cant_see(meshkit, world, fault):
    if fault == "unreachable":
        world.clusters["aks"].faults.unreachable = True
    else:
        world.clusters["aks"].faults.forbid("get", "configmaps")

    result = meshkit("render", "-f", "mesh.yaml", *ADDRESSES, "--output-dir", "out")

    assert result.code == 2
    assert "can't tell whether federation mesh exists, and which chart it has" in result.err
    assert not Path("out").exists()
    assert world.state.identity() is None
    assert meshkit("render", "aks", "eks", *ADDRESSES, "--chart", "light").code == 0
    assert meshkit("render", "aks", "eks", *ADDRESSES, "--chart-version", "1.9.11").code == 0


@pytest.mark.usefixtures("world")
def test_render_uses_default_chart_for_clusters_without_federation(meshkit):
    rendered = meshkit("render", "aks", "eks", *ADDRESSES)
    assert rendered.out == meshkit("render", "aks", "eks", *ADDRESSES, "--chart", "light").out != ""
