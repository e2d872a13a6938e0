"""Ask all views again and again, and compare their ongoing outages with those of ``probe results``."""

import re
import threading
import time
from contextlib import contextmanager

from federation.mesh import Mesh, wait_for
from ui.test_lab import read_overview, serve

from meshkit import Fleet
from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.health.schedule_checks import DEGRADED, FAILING
from meshkit.probes.outages import outage_texts

PAUSE_S = 10
"""The time between two samples. The page's data is always newer than the previous sample."""
SEVERITIES = {FAILING.code: "critical", DEGRADED.code: "warning"}


class Sampler:
    """Takes samples. A view agrees if it shows what ``probe results`` showed before, after, or one sample earlier."""

    def __init__(self, world, address):
        self.count = 0
        self.with_outages = 0
        self.disagreements = []
        self._world = world
        self._address = address
        self._mesh = Fleet(world.lab.kubeconfig, state_dir=world.lab.state).mesh()
        self._recent = [[]]

    def run(self, stopped):
        while not stopped.wait(PAUSE_S):
            try:
                self._take()
            except (MeshkitError, OSError) as error:
                self.disagreements.append(f"{_format_now()}: {error!r}")

    def _take(self):
        before = self._read_results()
        page = read_overview(self._address)
        problems = [vars(each) for each in self._mesh.status().problems]
        checks = self._mesh.check().checks
        after = self._read_results()
        self._recent = [self._recent[-1], before, after]
        views = {
            "status": _list_problems(problems),
            "the page's problems": _list_problems(page["problems"]),
            "the page's outages": sorted(
                (each["severity"], each["where"]) for each in page["outages"] if not each["ended"]
            ),
        }
        self.count += 1
        self.with_outages += bool(after)
        readings = [*self._recent, *_list_stages(self._recent)]
        differing = {name: found for name, found in views.items() if not _is_between(found, readings)}
        failed = [SEVERITIES[each.code] for each in checks if each.code in SEVERITIES and each.verdict != "pass"]
        if not _is_between(failed, [{severity for severity, _ in each} for each in self._recent]):
            differing["check"] = failed
        if differing:
            self.disagreements.append(f"{_format_now()}: {differing} instead of {self._recent}")

    def _read_results(self):
        outages = self._world.read_report(time.time()).outages
        return sorted((each.severity, outage_texts.format_paths(each.lowest)) for each in outages if not each.ended)


def _list_problems(problems):
    return sorted((SEVERITIES[each["code"]], each["subject"]) for each in problems if each["code"] in SEVERITIES)


def _list_stages(readings):
    """Yield what a view can show between the readings: each cluster notices a fault's start and end at its own time."""
    lasting = set.intersection(*map(set, readings))
    for severity, where in set().union(*readings) - lasting:
        ends = re.split(" [→↔] ", where)
        yield [*lasting, *((severity, arrow.join(each)) for arrow in (" → ", " ↔ ") for each in (ends, ends[::-1]))]


def _is_between(found, readings):
    """Return whether a view has all entries that each reading has, and only entries that some reading has."""
    sets = list(map(set, readings))
    return set.intersection(*sets) <= set(found) <= set.union(*sets) and len(found) <= sum(map(len, readings))


def _format_now():
    return outage_texts.format_moment(time.time(), time.time())


@contextmanager
def sampling(world):
    """Yield a sampler that runs meanwhile."""
    stopped = threading.Event()
    with serve(Mesh(world.lab)) as address:
        wait_for(lambda: read_overview(address)["paths"], "the page's first results")
        sampler = Sampler(world, address)
        thread = threading.Thread(target=sampler.run, args=[stopped])
        thread.start()
        try:
            yield sampler
        finally:
            stopped.set()
            thread.join()
