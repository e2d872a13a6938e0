"""Promote a datacenter and go back, and then move the whole federation to a third cluster.

The tests share one federation, and run in this order.
"""

import json
import shutil
import signal

import pytest
from exports.teams import create_export, get_host
from expose.apps import SERVING
from lab_clusters import FIRST, SECOND, THIRD
from promotion.client_program import CONSUL
from promotion.clients import Route, apply
from promotion.world import HTTP, TCP, create_route, create_service, open_world, read_roles

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def world(unfederated, third, tmp_path_factory):
    """Yield the applications in the first two clusters. The third cluster has not joined yet."""
    assert third == THIRD
    with open_world(unfederated, tmp_path_factory.mktemp("move")) as made:
        unfederated.federate("--service-exports")
        unfederated.meshkit("dns", "enable")
        made.use_single_proxies(FIRST, SECOND)
        made.install(FIRST, SECOND)
        made.export(FIRST, SECOND)
        expose_nearest(made)
        yield made


def expose_nearest(world):
    """Let all members serve and call the exposure ``nearest``."""
    sources = [f"{name}/{SERVING}/servers" for name in world.members]
    world.mesh.meshkit("expose", *sources, *(f"--to={name}" for name in world.members), "--as=nearest")


def test_dry_run_keeps_primary(world):
    result = json.loads(world.mesh.meshkit("promote", SECOND, "--dry-run", "-o", "json").stdout)
    assert result["dry_run"]
    assert result["changes"]
    world.assert_settled(FIRST)


def test_promotion_fails_no_request_and_teammate_follows(world, tmp_path):
    teammate = world.mesh.elsewhere(shutil.copytree(world.lab.state, tmp_path / "state"))
    with world.without_failures():
        world.promote(SECOND)
        world.assert_settled(SECOND)
        teammate.meshkit("federate")
        assert read_roles(teammate) == read_roles(world.mesh) == {FIRST: False, SECOND: True}
    world.wait_for_dns()


def test_killed_promotion_back_blocks_other_changes_and_continues(world):
    with world.without_failures():
        code, _ = world.mesh.stop_at(r"secondaries \(about", signal.SIGKILL, "promote", FIRST, "--yes")
        assert code == -signal.SIGKILL
        refused = world.mesh.meshkit("federate", check=False)
        assert refused.returncode
        assert f"meshkit promote {FIRST}" in refused.stderr
        world.promote(FIRST)
        world.assert_settled(FIRST)
    world.wait_for_dns()


def test_third_cluster_joins(world):
    with world.clients.without_failures():
        world.mesh.meshkit("federate", FIRST, THIRD)
        world.use_single_proxies(THIRD)
        world.add_servers(THIRD)
        world.expose(THIRD, f"--to={FIRST}", f"--to={SECOND}")
        world.expose(SECOND, f"--to={THIRD}")
        expose_nearest(world)
        world.schedule_probes()
        world.mesh.meshkit("dns", "enable")
    routes = [
        create_route(FIRST, THIRD, TCP),
        create_route(SECOND, THIRD, HTTP),
        create_route(THIRD, SECOND, TCP),
        Route(THIRD, f"nearest:{HTTP}", tuple(world.members)),
        Route(THIRD, CONSUL),
    ]
    world.clients.start(routes)
    world.clients.wait_until_working()
    world.wait_for_sidecars()


def test_promotion_of_third_cluster_fails_no_request(world):
    with world.without_failures():
        world.promote(THIRD)
        world.assert_settled(THIRD)
    world.wait_for_dns()


def test_new_export_works_after_promotion(world):
    apply(world.lab, THIRD, SERVING, create_service("later"), create_export("later"))
    world.clients.start([Route(SECOND, f"{get_host('later', SERVING)}:{HTTP}", (THIRD,))])
    world.clients.wait_until_working()


@pytest.mark.parametrize("name", [FIRST, SECOND], ids=["first", "second"])
def test_original_cluster_leaves(world, name):
    """``leave`` restarts the mesh probes with new tokens, so only the clients' requests must all succeed."""
    world.forget(name)
    with world.clients.without_failures():
        world.mesh.meshkit("leave", name, "--yes")
        world.assert_settled(THIRD)
    world.wait_for_sidecars()
    world.wait_for_dns()
