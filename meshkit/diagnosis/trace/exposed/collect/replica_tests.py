"""Let the proxies at both ends open test connections to each replica on a path.

Connections to the other cluster pass a NAT, which may give a node only 64 ports and hold each for two minutes. So
each replica gets many connections from its own cluster, and the proxies share a few that cross the link.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.thresholds import is_lossy
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, list_manifests
from meshkit.diagnosis.trace.exposed import connection_legs
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import STEP_S
from meshkit.diagnosis.trace.exposed.connection_legs import Entry, Leg
from meshkit.diagnosis.trace.exposed.exposed_evidence import HOP_TESTS, ExposedEvidence, Proxies
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, probe_service
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import status_page
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.status_page import CALLING, SERVING, Series
from meshkit.services.expose.requests.recorded_requests import BETWEEN, SLOW

ENTRIES = {
    CALLING: {
        "proxies": Entry.CALLING_PROXY,
        "gateways": Entry.SOURCE_GATEWAY,
        "through": Entry.WHOLE_PATH,
        "back": Entry.LINK,
    },
    SERVING: {
        "proxies": Entry.SERVING_PROXY,
        "gateways": Entry.DESTINATION_GATEWAY,
        "back": Entry.RETURN,
        "pods": Entry.APPLICATION,
    },
}
ROUND_TRIPS = 2
"""The round trips between the clusters until a crossing test connection has its answer."""


class Crossing(NamedTuple):
    """The connections of one round that leave their cluster, for all proxies together.

    ``through`` rises with the number of gateway pods, up to ``MAX_THROUGH``.
    """

    link: int = 0
    through: int = 0
    back: int = 0


USUAL = Crossing(link=connection_legs.ENOUGH_CROSSING, through=2)
DOUBTFUL = Crossing(link=8, through=2, back=6)
DEAD = Crossing(link=2, through=2, back=6)
"""The first round, and the second one after some faults, and after only failures. Other second rounds don't cross."""

UNDECIDED = Crossing(link=10)
"""More connections if only one has failed so far. That happens in 1 of 19 traces if a link resets a quarter of them."""

MAX_THROUGH = 4

Errors = dict[DataSource, MeshkitError]


def run(context: Context, evidence: ExposedEvidence) -> tuple[list[Leg], Errors]:
    """Return the legs of a path, and why some are missing. After any fault, test a second time."""
    errors: Errors = {}
    try:
        public = _read_public_addresses(context, evidence) if evidence.path.crosses else {}
    except MeshkitError as error:
        public = {}
        errors[DataSource(HOP_TESTS, part="to the gateways' public addresses")] = error
    tests = _Tests(context, evidence, public, errors)
    found = tests.run_round(USUAL, number=1)
    usable = connection_legs.keep_usable(found)
    crossing = _plan_second_round(evidence, usable)
    if any(crossing) or any(each.bad for each in usable):
        found += tests.run_round(_avoid_blocked_link(crossing, usable), number=2)
        usable = connection_legs.keep_usable(found)
        is_unconfirmed = connection_legs.has_link_resets(found) and not connection_legs.has_link_resets(usable)
        if connection_legs.has_lone_link_failure(usable) or (is_unconfirmed and any(crossing)):
            found += tests.run_round(_avoid_blocked_link(UNDECIDED, usable), number=2)
    return connection_legs.keep_usable(found), errors


def _plan_second_round(evidence: ExposedEvidence, first: connection_legs.Legs) -> Crossing:
    """Spend more ports only if the link may be at fault."""
    crossing = connection_legs.select(first, Entry.LINK, Entry.WHOLE_PATH)
    # The faults of these parts need crossing connections for comparison.
    ends = (connection_legs.select(first, Entry.SOURCE_GATEWAY), connection_legs.select(first, Entry.BALANCER))
    if connection_legs.is_dead(crossing):
        return DEAD
    if any(each.bad for each in crossing) or any(map(connection_legs.has_many_faults, ends)):
        return DOUBTFUL
    # The relays repeat what a reset between them has interrupted, so such a fault makes requests only slow.
    delayed = sum(each.weight for each in evidence.recent_requests if (each.outcome, each.stage) == (SLOW, BETWEEN))
    has_symptom = evidence.are_callers_failing or is_lossy(round(delayed), evidence.request_count)
    is_unexplained = has_symptom and not any(each.bad for each in first)
    return DOUBTFUL if crossing and is_unexplained else Crossing()


def _avoid_blocked_link(crossing: Crossing, first: connection_legs.Legs) -> Crossing:
    """Send all connections through the source's gateways if the proxies can't reach the public address themselves."""
    if connection_legs.select(first, Entry.LINK):
        return crossing
    return crossing._replace(link=0, through=crossing.through + crossing.link)


def _share(total: int, parts: int, position: int) -> int:
    """Return one of several nearly equal shares of a number. The first ones get the remainder."""
    return len(range(position, total, parts))


