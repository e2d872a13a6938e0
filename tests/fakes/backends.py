"""Connect commands and the Python API to fake clusters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import UsageError
from meshkit.base.events import Event, Observer
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.mesh.federation import consul_connections
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_directory import State


def replace_backends(monkeypatch: pytest.MonkeyPatch) -> FakeFederation:
    """Return the fake clusters aks and eks, which replace the real backends."""
    made = FakeFederation()

    @contextmanager
    def connect(
        federation: Federation, state: State, observe: Observer, timeout_s: float, *, all_of_them: bool = True
    ) -> Iterator[Context]:
        made.federation = federation

        def both(event: Event) -> None:
            made.events.append(event)
            observe(event)

        del all_of_them
        yield replace(made.context(timeout_s=timeout_s, state=state), observe=both)

    def open_clusters(datacenters: tuple[Datacenter, ...]) -> Mapping[str, Kube]:
        unknown = [dc.context for dc in datacenters if dc.context not in made.clusters]
        if unknown:
            raise UsageError(f"there is no context {unknown[0]}", hint="kubectl config get-contexts")
        return {dc.name: made.clusters[dc.context] for dc in datacenters}

    monkeypatch.setattr(consul_connections, "connect", connect)
    monkeypatch.setattr(clients, "open_clusters", open_clusters)
    monkeypatch.setattr(clients, "open_unasked", lambda name: open_clusters((Datacenter(name, name),))[name])
    monkeypatch.setattr(clients, "open_helms", lambda _: made.wan.helms.__getitem__)
    return made
