"""Turn the observer on, use the on-call role, and turn the observer off."""

import pytest
import roles

from meshkit.base.errors import ForbiddenError
from meshkit.base.model.observer_protocol import NAMESPACE
from meshkit.clusters.backends.kube_client import KubeClient

pytestmark = pytest.mark.lab


def test_on_call_reads_status_without_secrets(federated, tmp_path):
    lab = federated.lab
    try:
        lab.meshkit("federate", "--observer")
        on_call = roles.use_on_call(lab, tmp_path)

        assert "is healthy" in on_call.meshkit("status").stdout
        with pytest.raises(ForbiddenError):
            KubeClient(lab.names[0], str(on_call.kubeconfig)).list("Secret", "consul")
    finally:
        lab.meshkit("federate", "--no-observer", "--yes")
        for name in lab.names:
            lab.kubectl(name, "delete", "clusterrolebinding", "on-call", "--ignore-not-found")
    assert NAMESPACE not in lab.kubectl(lab.names[0], "get", "namespaces,clusterroles,roles", "-A")
