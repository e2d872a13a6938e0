"""Test the permissions and the pods of agents without a mesh."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from meshkit.base.errors import ForbiddenError
from meshkit.clusters.cluster import PlainCluster
from meshkit.probes.node_control import node_agents
from meshkit.probes.plain import installed_agents, plain_agents
from meshkit.probes.plain.plain_agents import AgentPodRules


@pytest.mark.parametrize(("name", "is_hidden"), [("meshkit-probe-dba2f49d", True), ("company-ca", False)])
def test_only_wait_for_own_config_map_is_hidden(name, is_hidden):
    message = f'MountVolume.SetUp failed for volume "agent" : configmap "{name}" not found'
    assert AgentPodRules().is_expected("pod", {"reason": "FailedMount", "message": message}) == is_hidden


@pytest.mark.parametrize("verb", ["create", "get"])
@pytest.mark.parametrize(
    ("module", "resource"),
    [
        (plain_agents, "pods/exec"),
        (installed_agents, "pods/exec"),
        (installed_agents, "pods/portforward"),
        (node_agents, "pods/exec"),
        (node_agents, "pods/portforward"),
    ],
)
def test_role_without_one_verb_is_refused(module: Any, resource: str, verb: str) -> None:
    kube = SimpleNamespace(can=lambda wanted: (wanted.verb, wanted.resource) != (verb, resource))
    session: Any = SimpleNamespace(kube={"aks": kube})
    with pytest.raises(ForbiddenError, match=f"no permission to {verb} {resource} in"):
        plain_agents.require_permissions(session, PlainCluster("aks", "aks"), module.PERMISSIONS, "edit")
