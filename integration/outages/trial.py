"""Inject seeded faults, and compare the recorded outages with them. scripts/bench-outages describes the run."""

import math
import time
from collections import defaultdict
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import cycle, product
from random import Random

from bench.command import say
from federation.mesh import Mesh, wait_for
from lab_clusters import PREFIX, WORKER, open_lab
from outages.faults import KINDS, change_link
from outages.samples import sampling
from outages.world import World

from meshkit.clusters.concurrent_calls import call_each
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_SELECTOR
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages import outage_texts

NAMES = (f"{PREFIX}{WORKER}-outage-a", f"{PREFIX}{WORKER}-outage-b")
PAUSE_S = 45
"""The time between two faults of the same paths. Closer ones would be one flapping outage."""
AROUND_S = 45
"""The time for which a fault lasts before and after its inner one."""
CLOSING_S = 70
"""The time in which the agents find that an outage has ended, and send its last message."""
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
    inner: "Fault | None" = None
    """Another fault that begins and ends during this one."""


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
        faults = draw(options.seed, options.faults, lab.names, options.longest, options.kinds)
        figures = _inject_all(world, faults, options.interval)
        return figures | {"quiet": _stay_quiet(world, options.quiet)}


def draw(seed, count, clusters, longest_s, names=()):
    """Return faults of all kinds in turn. Short ones are more frequent, because they are harder to find.

    A pair of overlapping faults counts as two, so there can be one more than ``count``.
    """
    random = Random(seed)  # noqa: S311 - a seed must repeat the faults
    names = names or [
        name for name, kind in KINDS.items() if max(kind.shortest_s, 2 * AROUND_S * bool(kind.within)) <= longest_s
    ]
    faults = []
    for name in cycle(random.sample(names, len(names))):
        if len(list_all(faults)) >= count:
            break
        seconds = math.exp(random.uniform(math.log(KINDS[name].shortest_s), math.log(longest_s)))
        fault = Fault(name, random.choice(clusters), round(seconds))
        if KINDS[name].within:
            fault = Fault(KINDS[name].within, fault.cluster, fault.seconds + 2 * AROUND_S, inner=fault)
        faults.append(fault)
    return faults


def list_all(faults):
    """Return faults with their inner ones."""
    return [each for fault in faults for each in (fault, fault.inner) if each]


def _inject_all(world, faults, interval_s):
    """Inject the faults between the clusters and those within a cluster at the same time."""
    began = time.time()
    between = [each for each in faults if KINDS[each.name].entry == "clouds"]
    with sampling(world) as sampler:
        call_each(partial(_inject, world, interval_s), [between, [each for each in faults if each not in between]])
        time.sleep(CLOSING_S - PAUSE_S + 2 * interval_s)
    outages = world.read_outages(began - PROBE_S)
    messages = _assign_messages(world, outages, began)
    others = [outage for outage in outages if not any(_is_during(outage, each) for each in faults)]
    results = []
    for fault in faults:
        found = [each for each in outages if _is_during(each, fault)]
        inner = [each for each in found if fault.inner and each.kind == "down" and _is_during(each, fault.inner)]
        results.append(_evaluate(fault, [each for each in found if each not in inner], messages, interval_s))
        if fault.inner:
            results.append(_evaluate(fault.inner, inner, messages, interval_s))
    return {
        "faults": results,
        "other_outages": list(map(_describe, others)),
        "other_messages": messages[None],
        "samples": {"all": sampler.count, "with_outages": sampler.with_outages, "disagreements": sampler.disagreements},
    }


def _inject(world, interval_s, faults):
    for fault in faults:
        _run(world, fault)
        time.sleep(PAUSE_S + interval_s * (3 if KINDS[fault.name].kind == "loss" else 1))


def _run(world, fault):
    say(f"{time.strftime('%X')} {fault.name} in {fault.cluster} for {fault.seconds} s")
    before = time.time()
    with KINDS[fault.name].run(world, fault.cluster):
        fault.began = before, time.time()
        if fault.inner:
            time.sleep(AROUND_S)
            _run(world, fault.inner)
        time.sleep(AROUND_S if fault.inner else fault.seconds)
        before = time.time()
    fault.ended = before, time.time()
    if KINDS[fault.name].entry == "clouds":
        wait_for(partial(_has_working_layers, world), "working layers")


def _assign_messages(world, outages, began):
    """Return the cluster, the status and the title of the messages by the start of their outage, or else by None."""
    found = defaultdict(list)
    for name in world.names:
        for alert in (alert for message in world.read_messages(name) for alert in message["alerts"]):
            start = datetime.fromisoformat(alert["startsAt"]).timestamp()
            if start >= began - 2 * PROBE_S:
                own = (each.began for each in reversed(outages) if _has_start(each, name, alert["labels"], start))
                found[next(own, None)].append((name, alert["status"], alert["annotations"]["summary"]))
    return found


def _has_start(outage, source, labels, start):
    """Return whether an outage has an episode that began at an alert's start, which has only whole seconds."""
    episodes = (each for each in outage.all_episodes if 0 <= each.began - start < 1)
    return any((each.series.source, each.series.service) == (source, labels["service"]) for each in episodes)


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


def _evaluate(fault, found, messages, interval_s):
    kind = KINDS[fault.name]
    result = {"name": fault.name, "seconds": fault.seconds, "outages": list(map(_describe, found)), "errors_s": []}
    if len(found) != 1 or found[0].ended is None:
        return result | {"problem": f"{len(found)} outages" if len(found) != 1 else "no end"}
    outage = found[0]
    errors_s = [_get_error_s(outage.began, fault.began), _get_error_s(outage.ended, fault.ended)]
    limit_s = PROBE_S + max(interval_s, outage.precision_s)
    sent = messages[outage.began]
    sources = sorted({each.series.source for each in outage.episodes})
    problem = ""
    if (outage.layer, outage.kind) != (kind.layer, kind.kind):
        problem = f"{outage.layer} {outage.kind} instead of {kind.layer} {kind.kind}"
    elif sorted(each[:2] for each in sent) != list(product(sources, ("firing", "resolved"))):
        problem = f"{len(sent)} messages from {len(sources)} clusters"
    elif max(map(abs, errors_s)) > limit_s:
        problem = "wrong times"
    noticed_s = round(min(each.noticed for each in outage.episodes) - fault.began[0], 1)
    return result | {"errors_s": errors_s, "noticed_s": noticed_s, "messages": sent, "problem": problem}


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
    outages = list(map(_describe, world.read_outages(began)))
    world.probe("schedule", "test")  # silence counts only if messages can arrive
    return {
        "seconds": seconds,
        "probes": sum(each.sent for each in windows),
        "lost": sum(each.failed + each.resent for each in windows),
        "messages": messages,
        "outages": outages,
    }


def _describe(outage):
    return outage_texts.describe(outage, time.time(), has_mesh=True)
