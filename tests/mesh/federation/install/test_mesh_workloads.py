"""Test the restarts after a deleted token. integration/tracing shows with the real Consul why they are needed."""

import pytest

from fakes.federation import FakeFederation
from meshkit.base.kubernetes import get_value
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.steps import proxy_step, settings_step


def list_restarted(world):
    return [
        name
        for name, cluster in world.clusters.items()
        for servers in cluster.every("StatefulSet")
        if mesh_workloads.RESTART_ANNOTATION in (get_value(servers, "spec.template.metadata.annotations") or {})
    ]


@pytest.mark.parametrize(
    ("token", "restarted"), [("mesh-gateway", ["aks", "eks"]), ("probe", ["aks", "eks"]), ("dns", [])]
)
def test_servers_restart_only_for_token_of_envoys_and_also_after_interruption(monkeypatch, token, restarted):
    world = FakeFederation()
    runner.run(world.context())
    monkeypatch.setattr(world.wan, "_lacks", lambda *_: "")  # running pods stay ready without their token
    consul = world.context().consul("aks")
    consul.delete_token(consul.token(world.state.secrets().tokens[token].reveal())["AccessorID"])
    assert [each.datacenter for each in settings_step.plan(world.context()) if each.action == "replace"] == restarted

    settings_step.act(world.context())
    runner.run(world.context())

    assert list_restarted(world) == restarted
    assert proxy_step.plan(world.context()) == ()
