"""Fake the CoreDNS of a cluster for the DNS lookups of the probe agent."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import partial

from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import DNS_SERVICE
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.sample import Series

COREFILE = ".:53 {\n    errors\n    kubernetes cluster.local\n    forward . /etc/resolv.conf\n    reload\n}\n"
USERS_ADDRESS = "10.43.0.53"
"""Another address of Consul's DNS server, to which a user's own configuration may forward names."""

CONFIG = Ref("ConfigMap", "coredns", "kube-system")


def install(world: FakeFederation, corefile: str = COREFILE) -> None:
    """Install CoreDNS in all clusters.

    CoreDNS resolves names under .consul if its configuration forwards these names to Consul.
    """
    for cluster in world.clusters.values():
        cluster.put(
            {
                "kind": "ConfigMap",
                "metadata": {"name": CONFIG.name, "namespace": CONFIG.namespace},
                "data": {"Corefile": corefile},
            }
        )
        cluster.agents.answers = partial(_look_up, cluster)


def read_corefile(cluster: FakeCluster) -> str:
    """Return the current Corefile."""
    found = cluster.find(CONFIG)
    assert found
    return str(found["data"]["Corefile"])


def _look_up(cluster: FakeCluster) -> Iterator[bytes]:
    service = cluster.find(Ref("Service", DNS_SERVICE, "consul"))
    addresses = {USERS_ADDRESS, service["spec"]["clusterIP"] if service else ""} - {""}
    texts = [text for config in cluster.every("ConfigMap") for text in (config.get("data") or {}).values()]
    resolves = any(re.search(rf"forward \. {re.escape(address)}\s", text) for address in addresses for text in texts)
    for probe in cluster.agents.requests[-1]["probes"]:
        summary = Summary(Series(**probe["series"]), 0.0, 1.0, {"ok" if resolves else "name_not_found": 1})
        yield json.dumps({"windows": [summary.as_json()]}).encode()
    yield json.dumps({"end": {"started": 1, "skipped": 0, "latest_s": 0}}).encode()
