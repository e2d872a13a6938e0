"""Verify exposures up to their sites. A site that is offline causes only a note.

The hub's proxies send the requests of calling sites, as those of any namespace do. Then each site must answer through
its link, and report that it listens. A serving site must connect to its application before callers send a request.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.exposure import ExposedPort, Exposure, Place
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import exposure_verification
from meshkit.services.expose.exposure_verification import TIMEOUT_S, Answer
from meshkit.services.sites import junction_status
from meshkit.services.sites.junction_status import NOT_OFFERED, READY, suggest_listener
from meshkit.services.sites.pod.site_contract import ONLINE, JunctionStatus, Outcome, SiteReport, SiteStatus

TASK = "sites"


def verify(context: Context, exposed: Sequence[Exposure], *, all_members: bool = False) -> tuple[Answer, ...]:
    """Wait until each port answers each caller. Raise MeshkitError with the reason if one doesn't."""
    served = [each for each in exposed if not each.offer or _is_served(context, each)]
    if waiting := [each for each in exposed if each not in served]:
        exposure_verification.examine_isolation(context, exposure_verification.select_testable(context, waiting))
    answers = exposure_verification.verify(context, served, all_members=all_members)
    hubs = {str(site.place) for each in served for site in each.calling_sites}
    from_sites = (found for each in served for found in _follow_answers(context, each, answers))
    return *(each for each in answers if each.caller not in hubs), *from_sites


def _read_current(context: Context, exposure: Exposure, place: Place, *, are_calling: bool) -> JunctionStatus:
    """Return a junction's page, once the exposure's sites have its settings and have answered, or are offline."""
    names = exposure.list_calling_sites(place) if are_calling else exposure.list_serving_sites(place)
    keys = [] if are_calling else list(map(exposure.get_key, exposure.ports))
    pages = []

    def pending() -> str:
        pages.append(page := junction_status.read(context, place.datacenter, tested=names, keys=keys))
        if are_calling and page["denials"] is None:
            return "the junction has not read the denials yet"
        late = (name for name in names if (found := _find_online(page, name)) and not found["is_current"])
        return next((f"site {name} has not applied its settings yet" for name in late), "")

    context.wait(TASK, place.datacenter, pending, timeout_s=min(TIMEOUT_S, context.timeout_s))
    return pages[-1]


def _find_online(page: JunctionStatus, name: str) -> SiteStatus | None:
    found = page["sites"].get(name)
    return found if found and found["state"] == ONLINE else None


def _is_served(context: Context, exposure: Exposure) -> bool:
    """Return whether a site can serve. Raise MeshkitError if none can, although one is online."""
    states = {}
    for place in exposure.servers:
        page = _read_current(context, exposure, place, are_calling=False)
        for name in exposure.list_serving_sites(place):
            if status := _find_online(page, name):
                states[name] = junction_status.describe_offer(status, exposure.offer)
            else:
                context.observe(Note(f"site {name} is offline, and serves {exposure.hostname} once it connects"))
    errors = [_explain_offer(exposure, name, state) for name, state in states.items() if state != READY]
    if errors and READY not in states.values():
        raise errors[0]
    for error in errors:
        context.observe(Note(f"warning: {error.text}; {error.hint}"))
    return bool(states)


def _explain_offer(exposure: Exposure, site: str, state: str) -> MeshkitError:
    if state == NOT_OFFERED:
        hint = f"the exposure stays; on the site, restart meshkit site run with: --offer {exposure.offer}=HOST:PORT"
        return MeshkitError(f"site {site} doesn't offer {exposure.offer}", hint)
    hint = "start the application, or correct its address in --offer on the site; the exposure stays"
    return MeshkitError(f"site {site} can't connect to {exposure.offer}: {state}", hint)


def _follow_answers(context: Context, exposure: Exposure, answers: Sequence[Answer]) -> Iterator[Answer]:
    """Yield the answers that the hubs' proxies have got, for each site that listens."""
    for place in dict.fromkeys(each.place for each in exposure.calling_sites):
        own = {each.port: each for each in answers if (each.caller, each.name) == (str(place), exposure.dns_name)}
        if not own:
            continue
        page = _read_current(context, exposure, place, are_calling=True)
        for name in exposure.list_calling_sites(place):
            status = _find_online(page, name)
            if junction_status.is_denied(page, name, exposure):
                context.observe(Note(f"stays denied for {exposure.target}; list the rule: meshkit intentions", name))
            elif status and (report := status["report"]):
                for port in exposure.ports:
                    yield replace(own[port.port], caller=name, address=_get_address(name, report, exposure, port))
            else:
                context.observe(Note(f"site {name} is offline, and can call {exposure.hostname} once it connects"))


def _get_address(site: str, report: SiteReport, exposure: Exposure, port: ExposedPort) -> str:
    """Return where a site listens for a port, or raise MeshkitError."""
    found = report["listeners"].get(exposure.get_key(port)) or Outcome(address="any address", failure="not reported")
    if found["failure"]:
        raise MeshkitError(
            f"site {site} can't listen for {exposure.hostname}:{port.port} at {found['address']}: {found['failure']}",
            f"the exposure stays; {suggest_listener(exposure, port.port)}",
        )
    return found["address"]
