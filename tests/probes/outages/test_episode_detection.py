"""Test which outages agents find in scripted faults."""

from dataclasses import replace
from itertools import cycle
from random import Random

import pytest

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.episode_detection import estimate_episodes
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import Evidence, Records, check_line
from meshkit.probes.pod.live_results import ExpectationState
from probes.outages.simulation import START, Fault, Simulation, layers, target

PAIR = layers("aks", "eks")
SLOW = {"reason": "ok", "result": {"latency_s": 0.3}}
RESENT = {"reason": "ok", "result": {"is_resent": True}}


def chance(share, seed=1):
    random = Random(seed)
    return lambda: random.random() < share


@pytest.mark.parametrize("every_s", [0.5, 2, 10])
@pytest.mark.parametrize(("began", "ended"), [(60, 75), (63, 78), (67, 98), (61, 181)])
def test_cut_is_one_outage_exact_to_one_interval(every_s, began, ended):
    run = Simulation(layers("aks", "eks", every_s=every_s), Fault(began, ended)).run(220)

    (outage,) = run.outages
    assert 0 <= outage.began - START - began <= every_s
    assert 0 <= outage.ended - START - ended <= every_s + 0.1
    assert run.lines[0].endswith("  aks ↔ eks  network: connections to the gateways on TCP 443 timed out")
    assert run.lines[1:] == ["affected: gateway, rpc and mesh probes"]


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        pytest.param([Fault(100, 110, ("aks to", "network"))], [], id="one probe"),
        pytest.param([Fault(100, 130, reason="no_identity")], [], id="agent's own fault"),
        pytest.param([Fault(100, reason="no_identity", names=("aks to", ": gateway"))], ["aks → eks gateway unmet"]),
        pytest.param([Fault(100, 160, ("aks to",))], ["aks → eks network down"], id="one direction"),
        pytest.param([Fault(100, 160, (": mesh",)), Fault(100, 160, (": gateway",))], ["aks ↔ eks gateway down"]),
        pytest.param([Fault(100, 130), Fault(150, 180)], ["aks ↔ eks network down"], id="flapping"),
        pytest.param([Fault(100, 130), Fault(190, 220)], ["aks ↔ eks network down"] * 2, id="two cuts"),
        pytest.param([Fault(100, 200, **SLOW)], ["aks ↔ eks network slow"], id="latency"),
        pytest.param(
            [Fault(100, 400, ("aks to", "network"), hits=cycle((1, 1, 0)).__next__, **SLOW)], ["aks → eks network slow"]
        ),
        pytest.param([Fault(100, 115, **SLOW)], [], id="short latency"),
        pytest.param(
            [Fault(50, names=(": rpc",)), Fault(200, 240)],
            ["aks ↔ eks rpc down", "aks ↔ eks network down"],
            id="cut during a lasting fault",
        ),
        pytest.param(
            [Fault(100, 130), Fault(130, **SLOW)],
            ["aks ↔ eks network down", "aks ↔ eks network slow"],
            id="longer route after a cut",
        ),
        pytest.param(
            [Fault(200, 220, (": gateway",)), Fault(100, 400, ("network",), **RESENT)],
            ["aks ↔ eks network loss"],
            id="timeouts by loss",
        ),
        pytest.param(
            [Fault(200, 300, (": mesh",)), Fault(100, 400, ("network",), **RESENT)],
            ["aks ↔ eks network loss", "aks ↔ eks mesh down"],
            id="failure during loss",
        ),
    ],
)
def test_faults_become_outages(faults, expected):
    assert Simulation(PAIR, *faults).run(450).summary == expected


def test_long_cut_stays_a_cut_although_consul_recovers_late():
    assert Simulation(PAIR, Fault(60, 660), Fault(660, 1000, (": rpc",))).run(1050).summary == [
        "aks ↔ eks network down"
    ]


def test_loss_does_not_explain_many_failures_in_a_row():
    run = Simulation([target("web", every_s=1)], Fault(100, 120), Fault(20, 200, **RESENT)).run(230)
    assert "aks → web network down" in run.summary


