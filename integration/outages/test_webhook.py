"""Follow one outage from a failing server to the webhook, in a shared cluster."""

import time
from dataclasses import replace

import pytest
from federation.mesh import wait_for
from lab_clusters import FIRST
from outages.faults import respond
from outages.world import SHOP, World

pytestmark = pytest.mark.lab
LABELS = {"service": "web", "kind": "down"}


@pytest.fixture
def world(lab, namespace):
    """Yield an agent in a namespace of its own, so that the shared federation records no outage."""
    made = World(replace(lab, names=(FIRST,)), namespace(FIRST))
    made.install()
    made.create_secrets()
    made.schedule(every_s=1)
    yield made
    made.probe("schedule", "delete", "--yes")
    lab.kubectl(FIRST, "delete", "namespace", SHOP)


def test_outage_is_recorded_and_reaches_webhook(world):
    def list_statuses():
        alerts = (alert for message in world.read_messages(FIRST) for alert in message["alerts"])
        return [each["status"] for each in alerts if LABELS.items() <= each["labels"].items()]

    began = time.time()
    with respond("failing")(world, FIRST):
        wait_for(list_statuses, "a message")
        assert list_statuses() == ["firing"]
        ongoing = world.probe("results", check=False)
    assert (ongoing.returncode, "503" in ongoing.stdout) == (1, True), ongoing.stdout
    world.wait_for_outage(began - 2, lambda each: each.ended, "the end of the outage")
