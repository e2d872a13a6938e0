"""Read the junctions' pages, and derive the states of sites from them. A site is never asked directly."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import cast
from urllib.parse import urlencode

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.kubernetes import get_name, is_ready, kubectl
from meshkit.base.model.exposure import SITES_NAMESPACE, Exposure, Place, Site, SiteEntry
from meshkit.base.model.federation import Federation
from meshkit.base.model.federation_state import SiteState
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.denials import Denial, get_site_caller
from meshkit.services.expose.pod.proxy_names import DENIED
from meshkit.services.sites.pod.site_contract import (
    JUNCTION,
    JUNCTION_SELECTOR,
    ONLINE,
    JunctionStatus,
    Outcome,
    SiteStatus,
)

NO_FILE = "no file"
UNKNOWN = "unknown"

READY = "ready"
NOT_OFFERED = "not offered"
NOT_EXPOSED = "not exposed"

Pages = Mapping[str, JunctionStatus]
"""The page of each junction that could be read, by datacenter."""


class NoJunctionError(UnreachableError):
    """A hub's cluster responds, but has no ready junction."""


def read(context: Context, hub: str, *, tested: Collection[str] = (), keys: Collection[str] = ()) -> JunctionStatus:
    """Return a junction's page, or raise MeshkitError. The ``tested`` sites first answer, and test these ports."""
    pods = context.kube[hub].list("Pod", SITES_NAMESPACE, selector=JUNCTION_SELECTOR)
    ready = [pod for pod in pods if is_ready(pod) and not pod["metadata"].get("deletionTimestamp")]
    if not ready:
        command = f"{kubectl(context.get_cluster(hub).context, SITES_NAMESPACE)} describe deployment/{JUNCTION}"
        hint = f"find the cause ({command}), or restore the junction: meshkit federate"
        raise NoJunctionError("the junction has no ready pod", hint, scope=hub)
    query = f"?{urlencode({'sites': ' '.join(tested), 'keys': ' '.join(keys)})}" if tested else ""
    page = proxy_status.read_page(context, Place(hub, SITES_NAMESPACE), get_name(ready[0]), f"/status{query}")
    return cast("JunctionStatus", page)


def read_all(context: Context, hubs: Iterable[str] | None = None) -> tuple[Pages, Mapping[str, MeshkitError]]:
    """Return the pages and the errors of these hubs (default: all). Leave out those that the context lacks."""
    known = [dc.name for dc in context.federation.hubs]
    names = known if hubs is None else [name for name in hubs if name in known]
    return call_all({name: partial(read, context, name) for name in names}, proxy_status.TIMEOUT_S)


def read_offered_port(context: Context, sites: Sequence[Site], offer: str) -> int:
    """Return the port with which the first of these sites has reported an offer, or raise UsageError."""
    pages, _ = read_all(context, (each.hub for each in sites))
    statuses = (pages[each.hub]["sites"].get(each.name) for each in sites if each.hub in pages)
    reports = [each["report"] for each in statuses if each and each["report"]]
    for report in reports:
        if (address := report["offers"].get(offer, {"address": ""})["address"]).isdigit():
            return int(address)
    if not reports:
        text = f"the port of {offer} is unknown, because site {sites[0].name} has not connected yet"
        raise UsageError(text, "start the site, or name the port at which callers reach it, such as --port 9100")
    known = ", ".join(sorted({name for each in reports for name in each["offers"]})) or "nothing"
    hint = f"correct the name, or restart meshkit site run on the site with: --offer {offer}=HOST:PORT"
    raise UsageError(f"site {sites[0].name} doesn't offer {offer}; it offers {known}", hint)


def read_states(context: Context) -> tuple[SiteState, ...]:
    """Return the state of each site."""
    pages, errors = read_all(context)
    return tuple(_describe(context.federation, each, pages, errors) for each in context.federation.sites)


def _describe(federation: Federation, entry: SiteEntry, pages: Pages, errors: Mapping[str, MeshkitError]) -> SiteState:
    status = pages[entry.hub]["sites"].get(entry.name) if entry.hub in pages else None
    unlisted = UNKNOWN if entry.key_id else NO_FILE
    state = status["state"] if status else unlisted
    error = ""
    if entry.hub in errors:
        error = errors[entry.hub].text
    elif state == UNKNOWN:
        error = "the junction doesn't list the site" if entry.hub in pages else "this command doesn't read its hub"
    called = [each for each in federation.exposures if entry.site in each.calling_sites]
    exposed = {each.offer for each in federation.exposures if entry.site in each.serving_sites}
    offered = status["report"]["offers"] if status and status["report"] else {}
    offers = {name: describe_offer(status, name) if state == ONLINE else state for name in exposed}
    return SiteState(
        entry.name,
        entry.hub,
        state,
        since=status["since"] or None if status else None,
        version=status["report"]["meshkit"] if status and status["report"] else "",
        imports=dict(pair for each in called for pair in _list_imports(each, status)),
        import_failures=dict(
            pair for each in called for pair in _list_failures(each, entry.name, pages.get(entry.hub))
        ),
        offers=dict(sorted((dict.fromkeys(offered, NOT_EXPOSED) | offers).items())),
        error=error if state == UNKNOWN else "",
    )


def _list_imports(exposure: Exposure, status: SiteStatus | None) -> Iterator[tuple[str, str]]:
    for port in exposure.ports:
        found = _get_listeners(status).get(exposure.get_key(port))
        yield f"{exposure.hostname}:{port.port}", found["address"] if found and not found["failure"] else ""


def _list_failures(exposure: Exposure, site: str, page: JunctionStatus | None) -> Iterator[tuple[str, str]]:
    if not page:
        return
    for port in exposure.ports:
        found = _get_listeners(page["sites"].get(site)).get(exposure.get_key(port))
        if failure := DENIED if is_denied(page, site, exposure) else found and found["failure"]:
            yield f"{exposure.hostname}:{port.port}", failure


def _get_listeners(status: SiteStatus | None) -> Mapping[str, Outcome]:
    return status["report"]["listeners"] if status and status["report"] and status["state"] == ONLINE else {}


def is_denied(page: JunctionStatus, site: str, exposure: Exposure) -> bool:
    """Return whether a junction applies a denial that keeps a site from an exposure."""
    return any(Denial(*each).matches(get_site_caller(site), exposure.target) for each in page["denials"] or ())


def describe_offer(status: SiteStatus | None, offer: str) -> str:
    """Return READY, NOT_OFFERED, or why a site that is online can't connect to an offer."""
    found = status["report"]["offers"].get(offer) if status and status["report"] else None
    return found["failure"] or READY if found else NOT_OFFERED


def suggest_listener(exposure: Exposure, port: int) -> str:
    """Return the hint for an import whose address or name is taken on a site."""
    option = f"--listen {exposure.hostname}:{port}=PORT"
    return f"free the address or the name, or on a machine, restart meshkit site run with: {option}"
