"""Send simulated connections through random replicas, and test that their results lead to the faulty part."""

import itertools
import random
from collections import Counter
from dataclasses import replace

import pytest

from fakes.exposed_evidence import WORKING
from meshkit.diagnosis.trace.exposed import connection_legs
from meshkit.diagnosis.trace.exposed.collect.replica_tests import DOUBTFUL, USUAL
from meshkit.diagnosis.trace.exposed.connection_legs import Entry, Leg
from meshkit.diagnosis.trace.exposed.exposed_findings import find_causes
from meshkit.services.expose.pod.status_page import REFUSED, RESENT, RESET, SILENT, UNANSWERED

PATH = (Entry.SOURCE_GATEWAY, Entry.LINK, Entry.BALANCER, Entry.DESTINATION_GATEWAY, Entry.SERVING_PROXY)
NETWORK = (Entry.LINK, Entry.BALANCER, Entry.RETURN)
PLACES = [each for each in Entry if each not in (Entry.RETURN, Entry.WHOLE_PATH)]
CROSSING = {
    Entry.LINK: (USUAL.link, DOUBTFUL.link),
    Entry.WHOLE_PATH: (USUAL.through, DOUBTFUL.through),
    Entry.RETURN: (USUAL.back, DOUBTFUL.back),
}


def list_replicas(entry, replicas):
    entry = Entry.SOURCE_GATEWAY if entry == Entry.WHOLE_PATH else entry
    return [f"{entry.name}-{number}" for number in range(1 if entry in NETWORK else replicas)]


def list_later_parts(entry):
    if entry == Entry.RETURN:
        return [Entry.LINK, Entry.SOURCE_GATEWAY]
    if entry in (Entry.WHOLE_PATH, Entry.SOURCE_GATEWAY):
        return PATH[1:] if entry == Entry.WHOLE_PATH else []
    return PATH[PATH.index(entry) + 1 :] if entry in PATH else []


