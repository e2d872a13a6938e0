"""Test that running pods and Consul servers use a changed Secret."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from fakes.volumes import PERIOD_S
from meshkit.base.errors import DeadlineError
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import runner, secret_reload
from meshkit.mesh.federation.rotation import ca_rotation, token_rotation
from meshkit.mesh.federation.steps import certificate_step

PATH = "/mounted/file"
KEEPER = {"app": "mesh-keeper"}
GATEWAY = {"app": "consul", "component": "mesh-gateway"}
CLIENTS = {
    "keeper": KEEPER,
    "gateway": GATEWAY,
    "server": {"app": "consul", "component": "server"},
    "job": {"app": "mesh-probe", "component": "job"},
}


@pytest.fixture
def mesh() -> FakeFederation:
    made = FakeFederation()
    runner.run(made.context())
    return made


def add_pod(mesh: FakeFederation, labels: dict[str, str], secret: str, key: str) -> Callable[[], bool]:
    """Start the pod ``reader`` in eks, and return a function that tells whether its file equals a Secret's key."""
    cluster = mesh.clusters["eks"]
    volume = {"name": "volume", "secret": {"secretName": secret, "items": [{"key": key, "path": "file"}]}}
    container = {"name": "main", "volumeMounts": [{"name": "volume", "mountPath": "/mounted"}]}
    cluster.put(
        {
            "kind": "Pod",
            "metadata": {"name": "reader", "namespace": "consul", "labels": labels},
            "spec": {"containers": [container], "volumes": [volume]},
            "status": {"phase": "Running", "containerStatuses": [{"name": "main", "state": {"running": {}}}]},
        }
    )

    def is_current() -> bool:
        wanted = secret_text(cluster.find(Ref("Secret", secret, "consul")), key)
        return cluster.volumes.read("reader", "consul")[PATH] == wanted

    assert is_current()
    return is_current


def measure_trust(mesh: FakeFederation) -> float:
    """Distribute a new CA, and return the seconds that this took."""
    begin = mesh.clock.monotonic()
    runner.run(replace(mesh.context(), timeout_s=600), [ca_rotation.TRUST])
    return mesh.clock.monotonic() - begin


@pytest.mark.parametrize("client", CLIENTS)
def test_clients_trust_new_ca_before_servers_use_it(mesh: FakeFederation, client: str) -> None:
    is_current = add_pod(mesh, CLIENTS[client], consul_names.CA, "tls.crt")
    assert measure_trust(mesh) < PERIOD_S / 10
    assert is_current()


def test_rotation_waits_for_kubelet_without_permission_to_change_pods(mesh: FakeFederation) -> None:
    is_current = add_pod(mesh, KEEPER, consul_names.CA, "tls.crt")
    mesh.clusters["eks"].faults.forbid("patch", "pods")
    assert measure_trust(mesh) >= PERIOD_S
    assert is_current()


def test_rotation_waits_for_kubelet_if_it_cannot_read_file(mesh: FakeFederation) -> None:
    add_pod(mesh, GATEWAY, consul_names.CA, "tls.crt")
    mesh.clusters["eks"].volumes.without_programs.add("reader")
    assert measure_trust(mesh) >= PERIOD_S


def test_rotation_does_not_wait_for_crashed_container(mesh: FakeFederation) -> None:
    add_pod(mesh, KEEPER, consul_names.CA, "tls.crt")
    eks = mesh.clusters["eks"]
    pod = eks.find(Ref("Pod", "reader", "consul"))
    assert pod
    pod["status"]["containerStatuses"][0]["state"] = {"waiting": {"reason": "CrashLoopBackOff"}}
    eks.put(pod)
    eks.volumes.without_programs.add("reader")
    assert measure_trust(mesh) < PERIOD_S / 10


def test_keeper_has_new_token_when_old_one_is_deleted(mesh: FakeFederation) -> None:
    is_current = add_pod(mesh, KEEPER, consul_names.TOKENS["mesh-gateway"], "token")
    runner.run(mesh.context(), token_rotation.STEPS[:-1])
    assert not is_current()
    runner.run(mesh.context(), token_rotation.STEPS[-1:])
    assert is_current()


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
