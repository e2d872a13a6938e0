"""Test promotions with three servers in each datacenter, and in a federation of the last release."""

import json
import os
import time
from functools import partial

import pytest
from lab_clusters import FIRST, SECOND
from promotion.world import open_world

from meshkit.lab import toolchain
from released import COMMITS, extract

pytestmark = pytest.mark.lab


@pytest.fixture
def world(unfederated, tmp_path):
    with open_world(unfederated, tmp_path) as made:
        yield made


def use_release(world, folder):
    """Let the last release run the commands that set up a world."""
    release = extract(COMMITS[-1], folder)
    (world.folder / "helm").symlink_to(toolchain.tool("helm"))  # a release looks for its own version of the lab's tools
    path = f"{world.folder}{os.pathsep}{os.environ['PATH']}"
    world.run = partial(release.meshkit, environment=world.lab.environment | {"PATH": path})


def test_promotion_with_three_servers_fails_no_request(world):
    with world.lab.switched("--no-firewall"):  # several servers need UDP between their pods
        world.mesh.federate("--servers", "3")
        world.install(FIRST, SECOND)
        with world.without_failures():
            world.promote(SECOND)
            world.assert_settled(SECOND)


def test_released_federation_can_be_promoted_restored_and_rotated(world, tmp_path_factory):
    backup = str(world.folder / "mesh.backup")
    (world.folder / "passphrase").write_text("correct horse battery staple")
    passphrase = ("--ca-passphrase-file", str(world.folder / "passphrase"))
    use_release(world, tmp_path_factory.mktemp("release"))
    with world.lab.switched("--no-firewall"):  # released commits need the API server's pod proxy
        world.run("federate", FIRST, SECOND)
        world.install(FIRST, SECOND)
        world.run("backup", backup, *passphrase)

    with world.clients.without_failures():  # the current version replaces the mesh probes
        world.promote(SECOND)
        world.assert_settled(SECOND)
    world.wait_for_sidecars()

    since = time.time()
    world.mesh.meshkit("restore", backup, "--yes", *passphrase)
    world.clients.wait_until_working()
    world.wait_for_sidecars()
    world.assert_settled(SECOND)
    world.clients.assert_no_intrusion(since)

    with world.clients.without_failures():
        rotated = json.loads(world.mesh.meshkit("rotate", "mesh-ca", "--yes", "-o", "json").stdout)
    assert (rotated["rotated"], rotated["healthy"]) == (["mesh-ca"], True)
    world.wait_for_sidecars()
