"""Test that rotations wait for the files of running pods, which a kubelet updates only every 90 s by itself."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from fakes.volumes import PERIOD_S
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation import ca_rotation, token_rotation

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
