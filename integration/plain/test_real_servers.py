"""Trace paths to real servers. If the server's own client fails, the trace isn't healthy, and else it isn't broken."""

from __future__ import annotations

import json

import pytest
from plain import real_servers as real
from plain.server_cases import CASES
from plain.world import HERE, SPACE, wait

pytestmark = [pytest.mark.lab, pytest.mark.usefixtures("real_programs")]

COUNTERS = "select sum(sum_connect_errors), sum(count_authentication_errors) from performance_schema.host_cache"


@pytest.mark.parametrize("name", CASES)
def test_trace_agrees_with_client(w, name):
    case = CASES[name]
    destination, client = case.prepare(w)
    has_failed, output = real.run(w, w.source, client)
    found = w.trace(destination)
    shown = json.dumps(found)
    print(output, shown)  # noqa: T201 - for the report of a failed test
    assert bool(has_failed) == (case.verdict in ("broken", "degraded"))
    code = found["cause"]["code"] if found["cause"] else "-"
    assert (found["verdict"], code, found["tested"]) == (case.verdict, case.code, case.tested)
    assert case.text in shown
    assert "canary" not in shown
    assert (found["hops"][-1]["verdict"] == "passes") <= (case.tested == "application")
    if case.is_repaired:
        w.paste(found["cause"]["fix"])
        wait(lambda: not real.run(w, w.source, client)[0], "the effect of the fix")
        assert w.trace(destination)["verdict"] != "broken"


def test_no_form_of_trace_counts_against_address_in_mariadb(w):
    real.start_client(w)
    pod = real.start_mariadb(w)
    name = real.publish(w, pod, 3306)
    unnamed = w.service(3306, port=7000, app=pod)
    verdicts = {
        (f"{name}:3306", "--connections", "200"): "healthy",
        (f"tcp://{unnamed}:7000",): "healthy",
        (f"{w.address(pod)}:3306",): "healthy",
        (f"http://{unnamed}:7000",): "broken",
        (f"https://{name}:3306",): "broken",
        (f"redis://{name}:3306",): "broken",
    }
    assert {arguments: w.trace(*arguments)["verdict"] for arguments in verdicts} == verdicts
    assert "warning: connecting every 10 s" in w.run(f"mysql://{name}", "--for", "2s", "--yes").stderr
    query = f"mariadb -u root -S /tmp/socket -NBe '{COUNTERS}'"
    interrupted, denied = map(int, real.run(w, pod, query)[1].split())
    assert interrupted == 0
    assert denied <= 3 * (len(verdicts) + 1) + 1
    assert real.run(w, w.source, f"mariadb -h {name} -u app -e 'select 1'")[0] == 0


def test_guess_leaves_no_warning_in_log_of_redis(w):
    real.start_client(w)
    pod = real.start_redis(w, port=7000)
    before = w.lab.kubectl(HERE, "-n", SPACE, "logs", pod)
    assert w.trace(f"{w.address(pod)}:7000")["tested"] == "application"
    assert w.lab.kubectl(HERE, "-n", SPACE, "logs", pod) == before
