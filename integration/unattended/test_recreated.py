"""Re-create meshkit's objects and volumes under traffic. Requests return, or the command of an alert repairs them."""

import time

import pytest
from federation.mesh import Mesh, wait_for
from pasting.shell import paste
from unattended import plan, report
from unattended.events import KINDS
from unattended.steps import StepRunner
from unattended.world import SIDES, World

from hint_commands import find_commands

pytestmark = [pytest.mark.lab, pytest.mark.usefixtures("unfederated")]


@pytest.fixture(scope="module")
def world(federated):
    made = World(federated.lab)
    try:
        made.install()
        with made.monitoring():
            yield made
    finally:
        made.shop.remove()


@pytest.fixture(autouse=True)
def healthy_start(world):
    world.wait_until_healthy()


def run_step(world, text):
    result = StepRunner(world, float("inf"), print).run(plan.parse_step(text, plan.create_random(1)))
    assert not result.problems, report.describe_result(result)


def repair(world, name, file=""):
    """Paste the last command of an event's alert, and wait until everything works."""
    kind = KINDS[name]
    (side,) = kind.sides
    command = find_commands(world.read_alerts(side)[kind.alert])[-1]
    done = paste(world.lab, f"{command.replace('FILE', file)} --yes")
    assert done.returncode == 0, done.stderr
    world.wait_until_healthy()
    wait_for(lambda: kind.alert not in world.read_alerts(side), f"the end of {kind.alert}")


@pytest.mark.parametrize("objects", ["configuration", "permissions", "accounts", "exposure_services", "workloads"])
def test_requests_return_after_objects_are_recreated(world, objects):
    run_step(world, "+".join(f"{objects}_recreated@{side}" for side in SIDES))


@pytest.mark.parametrize("side", SIDES)
def test_envoys_reach_new_server_through_recreated_service(world, side):
    run_step(world, f"consul_services_recreated@{side}")
    run_step(world, f"server_killed@{side}")  # which ends the connections to the old address

    def are_connected():
        selectors = ("component=mesh-gateway", "app=mesh-probe")
        pages = (
            Mesh(world.lab).read_envoy(world.names[side], each, "/stats?filter=control_plane") for each in selectors
        )
        return all("connected_state: 1" in page for page in pages)

    wait_for(are_connected, "the Envoys' connections to the server")


def test_alert_repairs_lost_volume_of_secondary(world):
    run_step(world, "secondary_volume_lost")
    since = time.time()
    wait_for(lambda: not world.calls.list_failing(since), "requests to exposures before the repair")
    repair(world, "secondary_volume_lost")


def test_alert_repairs_lost_volume_of_primary(world, tmp_path, monkeypatch):
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse battery staple")
    file = str(tmp_path / "mesh.backup")
    world.lab.meshkit("backup", file)
    intentions = Mesh(world.lab).intentions()
    run_step(world, "primary_volume_lost")
    assert "meshkit restore" in world.lab.meshkit("federate", check=False).stderr
    repair(world, "primary_volume_lost", file)
    assert Mesh(world.lab).intentions() == intentions