def _read_public_addresses(context: Context, evidence: ExposedEvidence) -> dict[str, str]:
    dc = context.get_cluster(evidence.path.caller.datacenter)
    found = context.kube[dc.name].get(Ref("ConfigMap", keeper_addresses.CONFIG_MAP, dc.namespace))
    return {name: str(address) for name, address in keeper_addresses.get_addresses(found or {}).items()}


@dataclass(frozen=True)
class _Tests:
    context: Context
    evidence: ExposedEvidence
    public: Mapping[str, str]
    errors: Errors

    def run_round(self, crossing: Crossing, *, number: int) -> list[Leg]:
        calls = {
            (role, pod): partial(self._read_page, role, pod, crossing)
            for role in ENTRIES
            for pod in self._list_origins(role)
        }
        pages, failed = call_all(calls, STEP_S)
        self.errors.update({DataSource(HOP_TESTS, part=f"from pod {pod}"): error for (_, pod), error in failed.items()})
        found = [pair for (role, pod), page in pages.items() for pair in self._parse(role, pod, page)]
        measured = (leg.rtt_s for leg, _ in found if leg.entry == Entry.LINK and leg.rtt_s)
        rtt_s = min(measured, default=self.evidence.rtt_s)
        return [replace(_weigh_delays(leg, series, rtt_s), round=number) for leg, series in found]

    def _get_side(self, role: str) -> Proxies:
        return self.evidence.source if role == CALLING else self.evidence.destination

    def _list_origins(self, role: str) -> list[str]:
        side = self._get_side(role)
        return sorted({*side.serving, *side.withdrawn})

    def _read_page(self, role: str, pod: str, crossing: Crossing) -> Json:
        path = self.evidence.path
        place = self._get_side(role).place
        ready = filter(is_ready, self.evidence.gateway_pods.get(place.datacenter, ()))
        addresses = [f"{get_value(each, 'status.podIP')}:{GATEWAY_CONTAINER_PORT}" for each in ready]
        origins = self._list_origins(role)
        position = origins.index(pod)
        query = {
            "key": path.key,
            "side": role,
            "datacenter": path.server.datacenter,
            "origin": path.caller.datacenter,
            "probe": probe_service(path.caller.datacenter),
            "inside": str(math.ceil(connection_legs.ENOUGH / len(origins))),
        }
        if role == CALLING:
            query["gateways"] = ",".join(addresses)
            query["through"] = ",".join(map(str, _count_through(crossing, len(addresses), len(origins), position)))
            query["back"] = self.public.get(path.server.datacenter, "")
            query["across"] = str(_share(crossing.link, len(origins), position))
        else:
            query["gateways"] = ",".join(filter(None, (*addresses, self.public.get(path.server.datacenter))))
            query["back"] = self.public.get(path.caller.datacenter, "")
            query["across"] = str(_share(crossing.back, len(origins), position))
        given = {name: value for name, value in query.items() if value}
        return proxy_status.read_page(self.context, place, pod, f"{status_page.HOPS_PAGE}?{urlencode(given)}")

    def _parse(self, role: str, origin: str, page: Json) -> Iterator[tuple[Leg, Series]]:
        side = self._get_side(role)
        pods = [*list_manifests(side.pods), *self.evidence.gateway_pods.get(side.place.datacenter, ())]
        pods += self.evidence.application.pods if role == SERVING else ()
        names = {get_value(pod, "status.podIP"): get_name(pod) for pod in pods}
        for group in ENTRIES[role]:
            for address, series in page.get(group, {}).items():
                is_own_balancer = role == SERVING and address == self.public.get(side.place.datacenter)
                entry = Entry.BALANCER if is_own_balancer else ENTRIES[role][group]
                target = names.get(address.rpartition(":")[0], address)
                yield Leg.parse(entry, series, origin=origin, target=target), series


def _count_through(crossing: Crossing, gateways: int, origins: int, position: int) -> list[int]:
    """Return how many connections one proxy opens through each gateway pod. Proxies and gateways take turns."""
    total = max(crossing.through, min(gateways, MAX_THROUGH)) if crossing.through else 0
    own_turns = range(position, total, origins)
    return [sum(turn % gateways == gateway for turn in own_turns) for gateway in range(gateways)]


def _weigh_delays(leg: Leg, series: Series, rtt_s: float) -> Leg:
    if leg.entry == Entry.APPLICATION:  # the tests themselves can fill a short listen queue
        return replace(
            leg, faults={fault: number for fault, number in leg.faults.items() if fault not in connection_legs.DELAYS}
        )
    network_s = ROUND_TRIPS * rtt_s if leg.entry in connection_legs.CROSSING else 0
    slow = connection_legs.count_slow([max(took_s - network_s, 0) for took_s in series["times_s"]])
    return replace(leg, faults={**leg.faults, connection_legs.SLOW: slow}) if slow else leg
