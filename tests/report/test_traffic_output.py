"""Test the order of the rows of meshkit traffic."""

import pytest

from meshkit.report.traffic_output import as_json, as_table
from meshkit.services.expose.traffic_flows import TrafficReport
from ui.traffic_worlds import create_flow


def list_rows(*flows):
    _, rows = as_table(TrafficReport(10, flows, {}, "prices"))
    return [f"{row[0].removesuffix(':80')} {row[2]}" for row in rows]


def test_table_lists_broken_then_busy_then_idle_ports():
    assert list_rows(
        create_flow("a-idle"),
        create_flow("b-quiet", requests=3, received=900),
        create_flow("c-rare-errors", requests=1000, errors=2, received=10**6),
        create_flow("d-one-long-connection", protocol="tcp", received=10**9),
        create_flow("e-cut-connection", protocol="tcp", errors=1),
        create_flow("f-failing", requests=100, errors=50),
        create_flow("g-down", state="no ready pods"),
    ) == [
        "g-down eks",
        "f-failing eks",
        "e-cut-connection eks",
        "d-one-long-connection eks",
        "c-rare-errors eks",
        "b-quiet eks",
        "a-idle eks",
    ]


def test_many_tiny_requests_precede_one_larger_response():
    flows = create_flow("a", requests=1, received=50_000), create_flow("b", requests=1000, received=20_000)
    assert list_rows(*flows) == ["b eks", "a eks"]


@pytest.mark.parametrize(("state", "first"), [("ready", "a eks"), ("drained", "b eks")])
def test_drained_cluster_comes_first_only_without_an_alternative(state, first):
    flows = create_flow("b", state="drained"), create_flow("b", destination="gke", state=state)
    assert list_rows(create_flow("a", requests=1), *flows)[0] == first


def test_json_keeps_the_order_of_names():
    report = TrafficReport(10, (create_flow("a"), create_flow("b", state="unreachable")), {}, "prices")
    assert [flow["service"] for flow in as_json(report)["flows"]] == ["a", "b"]
