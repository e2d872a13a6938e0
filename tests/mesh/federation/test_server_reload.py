"""Test that servers use new certificates without a restart."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import DeadlineError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner, secret_reload
from meshkit.mesh.federation.steps import certificate_step

TASK = "test"


@pytest.fixture
def renewed() -> FakeFederation:
    """Return a federation with 3 servers in each datacenter, and a new certificate in a Secret of ``eks``."""
    made = FakeFederation(servers=3)
    runner.run(made.context())
    certificate_step.replace_certificate(made.context(), made.federation.datacenters[1], made.clock.now())
    return made


def test_reload_servers_waits_until_all_servers_use_the_certificate(renewed: FakeFederation) -> None:
    eks, context = renewed.federation.datacenters[1], renewed.context()
    pods = tuple(f"consul-server-{number}" for number in range(3))
    assert secret_reload.find_outdated_servers(context, eks) == pods
    renewed.wan.stale_reloads = 4  # the kubelet updates the files late
    secret_reload.reload_servers(context, TASK, eks)
    assert secret_reload.find_outdated_servers(context, eks) == ()
    assert renewed.wan.helms["eks"].installs.count("consul") == 1


def test_reload_servers_works_without_permission_to_change_pods(renewed: FakeFederation) -> None:
    eks, cluster = renewed.federation.datacenters[1], renewed.clusters["eks"]
    cluster.faults.forbid("patch", "pods")
    secret_reload.reload_servers(renewed.context(), TASK, eks)
    assert secret_reload.find_outdated_servers(renewed.context(), eks) == ()
    pod = cluster.find(Ref("Pod", "consul-server-0", "consul"))
    assert pod
    assert secret_reload.SYNC_ANNOTATION not in pod["metadata"]["annotations"]


def test_reload_servers_names_servers_with_old_certificate(renewed: FakeFederation) -> None:
    renewed.wan.stale_reloads = 10**6
    with pytest.raises(DeadlineError, match="consul-server-0, consul-server-1, consul-server-2 not using the new"):
        secret_reload.reload_servers(renewed.context(), TASK, renewed.federation.datacenters[1])


def test_crashed_server_is_ignored(renewed: FakeFederation) -> None:
    # A crashed server needs no reload, because it reads the new certificate when it starts.
    cluster = renewed.clusters["eks"]
    key = ("StatefulSet", "consul", "consul-server")
    cluster.rollouts[key] = replace(
        cluster.rollouts[key],
        changes={"containerStatuses": [{"name": "server", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}]},
    )
    cluster.get(Ref("StatefulSet", "consul-server", "consul"))  # restarts the pods
    assert secret_reload.find_outdated_servers(renewed.context(), renewed.federation.datacenters[1]) == ()


def test_server_with_another_secret_is_ignored(renewed: FakeFederation) -> None:
    # If an adoption was interrupted, the servers still use the Secret of the previous installation.
    cluster, ref = renewed.clusters["eks"], Ref("StatefulSet", "consul-server", "consul")
    servers = cluster.find(ref)
    assert servers
    del servers["spec"]["template"]["spec"]["volumes"]
    cluster.put(servers)
    cluster.get(ref)
    assert secret_reload.find_outdated_servers(renewed.context(), renewed.federation.datacenters[1]) == ()


def test_starting_server_is_replaced(renewed: FakeFederation) -> None:
    """A pod that received the old certificate before its server started would keep it."""
    cluster, ref = renewed.clusters["eks"], Ref("Pod", "consul-server-1", "consul")
    pod = cluster.find(ref)
    assert pod
    pod["status"]["containerStatuses"][0]["state"] = {"waiting": {"reason": "ContainerCreating"}}
    before = cluster.put(pod)["metadata"]["uid"]
    secret_reload.reload_servers(renewed.context(), TASK, renewed.federation.datacenters[1])
    after = cluster.find(ref)
    assert after is None or after["metadata"]["uid"] != before
