"""Test the order of the page's table of traffic over several measurements."""

import re
from random import Random

import pytest

from meshkit.ui.live_overview import create_overview
from meshkit.ui.views.traffic_views import list_flows
from ui.traffic_worlds import create_flow, draw_picture, set_ports
from ui.worlds import Clock, create_world


class Page:
    """A page that keeps its last overview, as the server does."""

    def __init__(self):
        self.clock = Clock()
        self.world = create_world(2, clock=self.clock)
        self.seen = None

    def measure(self, *flows, after_s=2):
        """Return the services above the fold."""
        self.clock.now += after_s
        self.seen = create_overview(set_ports(self.world, *flows), self.seen)
        return re.findall(r">(port-\d+):80", list_flows(self.seen, self.seen.flows).partition("<details")[0])


@pytest.fixture
def page():
    return Page()


def test_rows_with_similar_traffic_stay_in_place(page):
    random = Random(1)
    orders = {
        tuple(page.measure(*(create_flow(f"port-{n}", requests=random.randint(800, 1500)) for n in range(10, 40))))
        for _ in range(50)
    }
    assert [len(order) for order in orders] == [30]


def test_row_rises_at_once_and_falls_after_a_minute(page):
    steady = create_flow("port-10", requests=100)
    assert page.measure(steady) == ["port-10"]
    assert page.measure(steady, create_flow("port-20", errors=1)) == ["port-20", "port-10"]
    assert page.measure(steady, after_s=59) == ["port-20", "port-10"]
    assert page.measure(steady) == ["port-10"]


def test_port_with_rare_requests_stays_above_the_fold(page):
    for step in range(100):
        assert page.measure(create_flow("port-10", requests=int(step % 20 == 0))) == ["port-10"]


def test_fold_calls_no_unmeasured_port_idle(page):
    page.measure(create_flow("port-10", requests_per_second=None))
    assert "100 idle or unmeasured rows" in list_flows(page.seen, page.seen.flows)


def test_cards_show_broken_and_busy_services(page):
    page.measure(create_flow("port-70", requests=5), create_flow("port-80", state="no ready pods"))
    names = re.findall(r'<li class="\w+" title="(port-\d+)', draw_picture(page.seen))
    assert names == 2 * ["port-00", "port-01", "port-02", "port-70", "port-80"]


def test_card_marks_errors_without_new_connections(page):
    page.measure(create_flow("port-70", protocol="tcp", errors=1))
    assert '<li class="degraded" title="port-70: 100% errors"' in draw_picture(page.seen)
