"""Limit the requests that commands send one after the other.

A shared read counts for each of its callers. The counts vary a little, because any thread may test the nodes.
"""

from collections import Counter

import pytest

from fakes.federation import FakeFederation
from fakes.round_trips import RoundTrips
from meshkit.api import health_reports
from meshkit.clusters.wrappers import shared_reads
from meshkit.mesh.federation import runner


@pytest.fixture
def trips(monkeypatch):
    return RoundTrips(monkeypatch)


@pytest.fixture(params=[2, 6], ids="{} clusters".format)
def context(request, trips):
    world = FakeFederation([f"dc{number}" for number in range(request.param)])
    trips.count(lambda: runner.run(world.context()))
    return world.context(killer=trips, state=world.state)


def test_status_reads_each_object_once(context, trips):
    trips.count(lambda: health_reports.read_status(context))
    reads = Counter(each for each in trips.requests if each[1] in ("get", "list", "list_metadata", "version"))
    assert [each for each, number in reads.items() if number > 1] == []


def test_status_needs_few_round_trips(context, trips, monkeypatch):
    monkeypatch.setattr(shared_reads, "MAX_AGE_S", 0)
    assert trips.count(lambda: health_reports.read_status(context)) <= 9


def test_federate_makes_its_plans_together(context, trips, monkeypatch):
    monkeypatch.setattr(shared_reads, "MAX_AGE_S", 0)
    steps = runner.STEPS[: [step.name for step in runner.STEPS].index("verify")]
    in_turn = trips.count(lambda: runner.run(context, steps))
    together = trips.count(lambda: runner.run_again(context, steps))
    assert together <= 13 < in_turn
