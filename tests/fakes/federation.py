"""Simulate whole federations with fake backends.

``context`` returns a ``Context`` like ``federation.connections``. Each context represents a new process, which has only
the data in the clusters and in the state directory.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes import controller
from fakes.clock import FakeClock
from fakes.consul import FakeConsul
from fakes.controller import FakeController
from fakes.faults import Killer
from fakes.kube import FakeCluster, LoadBalancers
from fakes.network import FakeNetwork
from fakes.wan import FakeWan
from meshkit.base.events import Event
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.node_states import NodeStates
from meshkit.clusters.wrappers.composition import GuardedKubes, Guards
from meshkit.mesh.consul import versions
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context, is_mesh_pod
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import UNSTORED_CONSUL

NAMES = ("aks", "eks")
TIMEOUT_S = 60.0


def described(names: Sequence[str] = NAMES, name: str = "mesh", **options: Any) -> Federation:
    """Return a federation with a datacenter for each name. The first datacenter is the primary."""
    datacenters = (Datacenter(dc, dc, primary=place == 0, **options) for place, dc in enumerate(names))
    return Federation(name, tuple(datacenters))


OFFICIAL = Path(__file__).parents[1] / "standin" / "consul"
"""Path of the chart that replaces the official chart in tests."""


def official_chart(folder: Path, version: str, consul: str) -> Path:
    """Write a copy of the replacement chart with these versions of the chart and of Consul, and return its path."""
    made = shutil.copytree(OFFICIAL, folder / f"consul {version}")
    described = yaml.safe_load((made / "Chart.yaml").read_text())
    (made / "Chart.yaml").write_text(yaml.safe_dump(described | {"version": version, "appVersion": consul}))
    return made


def officially(federation: Federation) -> Federation:
    """Return the federation with the official chart and resolved defaults."""
    datacenters = tuple(replace(dc, api_server=f"https://{dc.name}.example:6443") for dc in federation.datacenters)
    chart: dict[str, str] = {"chart": "hashicorp", "chart_path": str(OFFICIAL), "chart_version": "2.1.0"}
    return replace(federation, datacenters=datacenters, **chart)  # type: ignore[arg-type]


@contextmanager
def predate_default_consul(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Give federations that are created in the block the Consul of 0.4.0, and a state that this release can read."""
    with monkeypatch.context() as patch:
        patch.setattr(versions, "DEFAULTS", replace(versions.DEFAULTS, consul=UNSTORED_CONSUL))
        yield


def dump_for_release(state: State) -> str:
    """Return a federation's desired state as if a release before 0.5.0 had created the federation."""
    identity = state.identity()
    assert identity
    return replace(identity, federation=replace(identity.federation, default_consul=UNSTORED_CONSUL)).dump().decode()


class FakeFederation:
    """The clusters of a test, the network between them, a clock and all events.

    The state directory is in ``MESHKIT_STATE_DIR``, which the test sets.
    """

    def __init__(self, names: Sequence[str] = NAMES, *, polls: int = 1, **options: Any) -> None:
        self.federation = described(names, **options)
        self.clock = FakeClock()
        self.wan = FakeWan()
        self.events: list[Event] = []
        self.names: dict[str, Sequence[str]] = {}
        self.networks: dict[str, FakeNetwork] = {}
        self.polls = polls
        for name in names:
            self.add_cluster(name)

    @property
    def clusters(self) -> dict[str, FakeCluster]:
        return self.wan.clusters

    @property
    def state(self) -> State:
        """Read the state directory."""
        return State(self.federation.name)

    def add_cluster(self, name: str) -> FakeCluster:
        """Add a cluster. It belongs to the federation when ``federation`` contains it."""
        cluster = FakeCluster(name, self.clock)
        cluster.load_balancers = LoadBalancers(f"203.0.113.{len(self.clusters) + 1}", polls=self.polls)
        self.networks[name] = FakeNetwork(cluster)
        helm = self.wan.add(name, cluster, polls=self.polls)
        helm.brings = lambda: controller.install(self.wan, name)
        return cluster

    def control(self, *, lag: int = 1) -> FakeController:
        """Run the official chart's controller in the primary. This deletes all config entries of the primary."""
        primary = self.federation.primary.name
        self.wan.store(primary).entries.clear()
        self.federation = officially(self.federation)
        return controller.install(self.wan, primary, lag=lag)

    def grow(self, names: Sequence[str]) -> None:
        """Set the datacenters of the federation."""
        self.federation = described(names)

    def context(
        self, *, killer: Killer | None = None, timeout_s: float = TIMEOUT_S, state: State | None = None
    ) -> Context:
        """Return the context of one run. A ``killer`` counts the writes of all backends and of the state directory."""
        watch = killer.wrap if killer else _untouched
        state = state or (self.state if killer is None else _mortal(self.state, killer))
        nodes = NodeStates(self.clock, is_mesh_pod)
        kube = {dc.name: watch(self.clusters[dc.name]) for dc in self.federation.datacenters}
        return Context(
            federation=self.federation,
            state=state,
            kube=GuardedKubes(kube, Guards(nodes=nodes)),
            nodes=nodes,
            helm=lambda name: watch(self.wan.helms[name]),
            consul=lambda name: watch(FakeConsul(self.wan, name, _get_management_token(state))),
            server=lambda name, pod: watch(FakeConsul(self.wan, name, _get_management_token(state), pod)),
            clock=self.clock,
            observe=self.events.append,
            timeout_s=timeout_s,
            resolve=lambda name: tuple(self.names.get(name, (name,) if name[0].isdigit() else ())),
        )

    def next_run(self) -> Context:
        """Return the context of a new run, which uses the clusters' copy of the state if it is newer."""
        state, known = self.state, self.state.identity()
        assert known
        shared_state.refresh(state, known, lambda dc: self.clusters[dc.context], dict)
        with state.locked():
            return self.context(state=state)


def _get_management_token(state: State) -> str:
    secrets = state.secrets()
    return secrets.tokens["bootstrap"].reveal() if secrets else ""


def _untouched(backend: Any) -> Any:
    return backend


def _mortal(state: State, killer: Killer) -> State:
    """Return a state directory whose writes the killer counts."""
    state._folder = killer.wrap(state._folder)
    return state
