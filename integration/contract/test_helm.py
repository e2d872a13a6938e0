"""Test meshkit's Helm client with the real Helm."""

from __future__ import annotations

import base64
import gzip
import json
import shutil
from collections.abc import Callable
from typing import Any

import pytest
from lab_clusters import Lab

from contracts.helm import NAME, HelmContract, Probe
from meshkit.base.kubernetes import REVISION_LABEL
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import toolchain
from meshkit.mesh.federation.install import mesh_releases

pytestmark = pytest.mark.lab


def find_helm() -> str:
    """Return the helm that meshkit would use. To test another version, put it on PATH."""
    return shutil.which("helm") or str(toolchain.tool("helm"))


class TestHelmClient(HelmContract):
    """Contract tests of the Helm client with the lab's clusters."""

    @pytest.fixture
    def namespace(self, lab: Lab, namespace: Callable[[str], str]) -> str:
        return namespace(lab.names[0])

    @pytest.fixture
    def helm(self, lab: Lab) -> HelmClient:
        return HelmClient(lab.names[0], executable=find_helm(), kubeconfig=str(lab.kubeconfig))

    @pytest.fixture
    def probe(self) -> Probe:
        secret = {"secretName": "missing", "secretKey": "token"}
        ca = secret | {"secretKey": "tls.crt"}
        values = {"service": "mesh-probe-aks", "datacenter": "aks", "aclToken": secret, "caCert": ca}
        return mesh_releases.get_probe_chart(), values | {"agent": {"enabled": False}}

    @pytest.fixture
    def leave(self, lab: Lab) -> Callable[..., None]:
        """Return a function that changes the status of a release's newest revision.

        Helm stores the revision in a Secret as compressed JSON, encoded twice with base64.
        """
        kube = KubeClient(lab.names[0], str(lab.kubeconfig))

        def write(name: str, namespace: str, status: str, *, foreign: bool = False) -> None:
            found = kube.list("Secret", namespace, selector=f"owner=helm,name={name}")
            newest = max(found, key=lambda secret: int(secret["metadata"]["labels"]["version"]))
            release: dict[str, Any] = json.loads(
                gzip.decompress(base64.b64decode(base64.b64decode(newest["data"]["release"])))
            )
            release["info"]["status"] = status
            packed = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(release).encode()))).decode()
            labels = {"status": status} | ({REVISION_LABEL: None} if foreign else {})
            body = {"metadata": {"labels": labels}, "data": {"release": packed}}
            kube.patch(Ref("Secret", newest["metadata"]["name"], namespace), body)

        return write

    def test_upgrade_replaces_field_of_another_program(
        self, lab: Lab, helm: HelmClient, namespace: str, probe: Probe
    ) -> None:
        # With server-side apply, the default of Helm 4, this is a conflict.
        deployment = ("-n", namespace, "deployment", NAME)
        helm.install(NAME, namespace, *probe, "meshkit one")
        lab.kubectl(lab.names[0], "label", *deployment, "heritage=other", "--overwrite")
        helm.install(NAME, namespace, *probe, "meshkit two")
        assert lab.get(lab.names[0], *deployment)["metadata"]["labels"]["heritage"] == "Helm"
