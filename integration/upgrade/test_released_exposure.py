"""Update a federation with an exposure under traffic. Version 0.2.0, whose proxies have no cache, has created both."""

import os
from functools import partial

import pytest
from expose.apps import CALLING, SERVING, Store
from federation.mesh import wait_for, writes

from meshkit.lab import toolchain
from meshkit.services.expose.pod.names import CACHE
from released import COMMITS, extract

pytestmark = [pytest.mark.lab, pytest.mark.slow]


@pytest.fixture
def store(unfederated, tmp_path_factory):
    release = extract(COMMITS[3], tmp_path_factory.mktemp("release"))
    tools = tmp_path_factory.mktemp("tools")
    (tools / "helm").symlink_to(toolchain.tool("helm"))  # a release looks for its own version of the lab's tools
    environment = unfederated.lab.environment | {"PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}
    run = partial(release.meshkit, environment=environment)
    made = Store(unfederated.lab, *unfederated.names)
    made.install()
    run("federate", *unfederated.names)
    run("expose", f"{made.far}/{SERVING}/web", "--to", f"{made.near}/{CALLING}")
    yield made
    made.remove()


def test_one_federate_adds_cache_without_failed_request(store, unfederated):
    def has_cache(datacenter, namespace):
        return "data" in store.lab.get(datacenter, "-n", namespace, f"secret/{CACHE}")

    with store.without_failures():
        unfederated.federate()
        wait_for(lambda: has_cache(store.near, CALLING) and has_cache(store.far, SERVING), "the proxies' caches")
    assert writes(unfederated.federate("--dry-run")) == []