def test_outage_is_cut_off_if_agent_can_send_no_more_probes():
    run = Simulation([target("web")], Fault(60, 120), Fault(120, reason="no_files")).run(1200)
    assert [(each.kind, each.is_cut_off) for each in run.outages] == [("down", True), ("unmet", False)]


def test_clock_that_is_set_back_hides_no_outage():
    run = Simulation([target("web")], Fault(900, 960), Fault(100, 200))
    run.now = 800
    run.run(975).now = 0
    assert [round(each.ended - each.began) for each in run.run(300).outages] == [100, 60]


def test_lost_cluster_is_one_outage():
    run = Simulation(layers("aks", "eks", "gke", "oke"), Fault(60, 100, ("eks",))).run(150)
    assert run.summary == ["eks ↔ aks, gke, oke network down"]


def test_late_layer_keeps_outage_open_and_is_named():
    run = Simulation(PAIR, Fault(60, 90), Fault(90, 200, (": rpc",))).run(150)
    assert run.outages[0].ended is None
    assert "except for rpc probes" in run.lines[2]

    (outage,) = run.run(250).outages
    assert (outage.ended - START, outage.recovered - START) == (pytest.approx(95, abs=5), pytest.approx(205, abs=5))
    assert " to 14:03:2" in run.lines[0]
    assert run.lines[2] == "course: network probes recovered at 14:01:38, before rpc probes"


@pytest.mark.parametrize(
    ("reason", "layer"),
    [("name_not_found", "dns"), ("refused", "network"), ("tls_expired", "tls"), ("http_status", "application")],
)
def test_target_has_layer_of_its_reason(reason, layer):
    run = Simulation([target("web"), target("web", "eks")], Fault(20, 50, reason=reason)).run(80)
    assert run.summary == [f"aks, eks → web {layer} down"]


def test_targets_share_outage_only_if_they_fail_alike_and_together():
    faults = Fault(20, names=("db",), reason="refused"), Fault(200, names=("late",)), Fault(20, names=("web",))
    run = Simulation([target(name) for name in ("web-a", "web-b", "db", "late")], *faults).run(250)
    assert sorted(run.summary) == [f"aks → {names} network down" for names in ("db", "late", "web-a, web-b")]


@pytest.mark.parametrize(
    ("expect", "fault", "count"),
    [
        ("refused", Fault(0, reason="denied"), 0),
        ("refused", Fault(0, 100, reason="denied"), 1),
        ("loss<50%", Fault(0, hits=chance(0.3)), 0),
        ("loss<50%", Fault(100), 1),
        ("loss<=100%", Fault(0), 0),
    ],
)
def test_expectations_decide_what_fails(expect, fault, count):
    assert len(Simulation([target("web", expect=(expect,))], fault).run(600).outages) == count


@pytest.mark.parametrize("every_s", [0.5, 10])
def test_hour_with_little_loss_is_quiet(every_s):
    run = Simulation([target("web", every_s=every_s)], Fault(0, hits=chance(0.002))).run(3600)
    assert (run.outages, run.messages) == ([], [])


@pytest.mark.parametrize("seed", range(5))
def test_heavy_loss_is_one_warning(seed):
    faults = Fault(100, 220, hits=chance(0.15, seed)), Fault(100, 220, hits=chance(0.45, seed + 9), **RESENT)
    assert Simulation(layers("aks", "eks", every_s=5), *faults).run(400).summary == ["aks ↔ eks network loss"]


def test_higher_latency_becomes_usual():
    run = Simulation([target("web", every_s=60)], Fault(600, **SLOW)).run(6000)
    assert [each.is_cut_off for each in run.outages] == [True]
    assert "latency was 300 ms instead of 7" in run.lines[0]


@pytest.mark.parametrize("fault", [Fault(100, 300), Fault(100, 300, **SLOW)])
def test_outage_continues_after_restart(fault):
    run = Simulation(PAIR, fault).run(170).restart(after_s=40).run(700)
    (outage,) = run.outages
    assert (outage.began - START, outage.ended - START) == (pytest.approx(105, abs=5), pytest.approx(305, abs=5))
    assert len(run.messages) == 2


