"""Run commands with several teams' namespaces, also while one is over its quota, is being deleted, and is gone."""

import re

import pytest
from expose.apps import CALLING, SERVING
from federation.mesh import wait_for

from meshkit import Fleet
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import AGENT_PORT, RULES, SELECTOR

pytestmark = pytest.mark.lab

OLD = "old"
HELD = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "held", "finalizers": ["example.com/test"]}}


def test_mesh_probe_answers_for_proxies_of_many_namespaces(store, monkeypatch):
    teams = ("team-a", "team-b")
    for name in ("KUBECONFIG", "MESHKIT_STATE_DIR"):
        monkeypatch.setenv(name, store.lab.environment[name])
    read_status = proxy_status.read_status
    direct = set()

    def read_directly(context, place, pod):
        direct.add(place.datacenter)
        return read_status(context, place, pod)

    def is_collected(*, healthy):
        direct.clear()
        return Fleet().mesh().status().healthy == healthy and direct == {store.far}

    monkeypatch.setattr(proxy_status, "read_status", read_directly)
    for team in teams:
        store.apply(store.near, team)
    store.lab.meshkit("expose", f"{store.far}/{SERVING}/redis", *(f"--to={store.near}/{team}" for team in teams))
    try:
        wait_for(lambda: is_collected(healthy=True), "a healthy status through the mesh probe")
        with store.unready(store.far):
            wait_for(lambda: is_collected(healthy=False), "an unhealthy status through the mesh probe")
    finally:
        store.lab.meshkit("expose", "delete", "redis", "--yes")


def test_other_pods_need_uid_for_status(store):
    fields = "jsonpath={.items[0].status.podIP} {.items[0].metadata.uid} {.items[1].metadata.uid}"
    address, own, other = store.kubectl(store.near, CALLING, "get", "pods", "-l", SELECTOR, "-o", fields).split()
    curl = f"curl -s -o /dev/null -w '%{{http_code}}' {address}:{AGENT_PORT}/status"
    assert [store.run(curl + path) for path in (f"/{own}", f"/{other}", "")] == ["200", "404", "404"]


def test_other_namespace_stops_no_command_and_stays_deleted(store):
    def kubectl(*arguments):
        return store.kubectl(store.near, OLD, *arguments)

    def exists():
        return bool(kubectl("get", "namespace", OLD, "--ignore-not-found"))

    store.apply(store.near, OLD, HELD)
    try:
        store.lab.meshkit("expose", f"{store.far}/{SERVING}/redis", "--to", f"{store.near}/{OLD}")
        kubectl("create", "quota", "team", "--hard=configmaps=0")
        wait_for(lambda: "used:" in kubectl("get", "quota", "-o", "yaml"), "the quota's status")
        kubectl("delete", "configmap", RULES)
        assert "exceeded quota" in store.expose("web").stderr

        kubectl("delete", "namespace", OLD, "--wait=false")
        assert f"{store.near}/{OLD} is being deleted" in store.expose("web").stderr
        store.lab.meshkit("drain", store.far)
        store.lab.meshkit("undrain", store.far)
    finally:
        kubectl("patch", "configmap/held", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    wait_for(lambda: not exists(), "the end of the namespace")

    (hint,) = re.findall(r"meshkit (expose delete .*)", store.expose("web").stderr)
    assert hint in store.lab.meshkit("federate").stderr
    assert not exists()
    assert hint in store.lab.meshkit("check").stdout
    store.lab.meshkit(*hint.split(), "--yes")
    assert store.list_exposures().keys() == {"web"}
    assert set(store.count_answers()) == {store.near}
