"""Test the ConfigMaps with the probe agent's program and results."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from fakes import plans
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.steps import proxy_step
from meshkit.probes.control import agent_config_maps, agent_names
from meshkit.probes.control.agent_program import AGENT, get_archive_name

RESULTS = Ref("ConfigMap", "mesh-probe-results-3", "consul")


def list_programs(cluster: FakeCluster) -> list[str]:
    return [
        item["metadata"]["name"]
        for item in cluster.list("ConfigMap", "consul", selector=agent_config_maps.ARCHIVE_SELECTOR)
    ]


def create_config_map(name: str, component: str, **more: Any) -> Manifest:
    labels = {"app": "mesh-probe", "component": component}
    return {"kind": "ConfigMap", "metadata": {"name": name, "namespace": "consul", "labels": labels}, **more}


def test_program_name_contains_digest(mesh: FakeFederation) -> None:
    for cluster in mesh.clusters.values():
        (name,) = list_programs(cluster)
        found = cluster.find(Ref("ConfigMap", name, "consul"))
        assert found
        assert base64.b64decode(found["binaryData"]["agent.zip"]) == AGENT.archive
        assert name == agent_names.agent_archive(AGENT.digest)
        assert found["immutable"] is True


def test_probe_release_uses_program(mesh: FakeFederation) -> None:
    wanted = mesh_releases.create_probe_spec(mesh.context(), mesh.federation.primary)

    assert wanted.values["agent"]["archive"] == get_archive_name()


def test_deleted_program_is_created_again(mesh: FakeFederation) -> None:
    aks = mesh.clusters["aks"]
    aks.remove(Ref("ConfigMap", get_archive_name(), "consul"))

    proxy_step.act(mesh.context())

    assert list_programs(aks) == [get_archive_name()]


def test_existing_results_are_not_overwritten(mesh: FakeFederation) -> None:
    aks = mesh.clusters["aks"]
    stored = aks.put(create_config_map(RESULTS.name, "results", binaryData={"results.gz": "bWVhc3VyZWQ="}))

    proxy_step.act(mesh.context())

    assert aks.find(RESULTS) == stored


@pytest.mark.parametrize(
    ("given", "count"),
    [
        pytest.param({}, 8, id="no values"),
        pytest.param({"results": {"segments": 2}}, 2, id="a number"),
        pytest.param({"enabled": False}, 0, id="no agent"),
        pytest.param({"results": {"segments": "x"}}, 8, id="text instead of a number"),
        pytest.param({"results": 5}, 8, id="number instead of results"),
        pytest.param(5, 8, id="number instead of agent"),
    ],
)
def test_number_of_results_follows_values(world: FakeFederation, given: Any, count: int) -> None:
    aks = world.clusters["aks"]
    aks.put({"kind": "Namespace", "metadata": {"name": "consul"}})
    agent_config_maps.create_config_maps(world.context(), world.federation.primary, {"agent": given})
    assert len(aks.list("ConfigMap", "consul", selector="app=mesh-probe,component=results")) == count


def test_merged_results_have_own_config_maps(mesh: FakeFederation) -> None:
    # The chart's Role allows the agent to update only ConfigMaps with these names.
    for component in ("results-15m", "results-6h"):
        held = mesh.clusters["aks"].list_metadata(
            "ConfigMap", "consul", selector=f"app=mesh-probe,component={component}"
        )
        assert [metadata["name"] for metadata in held] == [f"mesh-probe-{component}-{place}" for place in range(6)]


def test_missing_results_are_created_again(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(RESULTS)

    proxy_step.act(mesh.context())

    found = mesh.clusters["eks"].find(RESULTS)
    assert found
    assert "binaryData" not in found


def test_more_results_are_added(mesh: FakeFederation) -> None:
    values = {"agent": {"results": {"segments": 12}}}

    agent_config_maps.create_config_maps(mesh.context(), mesh.federation.primary, values)

    held = mesh.clusters["aks"].list("ConfigMap", "consul", selector="app=mesh-probe,component=results")
    assert len(held) == 12


def test_disabled_agent_gets_no_config_maps(world: FakeFederation) -> None:
    world.clusters["aks"].put({"kind": "Namespace", "metadata": {"name": "consul"}})

    agent_config_maps.create_config_maps(world.context(), world.federation.primary, {"agent": {"enabled": False}})

    assert world.clusters["aks"].list("ConfigMap", "consul") == []


def test_programs_of_earlier_versions_are_deleted(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].put(create_config_map("mesh-probe-agent-000000000000", "agent"))

    proxy_step.act(mesh.context())

    assert list_programs(mesh.clusters["eks"]) == [get_archive_name()]


def test_program_of_cron_job_is_kept(mesh: FakeFederation) -> None:
    eks = mesh.clusters["eks"]
    eks.put(create_config_map("mesh-probe-agent-000000000000", "agent"))
    volumes = [{"name": "tmp", "emptyDir": {}}, {"configMap": {"name": "mesh-probe-agent-000000000000"}}]
    job = {"jobTemplate": {"spec": {"template": {"spec": {"volumes": volumes}}}}}
    metadata = {"name": "mesh-probe-nightly", "namespace": "consul", "labels": {"app": "mesh-probe"}}
    eks.put({"kind": "CronJob", "metadata": metadata, "spec": job})

    proxy_step.act(mesh.context())

    assert list_programs(eks) == ["mesh-probe-agent-000000000000", get_archive_name()]


def test_removal_deletes_all_results_and_programs(mesh: FakeFederation) -> None:
    aks = mesh.clusters["aks"]
    aks.put(create_config_map("mesh-probe-results-job-nightly", "results"))
    aks.put(create_config_map("mesh-probe-agent-000000000000", "agent"))

    teardown.remove_datacenters(plans.for_removal(mesh.context()), mesh.federation.datacenters, str)

    assert aks.everything() == FakeCluster("aks").everything()
