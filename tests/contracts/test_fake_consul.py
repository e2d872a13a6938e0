"""Run the Consul contract tests on the fake Consul."""

from __future__ import annotations

import pytest

from contracts.consul import ConsulContract
from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.mesh.federation import runner


class TestFakeConsul(ConsulContract):
    """Contract tests of the fake Consul."""

    @pytest.fixture
    def consul(self, primary: str) -> Consul:
        world = FakeFederation()
        runner.run(world.context())
        return world.context().consul(primary)

    @pytest.fixture
    def primary(self) -> str:
        return "aks"
