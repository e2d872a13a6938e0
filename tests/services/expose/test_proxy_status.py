"""Test that the verdict is the same whether the mesh probe collects all, some or none of the proxies' statuses."""

import json
from urllib.parse import parse_qsl

import pytest

from fakes.backends import replace_backends
from fakes.proxies import FakeProxies
from meshkit import Fleet
from meshkit.base.kubernetes import create_namespace
from meshkit.mesh.federation import runner
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import NO_PODS

TEAMS = [f"team-{number}" for number in range(5)]


def collect(cluster, read_proxy, path):
    namespaces = {pod["metadata"]["uid"]: pod["metadata"]["namespace"] for pod in cluster.list("Pod")}
    query = parse_qsl(path.removeprefix("/proxies?"))
    return {uid: json.loads(read_proxy(namespaces[uid], "/status")[1]) for uid, _ in query}


@pytest.mark.parametrize(
    ("respond", "direct_reads"),
    [
        pytest.param(lambda pages: (200, json.dumps(pages)), 0, id="all"),
        pytest.param(lambda pages: (200, json.dumps(dict([*pages.items()][1:]))), 2, id="some"),
        pytest.param(lambda pages: (200, json.dumps({uid: {"a": 1} for uid in pages})), 10, id="other program"),
        pytest.param(lambda _: (404, ""), 10, id="released agent"),
        pytest.param(lambda _: None, 10, id="no response"),
    ],
)
def test_status_reads_only_missing_proxies_directly(monkeypatch, tmp_path, respond, direct_reads):
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(proxy_status, "PODS_PER_REQUEST", 6)
    monkeypatch.setattr(proxy_status, "COLLECT_S", 60)
    world = replace_backends(monkeypatch)
    runner.run(world.context())
    proxies = FakeProxies(world)
    cluster = world.clusters["aks"]
    for team in TEAMS:
        cluster.apply(create_namespace(team))
    mesh = Fleet().mesh()
    mesh.expose("eks/shop/backend", to=[f"aks/{team}" for team in TEAMS])
    read_proxy = cluster.proxies
    direct = []

    def read_directly(namespace, path):
        direct.append(path)
        return read_proxy(namespace, path)

    cluster.proxies = read_directly
    cluster.answer = lambda _pod, _port, path: respond(collect(cluster, read_proxy, path))

    assert mesh.status().healthy
    assert direct == ["/status"] * direct_reads

    proxies.states["eks"] = NO_PODS
    found = mesh.status()
    monkeypatch.setattr(proxy_status, "MIN_NAMESPACES", len(TEAMS) + 1)
    assert not found.healthy
    assert found.problems == mesh.status().problems
