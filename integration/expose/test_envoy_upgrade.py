"""Upgrade the Envoys of gateways, sidecars and proxies under traffic."""

import json

import pytest
from expose.apps import CALLING, SERVING
from lab_clusters import RELEASED_ENVOY

from meshkit.lab import lab_images

pytestmark = pytest.mark.lab


def federate(store, folder, **settings):
    datacenters = {name: {"context": name, **settings} for name in store.lab.names}
    path = folder / "mesh.yaml"
    path.write_text(json.dumps({"federation": "mesh", "primary": store.near, "datacenters": datacenters}))
    store.lab.meshkit("federate", "-f", str(path))


def list_envoys(store, namespace):
    """Return the images of Envoy in the pods that are not being deleted."""
    pods = [pod for name in store.lab.names for pod in store.lab.get(name, "-n", namespace, "pods")["items"]]
    staying = (pod for pod in pods if "deletionTimestamp" not in pod["metadata"])
    return {each["image"] for pod in staying for each in pod["spec"]["containers"] if "envoy" in each["image"]}


def read_warnings(store):
    results = json.loads(store.lab.meshkit("check", "-o", "json").stdout)
    return " ".join(each["detail"] for each in results if each["verdict"] == "warn")


def test_federate_replaces_vulnerable_envoys_without_failed_request(store, tmp_path):
    old = RELEASED_ENVOY
    federate(store, tmp_path, values={"global": {"imageEnvoy": old}}, probe={"image": old})
    store.lab.meshkit("shift", "web", f"{store.far}=1")
    assert list_envoys(store, "consul") | list_envoys(store, CALLING) | list_envoys(store, SERVING) == {old}
    assert "CVE-" in read_warnings(store)

    with store.without_failures():
        federate(store, tmp_path, values={}, probe={})
        assert list_envoys(store, "consul") == {lab_images.ENVOY}
        assert list_envoys(store, CALLING) | list_envoys(store, SERVING) == {lab_images.ENVOY}
        assert "CVE-" not in read_warnings(store)
    assert set(store.count_answers()) == {store.far}
