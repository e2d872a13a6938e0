"""Keep the policy of a namespace's own proxies within EKS's limit."""

from dataclasses import replace
from random import Random

import pytest

from meshkit.base.model.exposure import ExposedPort, Exposure, Member, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.services.expose import proxy_config, served_services
from meshkit.services.expose.planning import exposure_objects

EKS = Datacenter("eks", "eks", primary=True, platform="eks")
FEDERATION = Federation(name="mesh", datacenters=(EKS,))
PLACE = Place("eks", "shop")


def expose(numbers, **fields):
    ports = tuple(ExposedPort("", 80 + each, "tcp", 21000 + each) for each in numbers)
    return Exposure("web", "shop", "web", callers=(PLACE,), ports=ports, **fields)


def create_policy(exposures, dc=EKS):
    return exposure_objects.create_policy(proxy_config.describe_site(FEDERATION, dc, PLACE), exposures)


def list_warnings(exposures, dc=EKS):
    return proxy_config.list_policy_warnings(replace(FEDERATION, exposures=tuple(exposures)), dc, PLACE)


@pytest.mark.parametrize(
    ("platform", "caller", "ports", "entries"),
    [("eks", "web", 23, 23), ("eks", "web", 24, 1), ("eks", "monitoring", 23, 1), ("gke", "web", 24, 24)],
)
def test_rules_have_ranges_only_where_needed(platform, caller, ports, entries):
    policy = create_policy([expose(range(ports), allowed=(caller,))], replace(EKS, platform=platform))
    assert len(policy["spec"]["ingress"][-1]["ports"]) == entries


def test_range_that_shrinks_to_one_port_is_a_change():
    crowded = expose(range(30), allowed=("web",))
    narrow, wide = (create_policy([crowded, expose(each, allowed=("bank",))]) for each in ([40], [40, 41]))
    assert not exposure_objects.is_current(narrow, wide)


def test_warning_counts_entries_of_wider_cidrs():
    wide = expose(range(0, 24, 2), allowed_ranges=("10.0.0.0/8", "fd00::/64"))
    narrow = expose(range(30, 54, 2), allowed_ranges=("10.1.0.0/16", "192.168.0.0/16"))
    (warning,) = list_warnings([wide, narrow])
    assert "25 port ranges for callers from 10.1.0.0/16" in warning
    assert not list_warnings([wide, narrow], replace(EKS, platform="aks"))


@pytest.mark.parametrize("seed", range(3))
def test_churn_of_members_stays_within_limit(seed):
    random = Random(seed)
    known = {}
    for _ in range(200):
        number = random.randrange(30)
        members = tuple(Member(f"db-{each}") for each in range(random.randrange(8)))
        new = replace(expose([0], allowed=(f"team-{number % 3}",), headless=True, members=members), name=f"s{number}")
        known[number] = served_services.assign_member_ports(list(known.values()), new)
        policy = create_policy(list(known.values()))
        assert not list_warnings(known.values())
        alike = [each for each in known.values() if each.allowed == new.allowed]
        ports = {member.proxy_ports[0] for each in alike for member in each.members}
        assert exposure_objects.read_access(policy)[new.allowed[0]] == ports
