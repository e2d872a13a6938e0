"""Run one step of the soak, and compare what follows with the documented result."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from unattended.plan import describe
from unattended.world import SIDES, get_local_route

from meshkit.base.redaction import shorten

INTERRUPTED = "the step was interrupted"
POLL_S = 3
NOTICED_S = 10
"""The time that tasks and probes need to notice a fault. Before that, their results say nothing about a recovery."""


@dataclass
class Result:
    """What a step has caused. The last three durations start at the end of the fault."""

    step: str
    kinds: list[str]
    limit_s: float
    began: float
    ended: float = float("inf")
    fault_s: float = 0
    outage_s: float = 0
    returned_s: float = 0
    settled_s: float | None = None
    alert_s: float | None = None
    errors: dict[str, int] = field(default_factory=dict)
    alerts: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


class StepRunner:
    """Runs steps until a deadline, and keeps their results."""

    def __init__(self, world, deadline, say):
        self.results = []
        self._world = world
        self._deadline = deadline
        self._say = say
        self._broken = set()

    def run(self, step):
        """Run a step and return its result. Errors become problems of the result."""
        limit_s = max(each.kind.limit_s for each in step)
        result = Result(describe(step), [each.name for each in step], limit_s, began=time.time())
        result.problems.append(INTERRUPTED)
        self.results.append(result)
        with ThreadPoolExecutor() as pool:
            futures = [pool.submit(each.run, self._world) for each in step]
        result.problems += [describe_error(error) for future in futures if (error := future.exception())]
        fault_end = time.time()
        result.fault_s = round(fault_end - result.began)
        alerting = [each for each in step if each.kind.alert]
        try:
            for event in alerting:
                self._wait_for_alert(event, result, fault_end)
            if not alerting:
                self._wait_for_recovery(step, result, fault_end)
            self._evaluate_requests(step, result, fault_end)
        except Exception as error:  # noqa: BLE001 - the other steps must still run
            result.problems.append(describe_error(error))
        result.problems.remove(INTERRUPTED)
        return result

    def _wait_for_alert(self, event, result, fault_end):
        """Wait for the event's alert. The step never ends, because nobody repairs the fault."""
        kind = event.kind
        while kind.alert not in (alerts := self._world.read_alerts(event.side)):
            if time.time() > min(fault_end + kind.limit_s, self._deadline):
                result.problems.append(f"{kind.alert} did not fire within {time.time() - fault_end:.0f} s")
                break
            time.sleep(POLL_S)
        else:
            result.alert_s = round(time.time() - fault_end)
            if kind.repair not in alerts[kind.alert]:
                result.problems.append(f"{kind.alert} doesn't name {kind.repair}")
        result.alerts = sorted(alerts)

    def _wait_for_recovery(self, step, result, fault_end):
        """Wait until everything works, except what an earlier step has left broken."""
        until = min(fault_end + max(each.kind.settled_s for each in step), self._deadline)
        report_at = fault_end + 60
        time.sleep(NOTICED_S)
        while True:
            broken = self._world.list_problems()
            broken |= {f"requests {route} fail" for route in self._world.calls.list_failing(fault_end + NOTICED_S)}
            result.ended = time.time()
            if broken <= self._broken or result.ended > until:
                break
            if result.ended > report_at:
                self._say(f"  waiting: {'; '.join(sorted(broken))}")
                report_at = result.ended + 60
            time.sleep(POLL_S)
        result.alerts = sorted({name for side in SIDES for name in self._world.read_alerts(side)})
        result.settled_s = None if broken else round(result.ended - fault_end)
        for text in sorted(broken):
            result.problems.append(f"{text} since an earlier step" if text in self._broken else text)
        self._broken = broken

    def _evaluate_requests(self, step, result, fault_end):
        outages = self._world.calls.find_outages(result.began)
        if not outages:
            return
        result.outage_s = round(max(each.ended - each.began for each in outages), 1)
        result.returned_s = round(max(0, *(each.ended - fault_end for each in outages)), 1)
        result.errors = dict(sum((each.errors for each in outages), Counter()))
        routes = {each.route for each in outages}
        if not result.limit_s:
            result.problems.append(f"requests failed: {', '.join(sorted(routes))}")
        elif result.returned_s > result.limit_s and result.alert_s is None:
            result.problems.append(f"requests did not return within {result.limit_s} s")
        spares_local = all(each.kind.spares_local or not each.kind.limit_s for each in step)
        if spares_local and routes & set(map(get_local_route, SIDES)):
            result.problems.append("requests within a cluster failed")


def describe_error(error):
    return f"{type(error).__name__}: {shorten(str(error), 600, keep='end')}"
