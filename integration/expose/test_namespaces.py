"""Run commands while another team's namespace is over its quota, is being deleted, and is gone."""

import re

import pytest
from expose.apps import SERVING
from federation.mesh import wait_for

from meshkit.services.expose.pod.names import RULES

pytestmark = pytest.mark.lab

OLD = "old"
HELD = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "held", "finalizers": ["example.com/test"]}}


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
