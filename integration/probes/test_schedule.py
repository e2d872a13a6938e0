"""Test probe schedules in real clusters.

Results must survive restarts, cut links and unresponsive API servers.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import NAMESPACE, Mesh, wait_for, writes
from lab_clusters import CUTS_LINKS, FIRST, SECOND
from probes.seen import Seen, Series, probe, results, wait_for_probes

from meshkit.lab import lab_processes
from meshkit.probes.evaluation.connection_layers import LAYERS

pytestmark = [pytest.mark.lab, CUTS_LINKS]

BOTH = ((FIRST, SECOND), (SECOND, FIRST))
SERIES = {(*pair, layer) for pair in BOTH for layer in LAYERS}
EVERY_SECOND = "{name: links, layers: all, every: 1s, timeout: 900ms}"
EVERY_5_MINUTES = "{name: slow, layers: all, every: 5m}"
CRON_JOB, JOB, JOB_COUNT = "mesh-probe-slow", "slow-now", 20
AGENT = b"python3\0/agent/agent.zip\0serve\0"
API_SERVER = "kube-apiserver"
AWAY_S = 40.0
"""Maximum duration of ``meshkit probe results`` in seconds if a cluster does not respond."""

Windows = dict[tuple[Series, str], int]
"""The number of samples in each window. The key contains the window's series and start time."""


