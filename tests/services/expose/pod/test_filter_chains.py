"""Test which filter chains the listeners have, and how long replaced ones stay."""

import json

from meshkit.services.expose.pod.envoy_parts import get_alpn
from meshkit.services.expose.pod.envoy_serving import LOCAL, MESH, create_choices
from meshkit.services.expose.pod.filter_chains import CLOSED, GAUGE, ChainKeeper, create_chain
from meshkit.services.expose.pod.proxy_view import View

EKS = create_chain("db.5432.eks", [])
GKE = create_chain("db.5432.gke", [])


def write(keeper, *chains, lost=()):
    wanted = [{"name": "db", "filter_chains": list(chains)}] if chains else []
    return [chain for each in keeper.add_replaced(wanted, lost) for chain in each["filter_chains"]]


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


def test_removed_listener_stays_until_its_last_chain_is_lost():
    keeper = create_keeper(EKS, GKE)
    assert write(keeper, lost=["db.5432.eks"]) == [CLOSED, GKE]
    assert write(keeper, lost=["db.5432.gke"]) == []


def test_proxy_serves_its_own_namespace_only_on_loopback():
    export = {"key": "db.80", "name": "db", "port": 80, "protocol": "tcp", "host": ""}
    export["callers"] = {"own": "aks", "other": "eks"}
    config = {"identity": "own", "datacenter": "aks", "peers": {"own": {}}, "exports": [export]}
    choices = dict(create_choices(View(config, intentions=[("*", "allow")])))

    def admits(listener, caller):
        return get_alpn(export["key"], caller) in json.dumps(choices[listener].matcher)

    assert (admits(MESH, "other"), admits(MESH, "own")) == (True, False)
    assert (admits(LOCAL, "other"), admits(LOCAL, "own")) == (False, True)
