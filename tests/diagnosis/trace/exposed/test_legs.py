"""Send simulated connections through random replicas, and test that their results lead to the faulty part."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from fakes.exposed_evidence import WORKING
from meshkit.diagnosis.trace.exposed import legs
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.exposed.legs import Entry, Leg
from meshkit.services.expose.pod.hop_results import REFUSED, RESENT, RESET, SILENT, UNANSWERED

PATH = (Entry.SOURCE_GATEWAY, Entry.LINK, Entry.BALANCER, Entry.DESTINATION_GATEWAY, Entry.SERVING_PROXY)
NETWORK = (Entry.LINK, Entry.BALANCER, Entry.RETURN)
PLACES = [each for each in Entry if each != Entry.RETURN]


def list_replicas(entry, replicas):
    return [f"{entry.name}-{number}" for number in range(1 if entry in NETWORK else replicas)]


def list_later_parts(entry):
    if entry == Entry.RETURN:
        return [Entry.LINK, *PATH]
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
    sent = -(-legs.ENOUGH // replicas)
    for entry in Entry:
        is_calling = entry in (Entry.CALLING_PROXY, Entry.SOURCE_GATEWAY, Entry.LINK)
        for origin in list_replicas(Entry.CALLING_PROXY if is_calling else Entry.SERVING_PROXY, replicas):
            for target in list_replicas(entry, replicas):
                for number in (1, 2):
                    faults = Counter(filter(None, (connect(entry, target) for _ in range(sent))))
                    found.append(Leg(entry, origin, target, sent, faults, round=number))
    return legs.keep_usable(found)


@pytest.mark.parametrize("seed", range(60))
def test_fault_is_found_at_its_part_and_accuses_no_healthy_replica(seed):
    chance = random.Random(seed)
    replicas = chance.choice((2, 3, 5))
    place = chance.choice(PLACES)
    candidates = list_replicas(place, replicas)
    faulty = chance.choice((candidates, candidates[:1]))
    how = chance.choice((REFUSED, RESET, SILENT, UNANSWERED, legs.SLOW))

    fault = legs.locate(simulate(chance, replicas, faulty, chance.choice((0.08, 0.2, 0.5, 1)), how))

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
    assert not legs.locate(spoil(lambda leg: leg.round == 1, REFUSED))


@pytest.mark.parametrize("entry", [*NETWORK, Entry.DESTINATION_GATEWAY])
def test_shortcut_that_firewall_blocks_is_no_fault(entry):
    assert not legs.locate(legs.keep_usable(spoil(lambda leg: leg.entry == entry, UNANSWERED)))


@pytest.mark.parametrize("entry", [Entry.CALLING_PROXY, Entry.SERVING_PROXY])
def test_proxy_whose_own_connections_fail_is_named_instead_of_its_targets(entry):
    name = list_replicas(entry, 2)[1]

    fault = legs.locate(spoil(lambda leg: leg.origin == name, UNANSWERED))

    assert (fault.entry, fault.replicas) == (entry, [name])


@pytest.mark.parametrize(
    ("how", "share", "entry"),
    [
        (legs.SLOW, 0.16, Entry.LINK),
        (SILENT, 0.16, Entry.LINK),
        (legs.SLOW, 0.9, Entry.CALLING_PROXY),
        (UNANSWERED, 0.16, Entry.CALLING_PROXY),
    ],
)
def test_lossy_link_explains_only_faults_that_proxy_can_inherit(how, share, entry):
    proxy = list_replicas(Entry.CALLING_PROXY, 2)[0]
    of_proxy = spoil(lambda leg: (leg.entry, leg.origin) == (Entry.SOURCE_GATEWAY, proxy), how, share)
    lossy = [replace(leg, faults={RESENT: leg.sent // 4}) if leg.entry == Entry.LINK else leg for leg in of_proxy]

    assert legs.locate(lossy).entry == entry


@pytest.mark.parametrize(("how", "code"), [(RESENT, "packet_loss"), (UNANSWERED, "link_connections_failing")])
def test_link_loses_packets_only_if_resent_ones_arrive(how, code):
    evidence = replace(WORKING, legs=spoil(lambda leg: leg.entry in PATH[:2], how, share=0.2))

    assert [each.code for each in find_causes(evidence) if each.hop == "network"] == [code]


@pytest.mark.parametrize(
    ("delays_s", "slow"), [([0, 1, 0, 0, 1, 1, 0], 3), ([1] * 7, 7), ([0, 0.9, 0, 0.7, 0.6, 0, 0.4, 0.2], 0)]
)
def test_one_pause_makes_no_connection_slow(delays_s, slow):
    assert legs.count_slow(delays_s) == slow
