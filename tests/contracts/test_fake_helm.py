"""Run the Helm contract tests on the fake Helm."""

from __future__ import annotations

from typing import Any

import pytest

from contracts.helm import HelmContract, Probe
from fakes.helm import FakeHelm
from fakes.kube import FakeCluster
from meshkit.mesh.federation.install import mesh_releases


class TestFakeHelm(HelmContract):
    """Contract tests of the fake Helm."""

    @pytest.fixture
    def namespace(self) -> str:
        return "contract"

    @pytest.fixture
    def helm(self, namespace: str) -> FakeHelm:
        cluster = FakeCluster()
        cluster.put({"kind": "Namespace", "metadata": {"name": namespace}})
        return FakeHelm(cluster)

    @pytest.fixture
    def probe(self) -> Probe:
        return mesh_releases.get_probe_chart(), {"service": "mesh-probe-aks", "datacenter": "aks"}

    @pytest.fixture
    def leave(self, helm: FakeHelm) -> Any:
        """Return a function that sets a release's status."""
        return helm.leave
