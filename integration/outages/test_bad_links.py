"""Test that all views and the webhook report a lossy link, and one that drops large packets, as one outage each."""

import time

import pytest
from federation.mesh import wait_for
from lab_clusters import CUTS_LINKS, FIRST, SECOND
from outages.faults import KINDS
from outages.world import SHOP, World
from probes.seen import wait_for_probes
from ui.test_lab import read_overview, serve

pytestmark = [pytest.mark.lab, CUTS_LINKS]
LINK = f"{FIRST} ↔ {SECOND}"


@pytest.fixture(scope="module")
def world(federated):
    made = World(federated.lab)
    made.install()
    made.create_secrets()
    federated.meshkit("expose", f"{SECOND}/{SHOP}/web", f"--to={FIRST}/{SHOP}", "--as=far", "--allow-namespace=consul")
    url = f"http://far.{SHOP}.svc/large"
    made.schedule(every_s=5, entry=f'{{name: far, from: {FIRST}, http: {{url: "{url}"}}, every: 5s}}')
    wait_for_probes(federated)
    yield made
    for name in made.names:
        made.lab.kubectl(name, "delete", "namespace", SHOP)


def wait_for_messages(world, earlier):
    """Return the kind and the layer of the first cluster's new messages, once it has resolved an alert."""

    def list_new():
        return [message["alerts"][0] for message in world.read_messages(FIRST)[len(earlier) :]]

    wait_for(lambda: any(each["status"] == "resolved" for each in list_new()), "the last message")
    return [(each["status"], each["labels"]["kind"], each["labels"]["layer"]) for each in list_new()]


def test_loss_is_a_warning_in_all_views(world, federated):
    began = time.time()
    earlier = world.read_messages(FIRST)
    with serve(federated) as address, KINDS["link_loses_5_percent"].run(world, FIRST):
        world.wait_for_outage(began, lambda each: len(each.lowest) == 2, "loss in both directions")
        wait_for(lambda: {each["state"] for each in read_overview(address)["paths"]} == {"lossy"}, "marked paths")
        assert LINK in [each["subject"] for each in read_overview(address)["problems"]]
        for command in ("status", "check"):
            assert f"{LINK}: network: " in world.lab.meshkit(command, check=False).stdout
    outage = world.wait_for_outage(began, lambda each: each.ended, "the end of the loss")

    assert len(world.read_outages(began)) == 1
    assert sum(each.bad for each in outage.lowest) / sum(each.sent for each in outage.lowest) == pytest.approx(
        0.05, abs=0.025
    )
    assert wait_for_messages(world, earlier) == [("firing", "loss", "network"), ("resolved", "loss", "network")]


def test_dropped_large_packets_are_one_outage_with_the_probes_of_an_import(world):
    def has_import(outage):
        return outage.layer == "network" and any(each.series.service == "far" for each in outage.side_episodes)

    began = time.time()
    earlier = world.read_messages(FIRST)
    with KINDS["link_drops_large_packets"].run(world, FIRST):
        world.wait_for_outage(began, has_import, "an outage of the network with the import")
        assert f"{LINK}  network: the link dropped large packets" in world.probe("results", check=False).stdout
    world.wait_for_outage(began, lambda each: each.ended, "the end of the outage")

    assert [(each.kind, each.layer) for each in world.read_outages(began)] == [("down", "network")]
    assert [status for status, *_ in wait_for_messages(world, earlier)] == ["firing", "resolved"]
