"""Test that probes with meshkit's defaults leave most ports of a small NAT free."""

from dataclasses import replace

import pytest

from meshkit.base.platforms import nat_ports
from meshkit.probes.control import port_budget
from meshkit.probes.node_control import node_selection
from meshkit.probes.specs import probes_file
from meshkit.probes.specs.probe_request import Pace, ProbeRequest, create_spec, parse_pace, parse_watch_pace

WATCH = parse_watch_pace("", interval="", rate=None, timeout="")


def create(timing, *layers):
    return create_spec(ProbeRequest(layers=layers), ("aks", "eks"), timing)


@pytest.mark.parametrize(
    ("timing", "layers", "count"),
    [
        (parse_pace(), (), 5),
        (parse_pace(), ("network", "rpc"), 20),
        (parse_pace(count=20), (), 20),
        (parse_pace(duration="1m"), (), None),
    ],
)
def test_only_default_count_is_shared_among_layers(timing, layers, count):
    assert port_budget.fit_count(create(timing, *layers), timing) == count


@pytest.mark.parametrize("limit", [nat_ports.GOOGLE, nat_ports.AKS])
@pytest.mark.parametrize("timing", [WATCH, parse_pace(duration="5s"), parse_pace(duration="5m")])
def test_default_interval_takes_a_third_of_the_ports(timing, limit):
    spec = create(timing)
    fitted = replace(spec, every_s=port_budget.fit_interval_s(spec, timing, limit))
    assert port_budget.count_ports(fitted, timing) <= limit.ports / 3
    assert fitted.every_s < (timing.for_s or nat_ports.HOLD_S)


@pytest.mark.parametrize("limit", [nat_ports.AWS, nat_ports.UNKNOWN])
def test_interval_stays_without_known_small_nat(limit):
    assert port_budget.fit_interval_s(create(WATCH), WATCH, limit) == 1


def test_chosen_interval_stays_and_is_a_risk():
    timing = parse_pace(duration="1m", interval="1s")
    assert port_budget.fit_interval_s(create(timing), timing, nat_ports.GOOGLE) == 1
    assert port_budget.is_risky(create(timing), timing, nat_ports.GOOGLE)
    assert not port_budget.is_risky(create(timing), timing, nat_ports.AKS)


def test_default_schedule_takes_less_than_a_third_of_the_ports():
    assert (
        port_budget.count_ports(probes_file.DEFAULT, Pace(probes_file.DEFAULT.every_s, 3)) < nat_ports.FEWEST_PORTS / 3
    )


@pytest.mark.parametrize(("count", "interval_s"), [(None, 0.5), (100, 0.1)])
def test_nodes_probe_other_clusters_less_often_by_default(count, interval_s):
    timing = parse_pace(from_nodes=True, count=count)
    crossing_s = port_budget.get_node_interval_s(timing)
    *own, other = node_selection.create_templates(
        create(timing), "aks", {"eks": [("192.0.2.1", 443)]}, crossing_s=crossing_s
    )
    assert {each.interval_s for each in own} == {0.1}
    assert other.interval_s == interval_s
