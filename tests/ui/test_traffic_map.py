"""Test what the map shows, and where."""

import re
from itertools import combinations, permutations
from random import Random

import pytest

from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.services.expose.pod.proxy_names import BLOCKED, DENIED
from meshkit.services.expose.traffic_flows import merge_flows
from meshkit.ui.cluster_readers import ClusterTraffic
from meshkit.ui.live_overview import create_overview
from meshkit.ui.views.overview_view import verdict
from meshkit.ui.views.traffic_map import Layout, assign_lanes
from meshkit.ui.views.traffic_views import list_flows
from meshkit.ui.world import Part
from ui.traffic_worlds import add_traffic, create_flow, draw_picture, set_ports
from ui.worlds import Clock, create_world, name_datacenters


def get_arrows(seen):
    return {pair: kind for kind, pair in re.findall(r'class="arrow (\w+)" data-key="(.+?)"', draw_picture(seen))}


def test_page_without_measurements_claims_nothing():
    world = create_world(2)
    for name in world.clusters:
        world.update(name, results=Part(AgentResults({}), world.now()))
    seen = create_overview(world)
    assert set(get_arrows(seen).values()) == {"unmeasured"}
    assert "Not measured: 2 of 2 paths" in verdict(seen)
    assert "work" not in verdict(seen)


def test_proxies_show_a_cut_before_probes_do():
    seen = create_overview(add_traffic(create_world(2), cut=[("aks", "eks")]))
    assert get_arrows(seen) == {"aks eks": "broken", "eks aks": "busy"}
    assert "All paths" not in verdict(seen)
    assert "1 of 2 work" in verdict(seen)


def test_failed_requests_degrade_arrow():
    seen = create_overview(add_traffic(create_world(2), failing=["aks"]))
    assert get_arrows(seen)["aks eks"] == "degraded"


@pytest.mark.parametrize("drained", [["eks"], ["aks", "eks"]])
def test_drained_clusters_are_marked(drained):
    seen = create_overview(add_traffic(create_world(2), drained=drained))
    assert draw_picture(seen).count('class="node drained"') == len(drained)


def test_unready_member_breaks_no_path():
    flows = create_flow("db-0.db"), create_flow("db-1.db", state="no ready pods")
    seen = create_overview(set_ports(create_world(2), *flows, count=0))
    assert get_arrows(seen)["aks eks"] == "idle"


def test_outdated_traffic_is_not_shown():
    clock = Clock()
    world = add_traffic(create_world(2, clock=clock))
    clock.now += 10
    seen = create_overview(world)
    assert "req/s" not in draw_picture(seen)
    assert "Everything works" not in verdict(seen)


def test_lost_cluster_marks_only_itself():
    lost, *others = name_datacenters(9)
    page = draw_picture(create_overview(create_world(9, down=[(name, lost) for name in others])))
    assert re.findall(r'<li class="broken" title="(.+?):', page) == [lost]


@pytest.mark.parametrize("count", range(1, 9))
def test_cards_and_labels_never_overlap(count):
    pairs = list(permutations(range(count), 2))
    Random(count).shuffle(pairs)
    layout = Layout(count, 114, assign_lanes(pairs))
    assert layout.lanes.keys() >= set(pairs[:5])
    boxes = [*map(layout.get_card, range(count)), *(layout.get_arrow(pair).label for pair in layout.lanes)]
    assert all(0 <= box.x <= layout.width - box.width and 0 <= box.y <= layout.height - box.height for box in boxes)
    for a, b in combinations(boxes, 2):
        assert not (-b.width < b.x - a.x < a.width and -b.height < b.y - a.y < a.height)


def test_deliberate_denial_is_shown_as_no_fault():
    denied = create_flow("port-00", requests=50, errors=50, state=BLOCKED, protocol="tcp")
    world = set_ports(create_world(2), denied, count=1)
    world.update("eks", traffic=Part(ClusterTraffic(services={"port-00": "ready"}), world.now()))
    seen = create_overview(world)
    assert get_arrows(seen)["aks eks"] == "idle"
    assert "2 of 2 work" in verdict(seen)
    assert "<b>denied on purpose</b>" in draw_picture(seen)
    assert re.findall(r'<li class="(\w+)"', draw_picture(seen)) == ["served", "denied"]
    assert "<td>denied on purpose</td>" in list_flows(seen, seen.flows)
    assert 'class="bad"' not in list_flows(seen, seen.flows)


def test_denial_of_one_namespace_leaves_the_flow_of_the_others():
    denied = create_flow("cart", requests=50, errors=50, state=BLOCKED)
    admitted = create_flow("cart", requests=10)
    assert merge_flows([denied, admitted]) == (admitted,)
    assert merge_flows([denied, create_flow("cart", is_supplement=True)])[0].is_blocked


def test_denial_by_mistake_breaks_arrow():
    seen = create_overview(set_ports(create_world(2), create_flow("port-00", state=DENIED), count=1))
    assert get_arrows(seen)["aks eks"] == "broken"
