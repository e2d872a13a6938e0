"""Test meshkit's Consul client with real Consul servers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from federation.mesh import NAME, Mesh
from lab_clusters import CONSUL_VERSION, Lab, needs

from contracts.consul import ConsulContract
from meshkit.base.events import ignore
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.mesh.consul.capabilities import LEADERSHIP_TRANSFER
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.state_directory import State

pytestmark = pytest.mark.lab

TIMEOUT_S = 120.0


class TestConsulClient(ConsulContract):
    """Contract tests of the Consul client with the federated lab clusters."""

    VERSION = CONSUL_VERSION

    @pytest.fixture
    def primary(self, lab: Lab) -> str:
        return lab.names[0]

    @pytest.fixture
    def consul(self, federated: Mesh, primary: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Consul]:
        lab = federated.lab
        monkeypatch.setenv("KUBECONFIG", str(lab.kubeconfig))
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(lab.state))
        datacenters = tuple(Datacenter(name, name, primary=name == primary) for name in lab.names)
        federation = Federation(NAME, datacenters)
        with consul_connections.connect(federation, State(NAME), ignore, TIMEOUT_S) as context:
            yield context.consul(primary)

    @needs(LEADERSHIP_TRANSFER)
    def test_only_server_keeps_leadership(self, consul: Consul) -> None:
        super().test_only_server_keeps_leadership(consul)

    def test_register_keeps_all_fields_of_an_entry(self, consul: Consul, primary: str) -> None:
        name = "contract-fields"
        service = {"Service": name, "Port": 80, "Meta": {"a": "b"}, "Connect": {"Native": True}}
        consul.register({"Node": name, "Address": "127.0.0.1", "NodeMeta": {"c": "d"}, "Service": service})
        consul.register({"Node": name, "Address": "127.0.0.2", "SkipNodeUpdate": True, "Service": service})
        (found,) = consul.health(name, primary, proxies=True)
        consul.deregister_node(name)
        assert (found["Node"]["Address"], found["Node"]["Meta"]) == ("127.0.0.1", {"c": "d"})
        assert {key: found["Service"][key] for key in service} == service
        assert list(consul.instances(name, primary)) == []
