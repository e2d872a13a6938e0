"""Run the ledgers of several agents with a virtual clock and scripted faults."""

import json
import math
from collections import defaultdict
from dataclasses import dataclass, field
from random import Random

from meshkit.base.model.thresholds import HEAVY_LOSS
from meshkit.probes.engine import get_offset_s
from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.episode_detection import Observation
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.outages.packet_loss import TRAIN_PAUSE_S, LossScore, PacketCount
from meshkit.probes.pod.outages.outage_ledger import Ledger
from meshkit.probes.pod.outages.outage_notifications import Sender
from meshkit.probes.pod.outages.outage_storage import Ongoing
from meshkit.probes.pod.packet_trains import LONG_TRAIN, SHORT_TRAIN
from meshkit.probes.probe import Probe, group_labels
from meshkit.probes.sample import Series
from meshkit.probes.secret_references import SecretReference

START = 1_790_000_000.0 - 800
"""21 Sep 2026, 14:00:00 UTC. The other times in tests are seconds after it."""
WEBHOOK = Webhook(SecretReference("hook", "url"), "slack")
STEP_S = 5


def layers(*names, every_s=10.0, expect=()):
    pairs = [(here, there) for here in names for there in names if here != there]
    series = [Series(here, there, f"mesh-probe-{there}", layer) for here, there in pairs for layer in LAYERS]
    return [Probe(str(each), each, TcpTarget("192.0.2.1", 443), every_s, expect=expect) for each in series]


def target(name, source="aks", every_s=10.0, expect=()):
    series = Series(source, name, name, "http")
    return Probe(str(series), series, TcpTarget(f"{name}.shop.svc", 80), every_s, expect=expect)


@dataclass
class Fault:
    """Changes the probes that have all of ``names`` in their series, whenever ``hits`` returns True."""

    began: float
    ended: float = math.inf
    names: tuple = ()
    reason: str = "timeout_connect"
    result: dict = field(default_factory=dict)
    hits: object = lambda: True

    def applies(self, series, at):
        return self.began <= at < self.ended and all(name in str(series) for name in self.names) and self.hits()


@dataclass
class BadLink:
    """Loses a share of the packets in each direction, or the large ones. Trains and probes both notice that."""

    began: float
    ended: float = math.inf
    loss: float = 0.0
    drops_large: bool = False
    seed: int = 1

    def __post_init__(self):
        self._random = Random(self.seed)

    def count_lost(self, packets):
        return sum(self._random.random() < self.loss for _ in range(packets))

    def change(self, series, result):
        """Return a probe's result. It times out after two losses, and only the network's probes report one."""
        if series.probe not in LAYERS:
            return result
        if self.drops_large and series.probe != NETWORK:
            return result._replace(reason="timeout_tls")
        if not self.count_lost(2 if series.probe == NETWORK else 8):
            return result
        if self.count_lost(2):
            return result._replace(reason="timeout_connect")
        if series.probe == NETWORK:
            return result._replace(is_resent=True)
        return result._replace(latency_s=1.0, is_from_kernel=False)


class Simulation:
    """The agents of all sources of some probes. With a ``link``, they also send trains of packets."""

    def __init__(self, probes, *faults, webhook=WEBHOOK, link=None):
        self.faults = faults
        self.link = link
        self.packets = 0
        self._scores = defaultdict(LossScore)
        self._trains_due = defaultdict(float)
        self.webhook = webhook
        self.now = 0
        self.past = []
        self.states = []
        self._running = []
        self.ledgers = {each.series.source: Ledger(Ongoing(START), (), self._get_time) for each in probes}
        self.set_schedule(probes)

    def set_schedule(self, probes):
        self.probes = probes
        for name, ledger in self.ledgers.items():
            ledger.recorder.set_schedule({each.series: [each] for each in probes if each.series.source == name}, [])

    def run(self, until):
        while self.now < until:
            self._running += [each for probe in self.probes for each in self._start(probe)]
            self.now += STEP_S
            self._running.sort(key=lambda each: each[1].ended)
            while self._running and self._running[0][1].ended <= self._get_time():
                series, probe = self._running.pop(0)
                self.ledgers[series.source].recorder.add(series, probe)
                if self.link and (series.probe, probe.reason) == (NETWORK, "ok"):
                    self._send_train(series, probe.began)
            for name, ledger in self.ledgers.items():
                ledger.recorder.set_expectations(self.states)
                sender = Sender(name, "mesh", "--federation mesh", group_labels(self.probes))
                self.past += ledger.update(self.webhook, sender).as_json()
        return self

    def restart(self, after_s):
        self.now += after_s
        self._running = []
        for name, ledger in self.ledgers.items():
            stored = Ongoing.parse(json.loads(json.dumps(ledger.ongoing.as_json())), self._get_time())
            self.ledgers[name] = Ledger(stored, (), self._get_time)
        self.set_schedule(self.probes)
        return self

    @property
    def records(self):
        return Records.parse([*self.past, *(line for each in self.ledgers.values() for line in each.ongoing.as_json())])

    @property
    def outages(self):
        return find_outages(self.records)

    @property
    def summary(self):
        return [f"{outage_texts.format_paths(each.lowest)} {each.layer} {each.kind}" for each in self.outages]

    @property
    def lines(self):
        now = self._get_time()
        parts = [
            (outage_texts.describe(each, now, has_mesh=True), *outage_texts.list_details(each, now))
            for each in self.outages
        ]
        return [line for part in parts for line in part]

    @property
    def messages(self):
        return self.ledgers["aks"].notifier.waiting

    @property
    def titles(self):
        return [each.title for each in self.messages]

    def _get_time(self):
        return START + self.now

    def _send_train(self, series, began):
        if began < self._trains_due[series]:
            return
        self._trains_due[series] = began + TRAIN_PAUSE_S
        link = self.link if self.link.began <= began - START < self.link.ended else BadLink(0)
        count = PacketCount(began, SHORT_TRAIN, link.count_lost(SHORT_TRAIN), passes_large=not link.drops_large)
        if count.lost >= HEAVY_LOSS * SHORT_TRAIN:
            count = count._replace(passes_large=None)
        if (count.lost or self._scores[series].value) and not link.drops_large:
            # In 4.5 s with a round trip of 70 ms, TCP delivers about this many packets (Mathis et al., 1997).
            sent = min(LONG_TRAIN, round(64 * 1.2 / math.sqrt(link.loss or 1e-9)))
            count = count._replace(sent=sent, lost=count.lost + link.count_lost(sent - SHORT_TRAIN))
        self._scores[series].add(count)
        self.packets += count.sent
        self.ledgers[series.source].recorder.add(series, count)

    def _start(self, probe):
        at = self.now + (get_offset_s(probe) - self.now) % probe.interval_s
        while at < self.now + STEP_S:
            result = Observation(START + at, START + at + 0.07, "ok", latency_s=0.07, is_from_kernel=True)
            if fault := next((each for each in self.faults if each.applies(probe.series, at)), None):
                result = result._replace(reason=fault.reason, **fault.result)
            elif self.link and self.link.began <= at < self.link.ended:
                result = self.link.change(probe.series, result)
            if result.reason.startswith("timeout"):
                result = result._replace(ended=result.began + probe.timeout_s)
            yield probe.series, result
            at += probe.interval_s
