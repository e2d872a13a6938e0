"""Add to each grant when it was last used, from the records of the calling proxies.

A grant counts as unused only if the record of each proxy has been read, and no use of an unknown caller could have been
its own. Proxies report the pods that they may not read by address, so meshkit looks these up with the user's rights.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import cast

from meshkit.base.kubernetes import get_name
from meshkit.base.model.exposure import EVERYONE, Place
from meshkit.base.model.grants import Grant
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import SELECTOR
from meshkit.services.expose.pod.proxy_view import is_within
from meshkit.services.expose.pod.usage_record import OTHERS, PAGE, Usage
from meshkit.services.expose.requests.record_reader import Pod, find_pods
from meshkit.services.sites import junction_status
from meshkit.services.sites.pod.site_contract import JunctionStatus
from meshkit.services.sites.site_traffic import find_usage


@dataclass(frozen=True)
class Use:
    """A caller's last use as a Unix time. The namespace or the address is empty if it is unknown."""

    at: float
    namespace: str = ""
    address: str = ""


@dataclass(frozen=True)
class Record:
    """The uses of one import in all proxies. None since ``since`` is missing, unless that is None."""

    uses: Sequence[Use]
    since: float | None


def add_uses(context: Context, grants: Sequence[Grant]) -> list[Grant]:
    """Return the grants with their last uses. A proxy that can't be read leaves them unknown."""
    by_import = defaultdict[tuple[str, str], list[Grant]](list)
    for each in (each for each in grants if each.kind != "site"):
        by_import[each.proxies, each.exposure].append(each)
    names = {each.name: each.full_name for each in context.federation.services}
    places = {each.proxies: Place(*each.proxies.split("/")) for each in grants if each.proxies}
    calls = {text: partial(_read_records, context, place) for text, place in places.items()}
    records, _ = call_all(calls, proxy_status.TIMEOUT_S)
    junctions, _ = junction_status.read_all(context, {places[e.proxies].datacenter for e in grants if e.kind == "site"})

    def add(grant: Grant) -> Grant:
        if grant.kind == "site":
            return _add_site_use(context, grant, junctions.get(places[grant.proxies].datacenter))
        record = records.get(grant.proxies, {}).get(names.get(grant.exposure, ""))
        return evaluate(grant, by_import[grant.proxies, grant.exposure], record) if record else grant

    return list(map(add, grants))


def _add_site_use(context: Context, grant: Grant, page: JunctionStatus | None) -> Grant:
    exposure = next(each for each in context.federation.exposures if each.name == grant.exposure)
    usages = [find_usage(page, grant.source, exposure.get_key(port), is_calling=True) for port in exposure.ports]
    if last := max((each["used_at"] for each in usages if each), default=0.0):
        return replace(grant, last_used=last)
    return replace(grant, unused_since=page["started_at"]) if page and all(usages) else grant


def evaluate(grant: Grant, siblings: Sequence[Grant], record: Record) -> Grant:
    """Return a grant with its last use. ``siblings`` are all grants of the same import."""
    owners = [(use, _list_owners(use, siblings)) for use in record.uses]
    if times := [use.at for use, found in owners if found == [grant]]:
        return replace(grant, last_used=max(times))
    is_in_doubt = any(grant in found for _, found in owners)
    return grant if is_in_doubt else replace(grant, unused_since=record.since)


def _list_owners(use: Use, grants: Sequence[Grant]) -> list[Grant]:
    """Return the grants that a use may have needed. The most specific one counts if the caller is known."""
    ranges = [each for each in grants if each.kind == "range"]
    clusters = [each for each in grants if each.kind == "cluster"]
    if use.namespace:
        named = [each for each in grants if _get_caller(each) == use.namespace]
        # Proxies keep no address once they know the namespace.
        covering = [each for each in ranges if not use.address or is_within(use.address, [_get_caller(each)])]
        return named or [*covering, *clusters]
    if covering := [each for each in ranges if is_within(use.address, [_get_caller(each)])]:
        return covering
    return [each for each in grants if each.kind != "range" or not use.address]


def _get_caller(grant: Grant) -> str:
    return grant.source.partition("/")[2]


def _read_records(context: Context, place: Place) -> dict[str, Record]:
    """Return the records of a namespace's proxies by exposure."""
    names = map(get_name, context.kube[place.datacenter].list("Pod", place.namespace, selector=SELECTOR))
    calls = {name: partial(proxy_status.read_page, context, place, name, PAGE) for name in names}
    found, errors = call_all(calls, proxy_status.TIMEOUT_S / 2)
    pages = [cast("Mapping[str, Usage]", each["exposures"]) for each in found.values()]
    addresses = {address for page in pages for usage in page.values() for address in usage["addresses"]} - {OTHERS}
    pods = find_pods(context.kube[place.datacenter], addresses, _list_guests(context, place)) if addresses else {}
    records = {}
    for exposure in {name for page in pages for name in page}:
        usages = [page[exposure] for page in pages if exposure in page]
        is_complete = not errors and len(usages) == len(pages)
        uses = [use for each in usages for use in _list_uses(each, pods)]
        records[exposure] = Record(uses, max(each["since"] for each in usages) if is_complete else None)
    return records


def _list_guests(context: Context, place: Place) -> Collection[str]:
    called = (each for each in context.federation.exposures if place in each.callers)
    return sorted({name for each in called for name in each.allowed if name != EVERYONE})


def _list_uses(usage: Usage, pods: Mapping[str, Pod]) -> list[Use]:
    uses = [Use(at, namespace=name) for name, at in usage["namespaces"].items()]
    for address, at in usage["addresses"].items():
        pod = pods.get(address)
        is_same_pod = pod is not None and pod.started_at <= at  # a newer pod may have got the address
        uses.append(Use(at, pod.namespace if pod and is_same_pod else "", "" if address == OTHERS else address))
    return uses
