"""Test replacing the CA that signs the certificates of sidecars and gateways."""

from __future__ import annotations

import json
from datetime import datetime, timedelta

import pytest

from fakes.clock import START
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation.mesh_ca import STEPS


def renew_proxies(mesh: FakeFederation, begin: datetime) -> None:
    """Give all proxies certificates that start at this time."""
    leaf = {
        "subject_alt_names": [{"uri": "spiffe://t.consul/ns/default/dc/aks/svc/web"}],
        "valid_from": begin.isoformat(),
        "expiration_time": (begin + timedelta(hours=72)).isoformat(),
    }
    page = json.dumps({"certificates": [{"cert_chain": [leaf]}]})
    for cluster in mesh.clusters.values():
        for pod in cluster.list("Pod", "consul"):
            cluster.loopback.admin[pod["metadata"]["name"]] = {"/certs": page}


def count_roots(mesh: FakeFederation) -> int:
    return len(mesh.context().consul("eks").ca_roots()["Roots"])


def test_rotation_creates_root_and_waits_for_proxies(mesh: FakeFederation) -> None:
    renew_proxies(mesh, START)
    with pytest.raises(MeshkitError, match=r"pod .* has no new certificate yet"):
        runner.run(mesh.context(timeout_s=5), STEPS)
    assert count_roots(mesh) == 2
    renew_proxies(mesh, START + timedelta(hours=2))
    runner.run(mesh.context(), STEPS)
    assert count_roots(mesh) == 3


def test_next_run_finishes_interrupted_rotation(mesh: FakeFederation) -> None:
    """The next run waits until all proxies have new certificates, and doesn't create another root certificate."""
    renew_proxies(mesh, START)
    for _ in range(2):
        with pytest.raises(MeshkitError, match="has no new certificate yet"):
            runner.run(mesh.context(timeout_s=5), STEPS)
    assert count_roots(mesh) == 2


def test_rotation_ignores_pod_that_is_being_deleted(mesh: FakeFederation) -> None:
    renew_proxies(mesh, START + timedelta(hours=2))
    cluster = mesh.clusters["eks"]
    metadata = {"name": "old-gateway", "namespace": "consul", "deletionTimestamp": START.isoformat()}
    spec = {"containers": [{"name": "mesh-gateway"}]}
    cluster.put({"kind": "Pod", "metadata": metadata, "spec": spec, "status": {"phase": "Running"}})
    runner.run(mesh.context(), STEPS)
    assert count_roots(mesh) == 2


def test_external_ca_is_refused(mesh: FakeFederation) -> None:
    renew_proxies(mesh, START)
    mesh.context().consul("aks").write_mesh_ca_settings({"Provider": "vault", "Config": {}})
    with pytest.raises(MeshkitError, match="can't replace the mesh CA's key"):
        runner.plan(mesh.context(), STEPS)
    assert count_roots(mesh) == 1
