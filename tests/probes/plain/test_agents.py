"""Test which warnings appear while an agent starts."""

from __future__ import annotations

import pytest

from meshkit.probes.plain.plain_agents import AgentPodRules


@pytest.mark.parametrize(("name", "is_hidden"), [("meshkit-probe-dba2f49d", True), ("company-ca", False)])
def test_only_wait_for_own_config_map_is_hidden(name, is_hidden):
    message = f'MountVolume.SetUp failed for volume "agent" : configmap "{name}" not found'
    assert AgentPodRules().is_expected("pod", {"reason": "FailedMount", "message": message}) == is_hidden