def test_unmeasured_time_is_no_outage_and_no_recovery():
    run = Simulation(PAIR, Fault(100, 300)).run(170).restart(after_s=86400).run(86700)
    (outage,) = run.outages
    assert (outage.is_cut_off, outage.ended < START + 170) == (True, True)
    assert run.titles[1].startswith("Closed without recovery")


def test_changed_entry_continues_outage_and_deleted_one_ends_it():
    run = Simulation([target("web")], Fault(20)).run(60)
    run.set_schedule([target("web", every_s=5)])
    assert [each.ended for each in run.run(100).outages] == [None]
    run.set_schedule([])
    assert [each.is_cut_off for each in run.outages] == [True]


@pytest.mark.parametrize(("faults", "expected"), [([], "tls unmet"), ([Fault(10)], "network down")])
def test_unmet_expectation_is_outage_unless_failures_explain_it(faults, expected):
    probe = target("web")
    run = Simulation([probe], *faults)
    run.states = [ExpectationState(probe.series, "certificate > 33%", is_met=False, detail="9%", since=START + 10)]
    assert run.run(200).summary == [f"aks → web {expected}"]


def test_only_nearby_changes_are_coincidences():
    records = Simulation([target("web")], Fault(400, 430)).run(450).records
    near = Evidence("aks", "change", START + 395, "near", "shop")
    others = [
        replace(near, text="old", at=START + 50),
        replace(near, text="later", at=START + 600),
        replace(near, text="other namespace", scope="bank"),
        replace(near, text="other cluster", cluster="gke"),
    ]
    (outage,) = find_outages(replace(records, evidence=[near, *others]))
    assert outage.coincidences == [near]


def test_windows_without_records_show_outages():
    series = target("web").series
    failures = (0, 1, 0, 3, 6, 0, 0, 6)
    windows = [Summary(series, START + 60 * i, 60, {"ok": 6 - n, "refused": n}) for i, n in enumerate(failures)]
    found = find_outages(Records(estimate_episodes(windows, {}, {}, now=START + 480)))
    assert [(each.began, each.ended, each.precision_s) for each in found] == [
        (START + 180, START + 300, 60),
        (START + 420, None, 60),
    ]


@pytest.mark.parametrize("change", [{"began": "x"}, {"last": 1e30}, {"kind": "x"}, {"detail": 1}, {"series": {}}])
def test_damaged_episode_is_refused(change):
    (line,) = Simulation([target("web")], Fault(0)).run(40).records.as_json()
    check_line(line)
    with pytest.raises((TypeError, ValueError, AttributeError)):
        check_line(line | {"episode": line["episode"] | change})


def test_entries_for_one_host_are_one_outage_although_their_reasons_differ():
    home = target("home")
    probes = [home, replace(target("cart"), target=home.target), target("other")]
    faults = Fault(100, 160, ("home",), "refused"), Fault(100, 160, ("cart",)), Fault(100, 160, ("other",), "reset")

    outages = Simulation(probes, *faults).run(200).outages

    assert sorted(sorted(name for _, name in each.paths) for each in outages) == [["cart", "home"], ["other"]]


@pytest.mark.parametrize("names", [(), (": gateway",)])
def test_later_failure_does_not_extend_loss(names):
    run = Simulation(
        layers("aks", "eks", every_s=5), Fault(100, 200, hits=chance(0.4), **RESENT), Fault(250, 310, names)
    )

    loss, failure = run.run(450).outages

    assert (loss.kind, failure.kind) == ("loss", "down")
    assert loss.recovered - START < 206


def test_ongoing_outage_names_only_the_targets_that_still_fail():
    run = Simulation([target("web"), target("cart")], Fault(100, 400, ("web",)), Fault(105, 900, ("cart",)))
    assert run.run(450).summary == ["aks → cart network down"]
