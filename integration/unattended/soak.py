"""Leave a federation alone with short certificates and random faults. scripts/bench-soak describes the run."""

import threading
import time
from contextlib import contextmanager

from bench.command import say
from federation.mesh import Mesh
from lab_clusters import PREFIX, WORKER, open_lab
from unattended import plan, renewals, report, server_certificates
from unattended.events import CALM, LAST, ROUGH
from unattended.memory import Memory
from unattended.steps import StepRunner, describe_error
from unattended.world import World

from meshkit.lab.lab_processes import wait_until

NAMES = (f"{PREFIX}{WORKER}-soak-a", f"{PREFIX}{WORKER}-soak-b")
CALM_SHARE = 0.35
"""The minimum share of the calm phase. In an hour, each leaf certificate becomes due about three times in it."""

LAST_S = 420
"""The time that is reserved for the events that need a person."""

STEP_S = 240
"""The time that must be left for an additional step."""

MIN_SERVER_LIFETIME_S = 300
PAUSE_S = 15
SAMPLE_S = 15


def measure(duration_s, seed, chosen=(), names=(), *, awaits_renewals=False):
    """Run the chosen steps, or else drawn ones, and return the figures. The duration excludes the installation."""
    random = plan.create_random(seed)
    steps = [plan.parse_step(text, random) for text in chosen]
    with open_lab(names, NAMES, "--nodes=2") as lab:  # the lab can't stop a single node
        world = _install(lab, duration_s)
        with world.monitoring():
            world.wait_until_healthy()
            return Soak(world, duration_s, seed).run(steps, awaits_renewals=awaits_renewals)


def _install(lab, duration_s):
    say("federating the clusters")
    Mesh(lab).federate()
    world = World(lab)
    renewals.shorten_leaves(world)
    say("installing applications, probes and Prometheus")
    world.install()
    lifetime_s = max(MIN_SERVER_LIFETIME_S, duration_s / 4)
    server_certificates.shorten(Mesh(lab), lifetime_s=lifetime_s, duration_s=duration_s + lifetime_s)
    return world


class Soak:
    """One run on a healthy federation."""

    def __init__(self, world, duration_s, seed):
        self._world = world
        self._seed = seed
        self._began = time.time()
        self._calm_end = self._began + CALM_SHARE * duration_s
        self._end = self._began + duration_s
        self._runner = StepRunner(world, self._end, self._say)
        self._renewals = renewals.Renewals(world)
        self._memory = Memory(world)
        self._problems = set()

    def run(self, steps, *, awaits_renewals):
        """Return the figures, also after an error or an interruption."""
        try:
            with self._sampling(self._renewals.sample), self._sampling(self._memory.sample):
                if steps:
                    self._run_steps(steps, self._end)
                else:
                    self._run_phases()
                if awaits_renewals:
                    wait_until(self._has_server_renewals, self._end - time.time(), "new server certificates", poll_s=1)
        except (Exception, KeyboardInterrupt, SystemExit) as error:  # noqa: BLE001 - the report must still appear
            self._problems.add(f"the run ended early: {describe_error(error)}")
        figures = self._summarize()
        missed = [f"no time was left for {plan.describe(step)}" for step in steps[len(self._runner.results) :]]
        gaps = missed if steps else report.find_gaps(figures)
        return figures | {"problems": [*sorted(self._problems), *report.find_problems(figures), *gaps]}

    def _run_phases(self):
        """Run each kind once, and fill the remaining time. The rounds don't depend on the duration of steps."""
        random = plan.create_random(self._seed)
        calm, rough, last = (plan.draw_round(phase, random) for phase in (CALM, ROUGH, LAST))
        new_ca = (plan.draw_event("mesh_ca_replaced", random),)
        rough_end = self._end - LAST_S
        # The first new CA also replaces the long certificates that the mesh probes got at their installation.
        self._run_steps([new_ca, *calm], rough_end)
        self._pause_until(min(self._calm_end, rough_end))
        self._run_steps([new_ca, *rough], rough_end)
        self._run_steps(plan.draw_more((CALM, ROUGH), random), rough_end - STEP_S)
        self._pause_until(rough_end)
        self._run_steps(last, self._end)

    def _run_steps(self, steps, until):
        for step in steps:
            if time.time() >= until:
                return
            self._say(f"{plan.describe(step)} begins")
            result = self._runner.run(step)
            self._say(report.describe_result(result))
            if result.alert_s is None:
                time.sleep(PAUSE_S)

    def _has_server_renewals(self):
        servers = [each for each in self._renewals.summarize() if each["kind"] == renewals.SERVER]
        return all(each["renewals"] >= report.RENEWALS for each in servers)

    def _pause_until(self, moment):
        if (seconds := moment - time.time()) > 0:
            self._say(f"no events for {seconds:.0f} s")
            time.sleep(seconds)

    @contextmanager
    def _sampling(self, sample):
        ended = threading.Event()

        def repeat():
            while not ended.wait(SAMPLE_S):
                try:
                    sample()
                except Exception as error:  # noqa: BLE001 - later samples can work
                    self._problems.add(f"a sample failed: {describe_error(error)}")

        sample()
        thread = threading.Thread(target=repeat, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join(SAMPLE_S)

    def _summarize(self):
        calls = self._world.calls.read(self._began)
        outages = self._world.calls.find_outages(self._began)
        return {
            "seed": self._seed,
            "seconds": round(time.time() - self._began),
            "steps": report.summarize_steps(self._runner.results, self._began),
            "requests": report.summarize_requests(calls, outages, self._runner.results, self._began),
            "certificates": self._renewals.summarize(),
            "memory": self._memory.summarize(),
            "out_of_memory": sorted(self._memory.killed),
        }

    def _say(self, text):
        say(f"{time.time() - self._began:4.0f} s: {text}")
