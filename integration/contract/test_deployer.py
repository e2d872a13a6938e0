"""Test the client for users' charts with the real Helm."""

import pytest
from bench.release_app import create_chart

from contracts.deployer import DeployerContract
from meshkit.clusters.backends.client_protocols import ReleaseName
from meshkit.clusters.backends.helm_deployer import HelmDeployer
from meshkit.clusters.backends.kube_client import KubeClient


class TestHelmDeployer(DeployerContract):
    """Contract tests in a lab cluster."""

    @pytest.fixture
    def kube(self, lab):
        return KubeClient(lab.names[0], str(lab.kubeconfig))

    @pytest.fixture
    def deployer(self, lab, each_helm):
        return HelmDeployer(each_helm, str(lab.kubeconfig), 60)

    @pytest.fixture
    def release(self, lab, namespace):
        return ReleaseName(lab.names[0], namespace(lab.names[0]), "backend")

    @pytest.fixture
    def chart(self, tmp_path):
        return create_chart(tmp_path)
