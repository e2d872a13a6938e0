"""Test that the proxies of 0.4.0 keep their access to Consul while ``federate`` closes its API to other pods."""

import os
from functools import partial

import pytest
from expose.apps import CALLING, SERVING, Store
from federation.mesh import NAME, SETTLED_S, wait_for

from meshkit.base.events import ignore
from meshkit.lab import toolchain
from meshkit.mesh.federation import consul_connections, federation_lock, runner
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.state_directory import State
from meshkit.services.expose.pod.proxy_names import CONTROL_CONTAINER, SELECTOR
from released import COMMITS, extract

pytestmark = [pytest.mark.lab, pytest.mark.slow]

API = ("consul-server-api.consul.svc", 8501)


@pytest.fixture
def store(unfederated, tmp_path):
    """Yield the applications in a federation of 0.4.0, with the exposure ``web``."""
    made = Store(unfederated.lab, *unfederated.names)
    (tmp_path / "helm").symlink_to(toolchain.tool("helm"))  # a release looks for its own version of the lab's tools
    environment = made.lab.environment | {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
    (tmp_path / "release").mkdir()
    run = partial(extract(COMMITS[5], tmp_path / "release").meshkit, environment=environment)
    try:
        run("federate", *unfederated.names)
        made.install()
        run("expose", f"{made.far}/{SERVING}/web", "--to", f"{made.near}/{CALLING}")
        yield made
    finally:
        made.remove()


def can_client_connect(store):
    return store.run(f"nc -w 2 {API[0]} {API[1]} -e true && echo connected").endswith("connected")


def list_proxies(store):
    return store.kubectl(store.near, CALLING, "get", "pods", "-l", SELECTOR, "-oname").split()


def update_consul():
    """Run the steps of ``federate`` that precede the replacement of the proxies."""
    state = State(NAME)
    with consul_connections.connect(state.identity().federation, state, ignore, 3 * SETTLED_S) as opened:
        context = default_settings.resolve_defaults(opened)
        with federation_lock.held(context, "federate") as locked:
            runner.run(locked)


def test_old_proxies_reach_consul_after_other_pods_have_lost_access(store, monkeypatch):
    for name in ("KUBECONFIG", "MESHKIT_STATE_DIR"):
        monkeypatch.setenv(name, store.lab.environment[name])
    old = list_proxies(store)
    assert old
    assert can_client_connect(store)

    update_consul()

    wait_for(lambda: not can_client_connect(store), "the closed API")
    connect = f"import socket; socket.create_connection({API}, 10)"
    for pod in old:
        store.kubectl(store.near, CALLING, "exec", pod, "-c", CONTROL_CONTAINER, "--", "python3", "-c", connect)
    store.wait_for_answers(store.far)
    with store.without_failures():
        store.lab.meshkit("federate")
    assert set(old) != set(list_proxies(store))
