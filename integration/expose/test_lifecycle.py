"""Test that exposures survive operations on the federation."""

import pytest
from expose.apps import CALLING, SERVING, Store
from federation.mesh import wait_for
from lab_clusters import STRICT

pytestmark = [pytest.mark.lab, pytest.mark.slow]


@pytest.fixture(scope="module")
def store(unfederated):
    """Yield the applications. Their client is in the secondary, and calls the primary."""
    near, far = unfederated.names
    unfederated.federate("--primary", far)
    made = Store(unfederated.lab, near, far)
    made.install()
    made.expose("web")
    made.lab.meshkit("shift", "web", f"{far}=1")
    yield made
    for name in made.lab.names:
        made.lab.kubectl(name, "delete", "namespace", "-l", "test=expose")


def restart_proxies(store):
    places = ((store.near, CALLING), (store.far, SERVING))
    for action in ("restart", "status"):
        for place in places:
            store.kubectl(*place, "rollout", action, "deployment/meshkit-proxy")
    for place in places:
        wait_for(lambda place=place: "Terminating" not in store.kubectl(*place, "get", "pods"), "the end of old pods")
    # With their cache, new pods also start with a wrong token or CA.
    wait_for(lambda: '"proxies_' not in store.lab.meshkit("expose", "list", "-o", "json").stdout, "working proxies")


def test_no_request_fails_during_operations(store):
    with store.without_failures():
        store.lab.meshkit("drain", store.far)
        store.lab.meshkit("undrain", store.far)
        store.lab.meshkit("rotate", "ca", "tokens", "mesh-ca", "--yes")
        restart_proxies(store)  # new pods need the new token and CA
    store.wait_for_answers(store.far)


def test_exposure_survives_loss_and_recovery_of_primary(store, tmp_path):
    lab, backup = store.lab, str(tmp_path / "backup")
    (tmp_path / "passphrase").write_text("test")
    passphrase = ("--ca-passphrase-file", str(tmp_path / "passphrase"))
    lab.meshkit("backup", backup, *passphrase)
    lab.meshkit("lab", "down", store.far)
    try:
        store.wait_for_answers(store.near)
        assert "keeps its old rules" in lab.meshkit("drain", store.far).stderr
    finally:
        lab.meshkit("lab", "up", store.far, *STRICT)
    lab.meshkit("recover", store.far, "--context", store.far, "--backup", backup, "--yes", *passphrase)
    store.install()
    assert store.list_exposures()["web"]["states"][store.far] == "drained"
    lab.meshkit("undrain", store.far)
    store.wait_for_answers(store.far)


def test_destroy_removes_proxies(store):
    store.lab.meshkit("destroy", "--yes")
    for name in store.lab.names:
        kinds = "deployments,services,configmaps,secrets,networkpolicies"
        assert store.lab.get(name, kinds, "-A", "-l", "meshkit.dev/proxy")["items"] == []