def simulate(chance, replicas, faulty, share, how):
    """Return the legs of two rounds, in which each of the ``faulty`` replicas fails a share of its connections."""

    def connect(entry, target):
        passed = {target, *(chance.choice(list_replicas(each, replicas)) for each in list_later_parts(entry))}
        if passed.isdisjoint(faulty) or chance.random() >= share:
            return ""
        is_first = target in faulty or (entry == Entry.RETURN and faulty == list_replicas(Entry.LINK, 1))
        return how if is_first else SILENT

    found = []
    for entry, number in itertools.product(Entry, (1, 2)):
        is_calling = entry in (Entry.CALLING_PROXY, Entry.SOURCE_GATEWAY, Entry.WHOLE_PATH, Entry.LINK)
        origins = list_replicas(Entry.CALLING_PROXY if is_calling else Entry.SERVING_PROXY, replicas)
        targets = list_replicas(entry, replicas)
        if entry in CROSSING:
            turns = range(CROSSING[entry][number - 1])
            pairs = Counter((origins[turn % len(origins)], targets[turn % len(targets)]) for turn in turns)
        else:
            pairs = dict.fromkeys(itertools.product(origins, targets), -(-connection_legs.ENOUGH // replicas))
        for (origin, target), sent in pairs.items():
            faults = Counter(filter(None, (connect(entry, target) for _ in range(sent))))
            found.append(Leg(entry, origin, target, sent, faults, round=number))
    return connection_legs.keep_usable(found)


@pytest.mark.parametrize("seed", range(60))
def test_fault_is_found_at_its_part_and_accuses_no_healthy_replica(seed):
    chance = random.Random(seed)
    replicas = chance.choice((2, 3, 5))
    place = chance.choice(PLACES)
    candidates = list_replicas(place, replicas)
    faulty = chance.choice((candidates, candidates[:1]))
    how = chance.choice((REFUSED, RESET, SILENT, UNANSWERED, connection_legs.SLOW))
    share = chance.choice((0.5, 1) if place == Entry.LINK else (0.08, 0.2, 0.5, 1))

    fault = connection_legs.locate(simulate(chance, replicas, faulty, share, how))

    assert fault.entry == place
    assert set(fault.replicas) <= set(faulty)
    assert fault.replicas or faulty == candidates


def create_healthy():
    return simulate(random.Random(0), 2, (), 0, "")


def spoil(is_hit, fault, share=1.0):
    return [
        replace(each, faults={fault: int(share * each.sent)}) if is_hit(each) else each for each in create_healthy()
    ]


def test_faults_in_one_round_accuse_nothing():
    assert not connection_legs.locate(spoil(lambda leg: leg.round == 1 and leg.entry not in CROSSING, REFUSED))


@pytest.mark.parametrize("entry", [*NETWORK, Entry.SOURCE_GATEWAY, Entry.DESTINATION_GATEWAY])
def test_shortcut_that_firewall_blocks_is_no_fault(entry):
    assert not connection_legs.locate(connection_legs.keep_usable(spoil(lambda leg: leg.entry == entry, UNANSWERED)))


@pytest.mark.parametrize(("resets", "place"), [(0, None), (1, Entry.LINK)])
def test_resets_of_shortcut_count_if_whole_path_has_one_too(resets, place):
    legs = spoil(lambda leg: leg.entry == Entry.LINK, RESET)
    legs.append(Leg(Entry.WHOLE_PATH, origin="proxy", target="gateway", sent=10, faults={RESET: resets}, round=2))

    fault = connection_legs.locate(connection_legs.keep_usable(legs))

    assert (fault and fault.entry) == place


@pytest.mark.parametrize("entry", [Entry.CALLING_PROXY, Entry.SERVING_PROXY])
def test_proxy_whose_own_connections_fail_is_named_instead_of_its_targets(entry):
    name = list_replicas(entry, 2)[1]

    fault = connection_legs.locate(spoil(lambda leg: leg.origin == name, UNANSWERED))

    assert (fault.entry, fault.replicas) == (entry, [name])


def test_gateway_that_alone_cannot_cross_is_named():
    name = list_replicas(Entry.SOURCE_GATEWAY, 2)[0]

    fault = connection_legs.locate(spoil(lambda leg: (leg.entry, leg.target) == (Entry.WHOLE_PATH, name), SILENT))

    assert (fault.entry, fault.replicas) == (Entry.SOURCE_GATEWAY, [name])


def test_many_packets_of_crossing_connections_do_not_hide_rare_fault_of_gateway():
    rare = spoil(lambda leg: leg.entry == Entry.DESTINATION_GATEWAY, RESET, share=0.06)
    inherited = [replace(leg, faults={RESET: leg.sent - 1}) if leg.entry == Entry.LINK else leg for leg in rare]

    assert connection_legs.locate(inherited).entry == Entry.DESTINATION_GATEWAY


def test_nat_before_own_public_address_is_no_fault():
    assert not connection_legs.locate(spoil(lambda leg: leg.entry == Entry.BALANCER, UNANSWERED, share=0.4))


@pytest.mark.parametrize(("how", "code"), [(RESENT, "packet_loss"), (UNANSWERED, "link_connections_failing")])
def test_link_loses_packets_only_if_resent_ones_arrive(how, code):
    evidence = replace(WORKING, legs=spoil(lambda leg: leg.entry == Entry.LINK, how, share=0.5))

    assert [each.code for each in find_causes(evidence) if each.hop == "network"] == [code]


@pytest.mark.parametrize(
    ("delays_s", "slow"), [([0, 1, 0, 0, 1, 1, 0], 3), ([1] * 7, 7), ([0, 0.9, 0, 0.7, 0.6, 0, 0.4, 0.2], 0)]
)
def test_one_pause_makes_no_connection_slow(delays_s, slow):
    assert connection_legs.count_slow(delays_s) == slow


@pytest.mark.parametrize(
    ("faults", "expected"),
    [({}, False), ({RESET: 1}, True), ({RESET: 2}, False), ({UNANSWERED: 1}, False)],
)
def test_only_one_reset_on_the_link_needs_more_connections(faults, expected):
    link = Leg(Entry.LINK, origin="proxy", target="203.0.113.2:443", sent=12, faults=faults)
    assert connection_legs.has_lone_link_failure([link]) is expected
