"""Test why nodes count as untested."""

from __future__ import annotations

import pytest

from meshkit.probes.nodes.node_results import add_agents, parse_node

READY = {"type": "Ready", "status": "True"}
PRESSURE = {"type": "MemoryPressure", "status": "True"}
RUNNING = {"conditions": [READY], "podIP": "10.0.0.1"}
UNSCHEDULABLE = {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]}
NO_IMAGE = {"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}


def create_node(labels=None, conditions=(READY,)):
    status = {"conditions": conditions, "nodeInfo": {"kernelVersion": "6.8", "osImage": "Ubuntu"}}
    return parse_node({"metadata": {"name": "one", "labels": labels}, "status": status})


def create_pod(status, **metadata):
    return {"metadata": {"name": "agent", **metadata}, "spec": {"nodeName": "one"}, "status": status}


@pytest.mark.parametrize(
    ("node", "pods", "why"),
    [
        (create_node(), [create_pod(RUNNING)], ""),
        (create_node(conditions=[READY, PRESSURE]), [create_pod(RUNNING)], ""),
        (create_node(conditions=[READY, PRESSURE]), [], "the node is low on memory, disk space or process IDs"),
        (create_node({"kubernetes.io/os": "windows"}), [], "the agent needs Linux"),
        (create_node({"type": "virtual-kubelet"}), [], "the node is virtual"),
        (create_node(conditions=[READY | {"status": "Unknown"}]), [create_pod(RUNNING)], "the node is not ready"),
        (create_node(), [create_pod({"phase": "Failed", "reason": "OutOfpods"})], "the node has no room for the agent"),
        (create_node(), [create_pod(UNSCHEDULABLE)], "the node has no room for the agent"),
        (create_node(), [create_pod({"phase": "Failed", "reason": "Evicted"})], "the agent's pod was refused: Evicted"),
        (create_node(), [create_pod(NO_IMAGE)], "the agent has not started: ErrImagePull"),
        (create_node(), [create_pod(RUNNING, deletionTimestamp="now")], "the agent was stopped"),
    ],
)
def test_node_is_tested_or_has_a_reason(node, pods, why):
    assert [each.why_untested for each in add_agents([node], pods)] == [why]


def test_waiting_pod_of_a_daemon_set_belongs_to_the_node_in_its_affinity():
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["one"]}]}]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    (node,) = add_agents([create_node()], [create_pod(UNSCHEDULABLE) | {"spec": {"affinity": affinity}}])
    assert node.untested == "full"


def test_attributes_come_from_the_labels_of_clouds():
    labels = {"topology.kubernetes.io/zone": "b", "karpenter.sh/nodepool": "spot"}
    node = create_node(labels)
    assert (node.zone, node.pool, node.kernel, node.image) == ("b", "spot", "6.8", "Ubuntu")
    assert create_node({"kubernetes.azure.com/node-image-version": "AKSUbuntu-1"}).image == "AKSUbuntu-1"
