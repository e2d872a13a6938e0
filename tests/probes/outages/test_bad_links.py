"""Test the outages of links that lose packets, with the default schedule unless a test names another interval."""

from dataclasses import replace
from random import Random

import pytest

from meshkit.probes.pod.packet_trains import SHORT_TRAIN
from meshkit.probes.specs.probes_file import DEFAULT
from probes.outages.simulation import START, STEP_S, BadLink, Fault, Simulation, layers, target

PAIR = layers("aks", "eks", every_s=DEFAULT.every_s)
LOSS = "aks ↔ eks network loss"
CUT = "aks ↔ eks network down"
WARNING = ["Warning: aks → eks (network)", "Warning resolved: aks → eks (network)"]
SEEDS = range(5)


def run_with_import(link, fault, until, served_by="eks"):
    """Run the layers and a probe of an import, whose servers the agent learns from its proxies."""
    run = Simulation([*PAIR, target("web")], fault, link=link)
    while run.now < until:
        for episode in run.run(run.now + STEP_S).ledgers["aks"].take_new_targets():
            episode.served_by = served_by
    return run


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("loss", "limit_s"), [(0.05, 60), (0.01, 300)])
def test_loss_shows_in_time_and_is_one_outage_with_two_messages(loss, limit_s, seed):
    run = Simulation(PAIR, link=BadLink(100, 1000, loss, seed=seed))
    assert [(each.kind, each.ended) for each in run.run(100 + limit_s).outages] == [("loss", None)]
    assert len(run.run(995).titles) == 1

    (outage,) = run.run(1100).outages
    assert outage.recovered - START == pytest.approx(1000, abs=40)
    assert float(run.lines[0].partition("network: ")[2].partition("%")[0]) == pytest.approx(100 * loss, rel=0.25)
    assert run.run(1500).titles == WARNING


@pytest.mark.parametrize("seed", SEEDS)
def test_hour_with_little_loss_is_quiet_and_needs_few_packets(seed):
    run = Simulation(PAIR, link=BadLink(0, loss=0.001, seed=seed)).run(3600)
    assert (run.outages, run.messages) == ([], [])
    assert run.packets < 3 * SHORT_TRAIN * 2 * 3600 / DEFAULT.every_s


def test_moment_of_congestion_is_no_outage():
    assert Simulation(PAIR, link=BadLink(100, 115, loss=0.08)).run(400).outages == []


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("cut_at", [250, 580], ids=["during", "after"])
def test_short_cut_is_an_outage_of_its_own(cut_at, seed):
    run = Simulation(PAIR, Fault(cut_at, cut_at + 21), link=BadLink(100, 400, 0.05, seed=seed)).run(1200)
    assert run.summary == [LOSS, CUT]
    assert sorted(title.partition(":")[0] for title in run.titles) == [
        "Outage",
        "Resolved",
        "Warning",
        "Warning resolved",
    ]


def test_cut_does_not_split_a_long_delay():
    slow = Fault(100, 600, reason="ok", result={"latency_s": 0.3})
    assert Simulation(PAIR, Fault(300, 400), slow).run(700).summary == ["aks ↔ eks network slow", CUT]


def test_refusals_do_not_hide_in_loss():
    refused = Fault(300, 325, (": rpc",), "refused")
    run = Simulation(layers("aks", "eks", every_s=5), refused, link=BadLink(100, 500, 0.05)).run(600)
    assert run.summary == [LOSS, "aks ↔ eks rpc down"]


def test_loss_continues_after_restart_and_after_a_new_schedule():
    run = Simulation(PAIR, link=BadLink(100, 500, 0.05)).run(200).restart(after_s=40).run(300)
    run.set_schedule(layers("aks", "eks", every_s=10))
    assert (run.run(1000).summary, run.titles) == ([LOSS], WARNING)


def test_loss_is_cut_off_with_its_probes():
    run = Simulation(PAIR, link=BadLink(100, loss=0.05)).run(200)
    run.set_schedule([])
    assert [each.is_cut_off for each in run.outages] == [True]


