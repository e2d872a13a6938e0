"""Test with seeded traffic that real faults get their trait, and random failures get none."""

from dataclasses import replace
from random import Random

import pytest

from meshkit.services.expose.requests.recorded_requests import RecordedRequest
from meshkit.services.expose.requests.shared_traits import describe, find

HOPS = ("calling_proxy", "source_gateway", "destination_gateway", "serving_proxy")


def draw(random):
    pod = random.randrange(4)
    caller = random.randrange(4)
    number = random.randrange(10**6)
    paths = ["/", f"/users/{number}/cart", f"/users/{number}/name", f"/files/{random.choice('abcdefgh')}"]
    return RecordedRequest(
        at=0,
        key=random.choice(["web.80", "web.81"]),
        source="a",
        destination="b",
        outcome="ok",
        pod=f"web-{pod}",
        node=f"n{pod // 2}",
        caller=f"client-{caller}",
        caller_node=f"m{caller // 2}",
        method=random.choice(["GET", "GET", "POST"]),
        path=random.choice(paths),
        **{hop: random.choice("xy") for hop in HOPS},
    )


def create(number, outcome="ok", **fields):
    usual = {"key": "web.80", "method": "GET", "path": "/orders", "status": 500 if outcome == "failed" else 200}
    return number * [RecordedRequest(at=0, outcome=outcome, **usual | fields)]


def keep_all(_, requests):
    return requests


def sample_unevenly(random, requests):
    """Keep one in five requests of one proxy. Without weights, that proxy would seem to have few good requests."""
    busy = [replace(each, weight=5) for each in requests if each.calling_proxy == "x" and random.random() < 0.2]
    return busy + [each for each in requests if each.calling_proxy != "x"]


def forget_fields(random, requests):
    return [replace(each, pod="", node="", serving_proxy="") if random.random() < 0.4 else each for each in requests]


@pytest.mark.parametrize("change", [keep_all, sample_unevenly, forget_fields])
def test_random_failures_accuse_nothing(change):
    random = Random(1)
    traffic = [draw(random) for _ in range(2000)]
    accused = 0
    for _ in range(200):
        bad = random.sample(traffic, random.choice([5, 7, 10, 15, 40]))
        good = change(random, random.sample(traffic, random.choice([10, 30, 80])))
        accused += bool(find(random.choice([bad, change(random, bad)]), good))
    assert accused <= 2


FAULTS = {
    ("pod", "web-1"): lambda each: each.pod == "web-1",
    ("node", "n1"): lambda each: each.node == "n1",
    ("caller", "client-2"): lambda each: each.caller == "client-2",
    ("caller_node", "m0"): lambda each: each.caller_node == "m0",
    ("method", "POST"): lambda each: each.method == "POST",
    ("port", "81"): lambda each: each.key == "web.81",
    ("path", "/"): lambda each: each.path == "/",
    ("path", "/users/*/cart"): lambda each: each.path.endswith("/cart"),
    ("path", "/files/**"): lambda each: each.path.startswith("/files"),
    **{(hop, "x"): lambda each, hop=hop: getattr(each, hop) == "x" for hop in HOPS},
}


@pytest.mark.parametrize("change", [keep_all, sample_unevenly, forget_fields])
@pytest.mark.parametrize("fault", FAULTS, ids=" ".join)
def test_partial_fault_is_the_only_trait_despite_noise(fault, change):
    random = Random(2)
    bad, good = [], []
    for request in (draw(random) for _ in range(500)):
        (bad if random.random() < (0.4 if FAULTS[fault](request) else 0.005) else good).append(request)
    assert [(each.field, each.value) for each in find(bad, change(random, good[:200]))] == [fault]


def test_weights_keep_a_busy_proxy_from_standing_out():
    good = create(30, calling_proxy="busy", weight=100) + create(30, calling_proxy="idle")
    assert not find(create(40, "failed", calling_proxy="busy"), good)


def test_one_heavy_entry_is_no_evidence():
    bad = create(1, "failed", pod="web-1", weight=1000) + create(9, "failed", pod="web-2")
    assert not find(bad, create(30, pod="web-1") + create(60, pod="web-2"))


def test_unknown_fields_are_no_evidence():
    assert not find(create(40, "failed", pod="web-1"), create(40))
    assert not find(create(40, "failed") + create(8, "failed", pod="web-1"), create(40, pod="web-2"))


@pytest.mark.parametrize(("stage", "is_accused"), [("application", False), ("caller", False), ("between", True)])
def test_gateway_is_no_trait_of_a_fault_at_an_end(stage, is_accused):
    bad = create(20, "failed", destination_gateway="x", stage=stage)
    assert bool(find(bad, create(40, destination_gateway="y"))) == is_accused


def test_equal_names_in_two_datacenters_are_two_pods():
    traits = find(create(9, "failed", pod="db-0", destination="b"), create(30, pod="db-0", destination="c"))
    assert [each.text for each in traits] == ["all 9 went to pod db-0 in b", "all 9 went to datacenter b"]


FAILED = "requests failed (GET /orders, status 500):"
LINES = {
    "no request was recorded": [],
    "no failed, abandoned or slow request among about 90": create(9, weight=10),
    f"41 of 121 {FAILED} all 41 went to pod web-7 on node n2, compared with 0% of the good ones": (
        create(41, "failed", pod="web-7", node="n2") + create(80, pod="web-1", node="n1")
    ),
    f"3 of 83 {FAILED} too few to tell what they share": create(3, "failed", pod="x") + create(80, pod="y"),
    f"5 of 45 {FAILED} too few to tell what they share": (
        create(5, "failed", pod="x") + create(20, pod="x") + create(20, pod="y")
    ),
    f"25 of 25 {FAILED} no good ones to compare them with": create(25, "failed", pod="x"),
    f"25 of 50 {FAILED} no single pod, node, path, caller, proxy or gateway stands out": (
        create(25, "failed", pod="x") + create(25, pod="x")
    ),
    "1 of 1 connection was slow": create(1, "slow", method="", path="", status=0),
}


@pytest.mark.parametrize("line", LINES)
def test_line_says_what_is_known(line):
    assert describe(LINES[line]) == line


def test_slow_requests_do_not_hide_what_failures_share():
    good = create(20, pod="x") + create(20, pod="y")
    slow = [replace(each, outcome="slow", path="/report") for each in good]
    line = describe(good + slow + create(9, "abandoned", pod="z"))
    assert "all 9 went to pod z" in line
    assert "all 40 had the path /report" in line


def test_summary_rules_out_no_path_while_paths_are_off():
    text = describe(create(50, "failed", path="") + create(100, path=""))

    assert text.endswith("caller, proxy or gateway stands out, and the proxies record no paths")
