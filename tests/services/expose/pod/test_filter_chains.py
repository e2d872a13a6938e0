"""Test which filter chains the listeners have, and how long replaced ones stay."""

import json

from meshkit.services.expose.pod.filter_chains import CLOSED, GAUGE, ChainKeeper, create_chain

EKS = create_chain("db.5432.eks", [])
GKE = create_chain("db.5432.gke", [])


def write(keeper, *chains, removed=()):
    wanted = [{"name": "db", "filter_chains": list(chains)}] if chains else []
    return [chain for each in keeper.add_replaced(wanted, removed) for chain in each["filter_chains"]]


def create_keeper(*chains):
    """Return the keeper of an agent that has found these chains in its file."""
    return ChainKeeper(json.loads(json.dumps([{"name": "db", "filter_chains": chains}])))


def test_replaced_chain_stays_until_two_readings_in_a_row_show_no_connection():
    keeper = create_keeper(EKS)
    for connections in (0, 1, 0, 0):
        assert write(keeper, GKE) == [GKE, EKS]
        keeper.add_reading({GAUGE.format(EKS["name"]): connections})
    assert write(keeper, GKE) == [GKE]


def test_chain_that_was_used_again_needs_new_readings():
    keeper = create_keeper(EKS)
    write(keeper, GKE)
    keeper.add_reading({})
    write(keeper, EKS)
    write(keeper, GKE)
    keeper.add_reading({})
    assert write(keeper, GKE) == [GKE, EKS]


def test_unwanted_listener_stays_until_its_last_connection_ends():
    keeper = create_keeper(EKS)
    for _ in range(2):
        assert write(keeper) == [CLOSED, EKS]
        keeper.add_reading({})
    assert write(keeper) == []


def test_listener_whose_port_the_relay_needs_goes_at_once():
    assert write(create_keeper(EKS, GKE), removed=["db"]) == []
