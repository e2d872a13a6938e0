"""Test with real Envoys that a pod whose answers differ is named. A plain client counts the true answers."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from datapath.mesh import Mesh, wait_for
from datapath.records import CLIENT, read_record, wait_for_requests
from datapath.web_pods import get, run_pods

from meshkit.services.expose.requests import shared_traits

REQUESTS = 90
"""Fewer than a proxy records completely between two readings."""


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh")) as made:
        yield made


@pytest.fixture
def pods():
    with run_pods(3, address="127.0.1.{}") as made:
        for each in made:
            each.statuses["missing"] = 404
        yield made


def expose(mesh, name, pods, **options):
    return mesh.expose(name, "http", options, eks=[each.server_address for each in pods])


def call(port, paths, client=CLIENT, threads=10):
    """Return the number of answers with each status."""
    with ThreadPoolExecutor(threads) as pool:
        return Counter(pool.map(lambda path: get(port, path, client=client)[0], paths))


def read_differing(mesh, name):
    found = mesh.server().read()["differing_pods"].get(mesh.get_key(name), ())
    return {each["name"]: (each["status"], each["is_rejecting"]) for each in found}


def wait_for_differing(mesh, name, port, paths):
    wait_for(lambda: call(port, paths) and read_differing(mesh, name), f"a differing pod of {name}")
    return read_differing(mesh, name)


@pytest.mark.parametrize(("status", "outcome"), [(401, "failed"), (404, "failed"), (302, "ok")])
def test_pod_is_named_with_all_its_unusual_answers(mesh, pods, status, outcome):
    name = f"odd-{status}"
    port = expose(mesh, name, pods)
    pods[1].status = status

    answers = call(port, [f"/orders/{number}" for number in range(REQUESTS)])

    requests = wait_for_requests(mesh, name, REQUESTS)
    unusual = Counter((each.pod, each.status, each.outcome) for each in requests if each.is_unusual)
    assert unusual == {("127.0.1.2", status, outcome): answers[status]}
    summary = shared_traits.describe(requests)
    assert summary.startswith(f"{answers[status]} of {REQUESTS} requests ")
    assert f"pod 127.0.1.2 in eks returned status {status}" in summary
    wait_for(lambda: read_differing(mesh, name), "the proxy's report")
    assert read_differing(mesh, name) == {f"{name}-1": (f"status {status}", outcome == "failed")}
    rows = [each for each in mesh.server().read("/failures?own=true")["differing_pods"] if name in each["exposure"]]
    assert [each["failed"] for each in rows] == ([answers[status]] if outcome == "failed" else [])


def test_old_version_is_named_among_the_callers_mistakes(mesh, pods):
    port = expose(mesh, "old", pods, keeps_failing_pods=True)
    pods[0].statuses["v2"] = 404

    found = wait_for_differing(mesh, "old", port, ["/missing", "/missing", "/v1", "/v2"] * 5)

    assert found == {"old-0": ("status 404", True)}
    wait_for(lambda: any(each.is_unusual for each in read_record(mesh, "old").requests), "marks in the record")
    requests = read_record(mesh, "old").requests
    assert {(each.pod, each.path) for each in requests if each.outcome != "ok"} == {("127.0.1.1", "/v2")}


def test_rejecting_pod_is_named_while_the_proxy_avoids_another_one(mesh, pods):
    port = expose(mesh, "both", pods)
    pods[0].status = 503
    pods[1].status = 401
    key = mesh.get_key("both")

    wait_for(lambda: call(port, ["/"] * 20) and key in mesh.server().read()["avoided_pods"], "an avoided pod")

    assert wait_for_differing(mesh, "both", port, ["/"] * 20) == {"both-1": ("status 401", True)}
    assert [each["address"] for each in mesh.server().read()["avoided_pods"][key]] == ["127.0.1.1"]


def test_mistakes_of_callers_accuse_no_pod(mesh, pods):
    spread = expose(mesh, "spread", pods)
    in_turns = expose(mesh, "turns", pods[:2], keeps_failing_pods=True)
    sticky = expose(mesh, "sticky", pods, affinity=True)
    pods[2].statuses["control"] = 401

    assert call(spread, ["/missing", "/", "/"] * 30) == {404: 30, 200: 60}
    call(
        in_turns,
        [f"/{first}/{chr(97 + n % 26)}{chr(97 + n // 26)}" for n in range(45) for first in ("missing", "x")],
        threads=1,
    )
    call(sticky, ["/missing"] * 40)
    for number in range(3, 13):
        call(sticky, ["/"] * 5, client=f"127.0.0.{number}")

    # After this later report, the agent has also evaluated the requests above.
    wait_for_differing(mesh, "control", expose(mesh, "control", pods), ["/control"] * 20)
    for name in ("spread", "turns", "sticky"):
        assert read_differing(mesh, name) == {}
        assert not [each for each in wait_for_requests(mesh, name, REQUESTS) if each.outcome != "ok"]
