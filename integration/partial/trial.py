"""Run cases: inject a fault, ask meshkit, measure the clients, repair, and wait until all is clean again."""

import json
import time
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass

from partial.grid import ROLLOUT, Fault
from partial.injection import injected
from partial.scoring import Replicas, Score, score

from meshkit.base.errors import DeadlineError
from meshkit.clusters.concurrent_calls import call_each
from meshkit.lab.lab_processes import wait_until

ACTS_S = 12.0
SETTLES_S = 300.0
"""Consul can ignore a datacenter for about 4 minutes after a cut link."""

WARM_UP_S = 15.0
"""The time in which each proxy sees enough requests to know their usual duration."""


@dataclass(frozen=True)
class Answer:
    """The result of a command. ``output`` is its JSON, or empty."""

    output: dict
    exit_code: int
    errors: str
    seconds: float


@dataclass(frozen=True)
class Result:
    """A case. ``client`` covers the time before the commands began, which is all that they can be sure to know."""

    name: str
    fault: Fault | None
    replicas: Replicas
    began: float
    client: dict
    trace: Answer
    status: Answer
    score: Score

    def __str__(self):
        return json.dumps(asdict(self), indent=1)


def run_case(scene, user, case):
    """Return the result of a fault, QUIET or ROLLOUT. ``user`` is the lab with the rights for the commands."""
    fault = case if isinstance(case, Fault) else None
    with injected(scene, fault) if fault else _without_fault(scene, case) as replicas:
        began = time.time()
        time.sleep(ACTS_S)
        trace, status = call_each(lambda words: _ask(user, *words), [("trace", *scene.route), ("status",)])
        client = scene.measure(began, began + ACTS_S)
    return Result(
        name=str(case),
        fault=fault,
        replicas=replicas,
        began=began,
        client=client,
        trace=trace,
        status=status,
        score=score(fault, replicas, client, trace.output, status.output),
    )


def settle(scene):
    """Wait until the clients and ``status`` are clean. Return the codes of the problems that remain."""
    codes = []

    def is_clean():
        status = _ask(scene.lab, "status").output
        problems = [each for each in status.get("problems", ()) if each["severity"] != "note"]
        codes[:] = [each["code"] for each in problems] if status else ["no answer"]
        assert "configuration_drift" not in codes, "the clusters run other code, so repeat the action install"
        _replace_avoided_pods(scene, problems)
        return not codes

    scene.wait_for_calls()
    with suppress(DeadlineError):
        wait_until(is_clean, SETTLES_S, "a clean status", poll_s=2)
    scene.wait_for_calls()
    return codes


def _replace_avoided_pods(scene, problems):
    """Follow the fix of ``status``, because proxies avoid a repaired pod for minutes."""
    texts = " ".join(each["text"] for each in problems if each["code"] == "application_pod_avoided")
    if texts and (names := [pod.name for pod in scene.list_pods("destination", "application") if pod.name in texts]):
        scene.kubectl("destination", "delete", "pod", *names)
        scene.wait_for_rollout()


@contextmanager
def _without_fault(scene, kind):
    if kind == ROLLOUT:
        scene.start_rollout()
    yield Replicas()
    scene.wait_for_rollout()


def _ask(lab, *arguments):
    began = time.monotonic()
    done = lab.meshkit(*arguments, "-o", "json", check=False)
    output = json.loads(done.stdout or "{}")
    is_answer = "verdict" in output or "healthy" in output
    return Answer(
        output=output if is_answer else {},
        exit_code=done.returncode,
        errors=done.stderr if is_answer else done.stdout + done.stderr,
        seconds=time.monotonic() - began,
    )