@pytest.fixture(scope="module")
def scheduled(federated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    """Let both clusters probe all layers every second."""
    _schedule(federated, tmp_path_factory.mktemp("loop"), EVERY_SECOND)
    yield federated
    federated.meshkit("probe", "schedule", "delete", "--yes", check=False)  # the last test destroys the federation


@pytest.fixture
def whole(scheduled: Mesh) -> Iterator[Mesh]:
    """Return the federation with its schedule. If a test cuts the link, restore the link afterwards."""
    yield scheduled
    scheduled.meshkit("lab", "heal", *scheduled.names)


def test_agents_apply_schedule_without_restart(scheduled: Mesh) -> None:
    wait_for_probes(scheduled)
    assert [_restarts(scheduled, name) for name in scheduled.names] == [0, 0]
    assert results(scheduled).document["missing"] == {}


def test_deleted_pod_loses_no_results(scheduled: Mesh) -> None:
    """The new pod has all windows of the deleted pod with all their samples, including the unfinished window."""
    before = windows(_with_all(scheduled))
    gone = _pods(scheduled, FIRST)

    scheduled.kubectl(FIRST, "delete", *gone, "--wait=false")

    wait_for(
        lambda: _pods(scheduled, FIRST) not in ([], gone) and _goes_on(scheduled, before), "a new agent that probes"
    )
    after = windows(results(scheduled))
    assert {key: sent for key, sent in before.items() if after.get(key, 0) < sent} == {}


def test_killed_agent_loses_only_open_window(scheduled: Mesh) -> None:
    """The agent stores each window in the cluster as soon as the window ends."""
    wait_for(lambda: bool(_closed(_with_all(scheduled))), "a window that is over")
    before = _closed(results(scheduled))
    restarts = _restarts(scheduled, FIRST)

    os.kill(_process(FIRST, AGENT), signal.SIGKILL)

    wait_for(lambda: _restarts(scheduled, FIRST) > restarts and _goes_on(scheduled, before), "the agent back")
    after = windows(results(scheduled))
    assert {key: sent for key, sent in before.items() if after.get(key, 0) < sent} == {}


def test_results_survive_cut_link(whole: Mesh) -> None:
    """Both clusters store the failures with their reason."""
    before = _with_all(whole)
    whole.meshkit("lab", "cut", *whole.names)

    wait_for_probes(whole, "timeout_connect", 3, ["network"])
    whole.meshkit("lab", "heal", *whole.names)
    wait_for_probes(whole, layers=["network"])

    after = results(whole)
    for series in ((*pair, "network") for pair in BOTH):
        assert after.count(series, "timeout_connect") >= before.count(series, "timeout_connect") + 3
    assert {series for series in SERIES if after.sent[series] < before.sent[series]} == set()


def test_results_continue_while_api_server_hangs(scheduled: Mesh) -> None:
    """While one API server doesn't respond, meshkit shows the other cluster's results.

    Afterwards, the results of both clusters are complete.
    """
    before = _with_all(scheduled)
    with _stopped(_process(SECOND, API_SERVER.encode())):
        began = time.monotonic()
        seen = results(scheduled)
        into = probe(scheduled, "run", FIRST, SECOND, "--layer", "network", "--count", "3")
        away_s = time.monotonic() - began

    assert seen.code == 3
    assert seen.took_s < AWAY_S
    assert list(seen.document["missing"]) == [SECOND]
    assert f"✘ {SECOND}" in seen.said
    assert {source for source, _, _ in seen.series} == {FIRST}
    assert (into.code, into.reasons(FIRST, SECOND, "network")) == (0, {"ok": 3}), "it is probed all the same"
    assert [note.count(SECOND) for note in into.document["notes"]] == [1]
    after = _with_all(scheduled)
    network = (SECOND, FIRST, "network")
    assert after.sent[network] - before.sent[network] >= away_s - 3, "one a second, also while nobody could ask"


def test_long_interval_uses_cron_job(scheduled: Mesh, tmp_path: Path) -> None:
    """The CronJob tolerates missed starts and never runs two jobs at the same time.

    Its jobs probe all layers. The results stay when the schedule is deleted.
    """
    _schedule(scheduled, tmp_path, EVERY_5_MINUTES)
    spec = _get_cron_job(scheduled)["spec"]
    assert spec["concurrencyPolicy"] == "Forbid"
    assert spec["startingDeadlineSeconds"] < 300
    assert (spec["successfulJobsHistoryLimit"], spec["failedJobsHistoryLimit"]) == (1, 3)

    scheduled.kubectl(FIRST, "patch", f"cronjob/{CRON_JOB}", "-p", '{"spec": {"suspend": true}}')  # start no other job
    wait_for(lambda: not _get_cron_job(scheduled)["status"].get("active"), "the end of jobs that started before")
    before = results(scheduled)
    scheduled.kubectl(FIRST, "create", "job", JOB, f"--from=cronjob/{CRON_JOB}")
    wait_for(lambda: _ended(scheduled) != "", "a job that ends")
    assert _ended(scheduled) == "Complete", scheduled.kubectl(FIRST, "logs", f"job/{JOB}")
    assert _passed_since(before, results(scheduled)) == dict.fromkeys(LAYERS, JOB_COUNT)

    scheduled.meshkit("probe", "schedule", "delete", "--yes")
    for name in scheduled.names:
        left = scheduled.kubectl(name, "get", "cronjob,role,rolebinding,serviceaccount,secret,configmap", "-o", "name")
        assert [one for one in left.split() if "mesh-probe-schedule" in one or CRON_JOB in one] == []
    assert [entry for entry in scheduled.intentions() if entry[0] != "*"] == []
    assert _passed_since(before, results(scheduled)) == dict.fromkeys(LAYERS, JOB_COUNT), "results stay"
    assert writes(scheduled.federate("--dry-run")) == []


def test_destroy_removes_schedule_and_results(scheduled: Mesh, tmp_path: Path) -> None:
    _schedule(scheduled, tmp_path, EVERY_5_MINUTES)

    scheduled.meshkit("destroy", "--yes")

    kinds = "all,configmap,secret,serviceaccount,role,rolebinding,networkpolicy,persistentvolumeclaim,namespace"
    for name in scheduled.names:
        there = scheduled.lab.kubectl(name, "get", kinds, "-A", "-o", "name").split()
        assert [one for one in there if any(word in one for word in ("probe", "consul", "meshkit"))] == []


def windows(seen: Seen, source: str = FIRST) -> Windows:
    """Return the windows of one cluster."""
    return {
        (series, one["began"]): int(one["sent"])
        for series, found in seen.series.items()
        if series[0] == source
        for one in found["windows"]
    }


def _closed(seen: Seen, source: str = FIRST) -> Windows:
    """Return the windows of one cluster without the newest window, which may still be open."""
    found = windows(seen, source)
    newest = max(began for _, began in found)
    return {key: sent for key, sent in found.items() if key[1] != newest}


def _schedule(mesh: Mesh, place: Path, *entries: str) -> None:
    file = place / "probes.yaml"
    file.write_text("".join(["probes:\n", *(f"- {entry}\n" for entry in entries)]))
    mesh.meshkit("probe", "schedule", "-f", str(file), "--yes")


def _with_all(mesh: Mesh) -> Seen:
    """Wait until the results contain all series, and return them."""
    found: list[Seen] = []

    def complete() -> bool:
        found.append(results(mesh))
        return set(found[-1].series) >= SERIES

    wait_for(complete, "all series of both clusters")
    return found[-1]


def _goes_on(mesh: Mesh, before: Windows) -> bool:
    """Return whether the first cluster has later windows than these."""
    newest = max(began for _, began in before)
    return any(began > newest for _, began in windows(results(mesh)))


def _passed_since(then: Seen, now: Seen) -> dict[str, int]:
    """Return how many samples of each layer succeeded between two results.

    All of these samples are from the job, because the agents have no schedule at that time.
    """
    passed = [
        {layer: one["reasons"].get("ok", 0) for (*pair, layer), one in seen.series.items() if pair == [FIRST, SECOND]}
        for seen in (then, now)
    ]
    return {layer: count - passed[0].get(layer, 0) for layer, count in passed[1].items()}


def _get_cron_job(mesh: Mesh) -> Any:
    return mesh.lab.get(FIRST, "-n", NAMESPACE, "cronjob", CRON_JOB)


def _ended(mesh: Mesh) -> str:
    """Return how the job ended, or an empty string while it runs."""
    conditions: list[dict[str, Any]] = mesh.lab.get(FIRST, "-n", NAMESPACE, "job", JOB)["status"].get("conditions", [])
    return next((c["type"] for c in conditions if c["status"] == "True" and c["type"] in {"Complete", "Failed"}), "")


def _pods(mesh: Mesh, name: str) -> list[str]:
    return mesh.kubectl(name, "get", "pods", "-l", "app=mesh-probe,release=mesh-probe", "-o", "name").split()


def _restarts(mesh: Mesh, name: str) -> int:
    (pod,) = _pods(mesh, name)
    (agent,) = (
        state
        for state in mesh.lab.get(name, "-n", NAMESPACE, pod)["status"]["containerStatuses"]
        if state["name"] == "agent"
    )
    return int(agent["restartCount"])


def _process(cluster: str, begin: bytes) -> int:
    """Return the ID of a cluster's only process whose program or command line starts with this text."""
    (found,) = (pid for pid in lab_processes.list_processes(cluster) if _is(pid, begin))
    return found


def _is(pid: int, begin: bytes) -> bool:
    try:
        words = (Path("/proc") / str(pid) / "cmdline").read_bytes()
    except OSError:
        return False  # it has just ended
    return words.startswith(begin) or words.partition(b"\0")[0].rpartition(b"/")[2] == begin


@contextmanager
def _stopped(pid: int) -> Iterator[None]:
    """Pause a process until the context exits. The process accepts connections but doesn't respond."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
