"""Test what commands report for an agent that is older than they support."""

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.clusters.cluster import PlainCluster
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.probes.control import agent_reader, scheduled_results
from meshkit.probes.control.agent_names import PROBE_SELECTOR
from meshkit.probes.probe_spec import ScheduleSpec
from meshkit.probes.specs import probes_file

TOO_OLD = "the probe agent is older than meshkit 0.4.0, and needs an update with meshkit federate"


def set_version(mesh, version):
    cluster = mesh.clusters["aks"]
    (pod,) = mesh.context().kube["aks"].list("Pod", "consul", selector=PROBE_SELECTOR)
    pod["metadata"]["labels"]["chart"] = f"mesh-probe-{version}"
    cluster.put(pod | {"kind": "Pod"})
    return pod["metadata"]["name"]


@pytest.mark.parametrize("version", ["0.4.0", "0.10.0", "1.0.0"])
def test_supported_agent_is_found(mesh, version):
    pod = set_version(mesh, version)
    context = mesh.context()
    assert agent_reader.find_agent_pod(context, context.get_cluster("aks")) == pod


def test_old_agent_has_no_results_and_others_keep_theirs(mesh):
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((probes_file.DEFAULT,)))
    set_version(mesh, "0.3.0")
    assert scheduled_results.collect_results(mesh.context(), "mesh", 3600).missing == {"aks": TOO_OLD}


def test_old_agent_without_mesh_needs_new_schedule(mesh):
    set_version(mesh, "0.1.0")
    with pytest.raises(MeshkitError, match="older than") as raised:
        agent_reader.find_agent_pod(mesh.context(), PlainCluster("aks", "aks", "consul"))
    assert raised.value.hint.endswith(": meshkit probe schedule")
