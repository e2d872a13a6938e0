"""Test that preflight keeps little of a large cluster in memory."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.preflight import cluster_facts

BULK = "bulk"


def test_lists_omit_large_fields_and_other_workloads(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, listed = world.clusters["eks"], list[Manifest]()
    metadata = {"name": "large", "namespace": "shop", "annotations": {"last-applied": BULK}}
    cluster.put({"kind": "Node", "metadata": metadata | {"namespace": ""}, "spec": {}, "status": {"images": [BULK]}})
    cluster.put({"kind": "Service", "metadata": metadata, "spec": {"selector": {"app": BULK}}})
    cluster.put({"kind": "Pod", "metadata": metadata})
    read = cluster.list

    def record(*args: Any, **options: Any) -> Sequence[Manifest]:
        found = read(*args, **options)
        listed.extend(found)
        return found

    monkeypatch.setattr(cluster, "list", record)
    datacenter = default_settings.resolve_defaults(world.context()).federation.datacenters[1]
    facts = cluster_facts.observe(cluster, datacenter, world.clock, OFFICIAL.preflight.list_permissions("consul"))

    assert "large" in [node.name for node in facts.capacity.nodes]
    assert BULK not in json.dumps(listed)
