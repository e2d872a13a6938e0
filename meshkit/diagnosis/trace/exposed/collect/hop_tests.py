"""Let the proxies at both ends open test connections to each replica on a path."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.pod import gateways
from meshkit.clusters.backends.base.kube import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import DataSource, list_manifests
from meshkit.diagnosis.trace.exposed import legs
from meshkit.diagnosis.trace.exposed.collect.steps import STEP_S
from meshkit.diagnosis.trace.exposed.evidence import HOP_TESTS, ExposedEvidence, Proxies
from meshkit.diagnosis.trace.exposed.legs import Entry, Leg
from meshkit.mesh.consul.names import GATEWAY_CONTAINER_PORT
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import hop_results
from meshkit.services.expose.pod.hop_results import CALLING, SERVING, Series
from meshkit.services.expose.pod.view import Json

ENTRIES = {
    CALLING: {"proxies": Entry.CALLING_PROXY, "gateways": Entry.SOURCE_GATEWAY, "public": Entry.LINK},
    SERVING: {
        "proxies": Entry.SERVING_PROXY,
        "gateways": Entry.DESTINATION_GATEWAY,
        "public": Entry.BALANCER,
        "back": Entry.RETURN,
        "pods": Entry.APPLICATION,
    },
}
ROUND_TRIPS = {Entry.SOURCE_GATEWAY: 2, Entry.LINK: 2, Entry.RETURN: 4}
"""The round trips between the clusters until a test connection has its answer."""

Errors = dict[DataSource, MeshkitError]


def run(context: Context, evidence: ExposedEvidence) -> tuple[list[Leg], Errors]:
    """Return the legs of a path, and why some are missing. After any fault, test a second time."""
    errors: Errors = {}
    try:
        public = _read_public_addresses(context, evidence) if evidence.path.crosses else {}
    except MeshkitError as error:
        public = {}
        errors[DataSource(f"{HOP_TESTS} to the gateways' public addresses")] = error
    tests = _Tests(context, evidence, public, errors)
    found = tests.run_round()
    if any(each.bad for each in legs.keep_usable(found)):
        found += [replace(each, round=2) for each in tests.run_round()]
    return legs.keep_usable(found), errors


def _read_public_addresses(context: Context, evidence: ExposedEvidence) -> dict[str, str]:
    dc = context.get_cluster(evidence.path.caller.datacenter)
    found = context.kube[dc.name].get(Ref("ConfigMap", gateways.CONFIG_MAP, dc.namespace))
    return {name: str(address) for name, address in gateways.get_addresses(found or {}).items()}


@dataclass(frozen=True)
class _Tests:
    context: Context
    evidence: ExposedEvidence
    public: Mapping[str, str]
    errors: Errors

    def run_round(self) -> list[Leg]:
        calls = {
            (role, pod): partial(self._read_page, role, pod) for role in ENTRIES for pod in self._list_origins(role)
        }
        pages, failed = call_all(calls, STEP_S)
        self.errors.update({DataSource(f"{HOP_TESTS} from pod {pod}"): error for (_, pod), error in failed.items()})
        found = [pair for (role, pod), page in pages.items() for pair in self._parse(role, pod, page)]
        measured = (leg.rtt_s for leg, _ in found if leg.entry == Entry.LINK and leg.rtt_s)
        rtt_s = min(measured, default=self.evidence.rtt_s)
        return [_weigh_delays(leg, series, rtt_s) for leg, series in found]

    def _get_side(self, role: str) -> Proxies:
        return self.evidence.source if role == CALLING else self.evidence.destination

    def _list_origins(self, role: str) -> list[str]:
        side = self._get_side(role)
        return sorted({*side.serving, *side.withdrawn})

    def _read_page(self, role: str, pod: str) -> Json:
        path = self.evidence.path
        place = self._get_side(role).place
        ready = filter(is_ready, self.evidence.gateway_pods.get(place.datacenter, ()))
        addresses = [f"{get_value(each, 'status.podIP')}:{GATEWAY_CONTAINER_PORT}" for each in ready]
        query = {
            "key": path.key,
            "side": role,
            "datacenter": path.server.datacenter,
            "count": math.ceil(legs.ENOUGH / len(self._list_origins(role))),
            "gateways": ",".join(filter(None, (*addresses, self.public.get(path.server.datacenter)))),
            "back": self.public.get(path.caller.datacenter) if role == SERVING else "",
        }
        given = {name: value for name, value in query.items() if value}
        return proxy_status.read_page(self.context, place, pod, f"{hop_results.PAGE}?{urlencode(given)}")

    def _parse(self, role: str, origin: str, page: Json) -> Iterator[tuple[Leg, Series]]:
        side = self._get_side(role)
        pods = [*list_manifests(side.pods), *self.evidence.gateway_pods.get(side.place.datacenter, ())]
        pods += self.evidence.application.pods if role == SERVING else ()
        names = {get_value(pod, "status.podIP"): get_name(pod) for pod in pods}
        for group in ENTRIES[role]:
            for address, series in page.get(group, {}).items():
                is_public = address == self.public.get(self.evidence.path.server.datacenter)
                entry = ENTRIES[role]["public" if is_public else group]
                target = names.get(address.rpartition(":")[0], address)
                yield Leg.parse(entry, series, origin=origin, target=target), series


def _weigh_delays(leg: Leg, series: Series, rtt_s: float) -> Leg:
    if leg.entry == Entry.APPLICATION:  # the tests themselves can fill a short listen queue
        return replace(leg, faults={fault: number for fault, number in leg.faults.items() if fault not in legs.DELAYS})
    network_s = ROUND_TRIPS.get(leg.entry, 0) * rtt_s
    slow = legs.count_slow([max(took_s - network_s, 0) for took_s in series["times_s"]])
    return replace(leg, faults={**leg.faults, legs.SLOW: slow}) if slow else leg
