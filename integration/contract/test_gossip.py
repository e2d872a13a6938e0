"""Test the exchange of WAN members with real Consul servers."""

from __future__ import annotations

import json

import pytest
from federation.mesh import NAMESPACE, Mesh

from meshkit.clusters.backends import gossip
from meshkit.clusters.backends.kube_client import KubeClient

pytestmark = pytest.mark.lab

POD = "consul-server-0"


def test_server_accepts_list_of_another_server(federated: Mesh) -> None:
    """A server responds only after it has decrypted and decoded the whole request."""
    key = json.loads((federated.folder / "secrets.json").read_text())["gossip"]
    primary, secondary = (KubeClient(name, str(federated.lab.kubeconfig)) for name in federated.names)
    empty = gossip.create_empty_list(key)

    members = gossip.exchange(primary, POD, NAMESPACE, empty)

    assert len(members) > len(empty) + 200
    assert len(gossip.exchange(secondary, POD, NAMESPACE, members)) > len(empty) + 200
