"""Test federations whose Consul is older than meshkit's default."""

from dataclasses import replace

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import CONSUL_VERSION_LABEL
from meshkit.clusters.backends.client_protocols import Member
from meshkit.mesh.consul import capabilities, versions
from meshkit.mesh.federation import runner, service_failover
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.mesh.federation.mesh_observation import observe
from meshkit.report import status_output
from meshkit.services.expose import proxy_installation

OLD = "1.14.11"


def use_lab_with(world, version, **settings):
    for cluster in world.clusters.values():
        for node in cluster.list("Node"):
            node["metadata"].setdefault("labels", {})[CONSUL_VERSION_LABEL] = version
            cluster.put(node | {"kind": "Node"})
    world.federation = replace(world.federation, **settings)
    world.federation = default_settings.resolve_defaults(world.context()).federation


def test_lab_gets_image_of_its_nodes(world):
    use_lab_with(world, OLD)
    runner.run(world.context())
    assert world.wan.values("eks")["global"]["image"] == f"docker.io/hashicorp/consul:{OLD}"
    assert world.wan.helms["eks"].values("mesh-probe", "consul")["imageConsul"].endswith(OLD)


@pytest.mark.parametrize(("version", "chart"), [("2.1.1", "light"), (OLD, "hashicorp")])
def test_lab_with_release_or_official_chart_keeps_default(world, version, chart):
    use_lab_with(world, version, chart=chart)
    assert [dc.values for dc in world.federation.datacenters] == [{}] * 2
    assert OLD not in {dc.consul_version for dc in world.federation.datacenters}


def test_image_of_user_wins(world):
    values = {"global": {"image": "mine:1"}}
    use_lab_with(world, OLD, datacenters=tuple(replace(dc, values=values) for dc in world.federation.datacenters))
    assert world.federation.primary.values == values


def test_status_shows_reported_version_and_not_the_tag(mesh):
    mesh.wan.versions["eks"] = OLD
    found = status_output.as_json(observe(mesh.context()))
    assert [dc["consul"] for dc in found["datacenters"]] == ["2.1.1", OLD]


def test_oldest_living_server_decides():
    servers = [("aks", "alive", "1.22.10"), ("aks", "alive", "1.22.9"), ("aks", "left", OLD), ("eks", "alive", OLD)]
    members = [Member("server", datacenter, state, "", version) for datacenter, state, version in servers]
    assert find_oldest_version(members, "aks") == "1.22.9"


def test_failover_names_version_that_it_needs(mesh):
    mesh.wan.versions["eks"] = OLD
    with pytest.raises(MeshkitError, match=f"^eks: failover needs Consul 1.16 or later, but .* {OLD}$"):
        service_failover.resolve(mesh.context(), "api", ("aks",))


def test_failover_in_file_is_refused_before_installation(world):
    use_lab_with(world, OLD, failover={"api": ()})
    with pytest.raises(MeshkitError, match=r"^aks, eks: failover needs Consul 1\.16"):
        runner.run(world.context())
    assert world.clusters["aks"].list("Secret", "consul") == []


@pytest.mark.parametrize(
    ("version", "expected"),
    [(OLD, True), ("1.9.0", True), ("1.16.0-ubi", False), ("2.0.3", False), ("latest", False), ("", False)],
)
def test_only_older_series_lack_capability(version, expected):
    assert capabilities.ENVOY_EXTENSIONS.is_missing_in(version) is expected


def test_lab_can_change_only_its_patch_release():
    assert versions.explain_refused_upgrade(OLD, "1.14.10") == ""
    assert "meshkit lab tools --download" in versions.explain_refused_upgrade(OLD, "1.22.7")
    assert versions.explain_refused_upgrade("1.22.7", OLD)


@pytest.mark.parametrize(("version", "writes"), [(OLD, 2), ("1.22.7", 1)])
def test_proxies_are_registered_twice_only_if_gateways_can_miss_a_write(mesh, monkeypatch, version, writes):
    mesh.wan.versions["eks"] = version
    consul = mesh.context().consul("eks")
    written = []
    monkeypatch.setattr(consul, "register", written.append)
    context = replace(mesh.context(), consul=lambda _: consul)
    proxy_installation.register(context, "eks", "meshkit-ns-eks-shop", "192.0.2.1")
    assert len(set(map(str, written))) == len(written) == writes
    assert "Meta" not in written[-1]["Service"]
