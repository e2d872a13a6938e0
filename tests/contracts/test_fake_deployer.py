"""Run the contract tests on the fake deployer."""

import pytest

from contracts.deployer import DeployerContract
from fakes.deployer import FakeDeployer, create_chart
from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import ReleaseName


class TestFakeDeployer(DeployerContract):
    """The fake in a fake cluster."""

    @pytest.fixture
    def kube(self):
        return FakeCluster("aks")

    @pytest.fixture
    def deployer(self, kube):
        return FakeDeployer({"aks": kube})

    @pytest.fixture
    def release(self):
        return ReleaseName("aks", "default", "backend")

    @pytest.fixture
    def chart(self, tmp_path):
        return create_chart(tmp_path)