def test_expectation_can_allow_the_loss():
    probes = [replace(each, expect=("loss<50%",)) for each in PAIR]
    assert Simulation(probes, link=BadLink(100, loss=0.05)).run(400).outages == []


@pytest.mark.parametrize("seed", SEEDS)
def test_failures_of_a_target_are_not_resolved_while_they_last(seed):
    random = Random(seed)
    failing = Fault(0, reason="http_status", hits=lambda: random.random() < 0.08)
    run = Simulation([target("web", every_s=5)], failing).run(1800)
    assert [title for title in run.titles if title.startswith("Warning")] == ["Warning: aks → web (application)"]
    assert run.outages[-1].until - run.outages[-1].began > 900


@pytest.mark.parametrize("began", [100, 107, 114])
def test_dropped_large_packets_are_one_outage_of_the_network(began):
    failing = Fault(began, 300, ("web",), "timeout_processing")
    run = run_with_import(BadLink(began, 300, drops_large=True), failing, until=800)

    assert run.summary == [CUT]
    assert run.lines[0].endswith(
        "network: the link dropped large packets without an ICMP error, and delivered small ones"
    )
    assert run.lines[1] == "affected: gateway, rpc and mesh probes; aks → web"
    assert run.titles == ["Outage: aks → eks (network)", "Resolved: aks → eks (network)"]


@pytest.mark.parametrize(
    ("link", "served_by"),
    [(BadLink(100, 300, drops_large=True), ""), (BadLink(100, 300, 0.08), "eks")],
    ids=["local target", "wrong answers during loss"],
)
def test_link_hides_no_fault_that_it_can_not_cause(link, served_by):
    run = run_with_import(link, Fault(100, 300, ("web",), "http_status"), 800, served_by)
    assert "aks → web application down" in run.summary
    assert (len(run.outages), len(run.messages)) == (2, 4)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("loss", [0.08, 0.2])
def test_timeouts_by_steady_loss_are_no_further_outages(loss, seed):
    run = Simulation(PAIR, link=BadLink(100, 1000, loss, seed=seed)).run(1200)
    assert run.summary == [LOSS]


@pytest.mark.parametrize(("delay", "loss"), [((300, 1200), (600, 900)), ((600, 900), (300, 1200))])
def test_delay_and_loss_that_begin_apart_are_two_outages(delay, loss):
    slow = Fault(*delay, reason="ok", result={"latency_s": 0.3})
    run = Simulation(PAIR, slow, link=BadLink(*loss, 0.05))
    assert {each.kind for each in run.run(800).outages if not each.ended} == {"loss", "slow"}
    assert [each.kind for each in run.run(1150).outages if not each.ended] == ["slow" if delay < loss else "loss"]


def test_loss_does_not_hide_dropped_large_packets():
    assert CUT in Simulation(PAIR, link=BadLink(100, 400, 0.02, drops_large=True)).run(500).summary


def test_cut_during_dropped_large_packets_has_its_own_message():
    run = Simulation(PAIR, Fault(500, 600), link=BadLink(100, drops_large=True)).run(590)
    assert ["large packets" in each.lines[0] for each in run.messages][1:] == [False]


def test_new_expectation_ends_the_warning():
    run = Simulation(PAIR, link=BadLink(100, loss=0.05)).run(200)
    run.set_schedule([replace(each, expect=("loss<50%",)) for each in PAIR])
    assert [each.is_cut_off for each in run.run(900).outages] == [True]


def test_different_faults_of_two_links_stay_apart():
    cuts = [Fault(100, 600, (path,)) for path in ("aks to eks", "eks to aks")]
    refused = Fault(110, 1500, ("aks to gke", ": rpc"), "refused")
    run = Simulation(layers("aks", "eks", "gke", every_s=20), *cuts, refused).run(1000)
    assert run.summary == [CUT, "aks → gke rpc down"]
    assert run.titles == ["Outage: aks → eks (network)", "Outage: aks → gke (rpc)", "Resolved: aks → eks (network)"]
