"""Inject seeded faults, and compare the recorded outages with them. scripts/bench-outages describes the run."""

import math
import time
from dataclasses import dataclass
from functools import partial
from itertools import cycle, islice
from random import Random

from bench.command import say
from federation.mesh import Mesh, wait_for
from lab_clusters import PREFIX, WORKER, open_lab
from outages.faults import KINDS, change_link
from outages.world import World

from meshkit.clusters.concurrent_calls import call_each
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages import outage_texts

NAMES = (f"{PREFIX}{WORKER}-outage-a", f"{PREFIX}{WORKER}-outage-b")
PAUSE_S = 45
"""The time between two faults of the same paths. Closer ones would be one flapping outage."""
PROBE_S = 1.0
"""The time for which a probe can already be running when a fault begins."""


@dataclass
class Fault:
    """A planned fault. ``began`` and ``ended`` are the periods that its injection and its removal took."""

    name: str
    cluster: str
    seconds: int
    began: tuple = ()
    ended: tuple = ()


def measure(options):
    """Return the figures of the faults and of the quiet time."""
    with open_lab(options.clusters, NAMES) as lab:
        say("installing the federation, servers and probes")
        Mesh(lab).federate()
        world = World(lab)
        world.install()
        world.create_secrets()
        world.schedule(options.interval)
        _pause(world, options.interval)
        figures = _inject_all(world, draw(options.seed, options.faults, lab.names, options.longest), options.interval)
        return figures | {"quiet": _stay_quiet(world, options.quiet)}


def draw(seed, count, clusters, longest_s):
    """Return faults of all kinds in turn. Short ones are more frequent, because they are harder to find."""
    random = Random(seed)  # noqa: S311 - a seed must repeat the faults
    names = [name for name, kind in KINDS.items() if kind.shortest_s <= longest_s]
    faults = []
    for name in islice(cycle(random.sample(names, len(names))), count):
        seconds = math.exp(random.uniform(math.log(KINDS[name].shortest_s), math.log(longest_s)))
        faults.append(Fault(name, random.choice(clusters), round(seconds)))
    return faults


def _inject_all(world, faults, interval_s):
    """Inject the faults between the clusters and those within a cluster at the same time."""
    began = time.time()
    between = [each for each in faults if KINDS[each.name].entry == "clouds"]
    call_each(partial(_inject, world, interval_s), [between, [each for each in faults if each not in between]])
    outages = world.read_outages(began - PROBE_S)
    others = [outage for outage in outages if not any(_is_during(outage, each) for each in faults)]
    return {
        "faults": [_evaluate(each, outages, interval_s) for each in faults],
        "other_outages": list(map(_describe, others)),
    }


def _inject(world, interval_s, faults):
    for fault in faults:
        say(f"{fault.name} in {fault.cluster} for {fault.seconds} s")
        before = time.time()
        with KINDS[fault.name].run(world, fault.cluster):
            fault.began = before, time.time()
            time.sleep(fault.seconds)
            before = time.time()
        fault.ended = before, time.time()
        if KINDS[fault.name].entry == "clouds":
            wait_for(partial(_has_working_layers, world), "working layers")
        time.sleep(PAUSE_S + interval_s)


def _pause(world, interval_s):
    wait_for(partial(_has_working_layers, world), "working layers")
    time.sleep(max(PAUSE_S, 10 * interval_s))  # the agents learn the usual latencies


def _has_working_layers(world):
    """Return whether Consul has recovered too. This reads only the agents' metrics, as Prometheus would."""
    lines = []
    for kube in world.kube.values():
        (pod,) = kube.list_metadata("Pod", world.namespace, selector=PROBE_SELECTOR)
        lines += kube.pod_get(pod["name"], world.namespace, AGENT_PORT, "/metrics")[1].splitlines()
    values = [line[-1] for line in lines if line.startswith("probe_success{") and 'service="mesh-probe-' in line]
    return values == ["1"] * len(LAYERS) * len(world.names)


def _is_during(outage, fault):
    entries = {"clouds" if each.series.probe in LAYERS else each.series.service for each in outage.episodes}
    is_overlapping = outage.began <= fault.ended[1] + PAUSE_S / 2 and outage.until >= fault.began[0]
    return is_overlapping and KINDS[fault.name].entry in entries


def _evaluate(fault, outages, interval_s):
    kind = KINDS[fault.name]
    found = [each for each in outages if _is_during(each, fault)]
    result = {"name": fault.name, "seconds": fault.seconds, "outages": list(map(_describe, found)), "errors_s": []}
    if len(found) != 1 or found[0].ended is None:
        return result | {"problem": f"{len(found)} outages" if len(found) != 1 else "no end"}
    outage = found[0]
    errors_s = [_get_error_s(outage.began, fault.began), _get_error_s(outage.ended, fault.ended)]
    limit_s = PROBE_S + (outage.precision_s if kind.kind == "loss" else interval_s)
    problem = ""
    if (outage.layer, outage.kind) != (kind.layer, kind.kind):
        problem = f"{outage.layer} {outage.kind} instead of {kind.layer} {kind.kind}"
    elif max(map(abs, errors_s)) > limit_s:
        problem = "wrong times"
    return result | {"errors_s": errors_s, "problem": problem}


def _get_error_s(moment, period):
    return round(moment - min(max(moment, period[0]), period[1]), 1)


def _stay_quiet(world, seconds):
    def list_firing():
        messages = [each for name in world.names for each in world.read_messages(name)]
        return {each["commonAnnotations"]["description"] for each in messages if each["status"] == "firing"}

    say(f"no faults for {seconds:.0f} s, with 0.1% of loss in each direction")
    began = time.time()
    known = list_firing()
    with change_link(loss=0.001)(world, ""):
        time.sleep(seconds)
    windows = [each for each in world.read_report(began).windows if each.begin >= began]
    messages = sorted(list_firing() - known)
    world.probe("schedule", "test")  # silence counts only if messages can arrive
    return {
        "seconds": seconds,
        "probes": sum(each.sent for each in windows),
        "lost": sum(each.failed + each.resent for each in windows),
        "messages": messages,
    }


def _describe(outage):
    return outage_texts.describe(outage, time.time(), has_mesh=True)
