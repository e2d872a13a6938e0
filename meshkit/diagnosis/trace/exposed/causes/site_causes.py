"""Detect problems between a hub's proxies and its sites, from the junction's page.

To the proxies, a serving site that is offline and one whose application refuses look the same. A calling site that is
offline is a problem only in a trace from that site, because laptops and stores switch off.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence, Proxies
from meshkit.services.expose.pod.denials import Denial, get_site_caller
from meshkit.services.expose.pod.proxy_names import REFUSED
from meshkit.services.sites.junction_status import NOT_OFFERED, READY, NoJunctionError, describe_offer, suggest_listener
from meshkit.services.sites.pod.site_contract import JUNCTION, OFFLINE, ONLINE, UNTESTED, JunctionStatus

SITES = Causes[ExposedEvidence]("service")
CALLING: Hop = "source sidecar"
SYMPTOM = "calls go to another site; without one, requests get HTTP status 503 and TCP connections are reset"


def _get_page(side: Proxies) -> JunctionStatus | None:
    return None if isinstance(side.junction, NoJunctionError) else side.junction


def list_online(side: Proxies, names: Sequence[str]) -> list[str]:
    """Return those of these sites that have a link to a hub's junction."""
    page = _get_page(side)
    return [name for name in names if page and name in page["sites"] and page["sites"][name]["state"] == ONLINE]


def _list_states(evidence: ExposedEvidence) -> dict[str, str]:
    """Return OFFLINE or the result of ``describe_offer`` for each serving site, if the junction can be read."""
    page = _get_page(evidence.destination)
    if not page:
        return {}
    states = {}
    for name in evidence.path.serving_sites:
        status = page["sites"].get(name)
        is_online = status and status["state"] == ONLINE
        states[name] = describe_offer(status, evidence.path.exposure.offer) if is_online else OFFLINE
    return states


def is_unserved(evidence: ExposedEvidence) -> bool:
    """Return whether sites serve a path, and none of them can."""
    if evidence.path.serving_sites and isinstance(evidence.destination.junction, NoJunctionError):
        return True
    states = _list_states(evidence).values()
    return bool(states) and READY not in states and UNTESTED not in states


def is_effect(evidence: ExposedEvidence, finding: Finding) -> bool:
    """Return whether a finding blames the junction's pod for what the sites behind it cause."""
    return finding.hop == "service" and finding.code not in (each.code for each in SITES) and is_unserved(evidence)


def _report(evidence: ExposedEvidence, text: str, **names: str) -> Problem:
    """Return a problem of a serving site. It is only a warning while another site serves the callers."""
    if evidence.is_elsewhere or not is_unserved(evidence):
        return Problem(f"{text}; callers use another site", severity="warning", names=names)
    return Problem(text, names=names)


def _describe_absence(page: JunctionStatus | None, name: str) -> str:
    status = page["sites"].get(name) if page else None
    if not page or not status:
        return f"site {name} has no file yet"
    at = f"{datetime.fromtimestamp(status['since'] or page['started_at'], UTC):%Y-%m-%d %H:%M:%S} UTC"
    return (
        f"site {name} has been offline since {at}"
        if status["since"]
        else f"site {name} is offline, at least since {at}"
    )


@SITES.add(
    "junction_not_ready",
    "the junction of a hub has no ready pod",
    symptom="the hub's sites can neither call nor serve",
    evidence="Kubernetes lists no ready pod of the junction",
    fix=f"find the cause ({{kubectl}} describe deployment/{JUNCTION}), or restore the junction: meshkit federate",
    is_about_callers=True,
)
def _detect_no_junction(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    if path.serving_sites and isinstance(evidence.destination.junction, NoJunctionError):
        yield _report(evidence, f"the junction in {path.server.datacenter} has no ready pod")
    elif isinstance(evidence.source.junction, NoJunctionError):
        yield Problem(f"the junction in {path.caller.datacenter} has no ready pod", hop=CALLING)


@SITES.add(
    "site_offline",
    "a site has no connection to its hub",
    symptom=SYMPTOM,
    evidence="the hub's junction has no link to the site, or the link doesn't answer",
    fix="start meshkit site run on the site, and read its output. The site must reach the hub's mesh gateway",
    is_about_callers=True,
)
def _detect_offline(evidence: ExposedEvidence) -> Problems:
    def choose_fix(page: JunctionStatus | None, name: str) -> str:
        return "" if page and name in page["sites"] else f"write the site's file: meshkit site add {name}"

    name = evidence.path.site
    page = _get_page(evidence.source)
    if name and page and not list_online(evidence.source, [name]):
        yield Problem(_describe_absence(page, name), hop=CALLING, fix=choose_fix(page, name))
    page = _get_page(evidence.destination)
    for name, state in _list_states(evidence).items():
        if state == OFFLINE:
            yield replace(_report(evidence, _describe_absence(page, name)), fix=choose_fix(page, name))


@SITES.add(
    "site_lacks_offer",
    "a site doesn't offer what an exposure names",
    symptom=SYMPTOM,
    evidence="the site is online, and reports no offer with this name",
    fix="on the site, restart meshkit site run with: --offer {offer}=HOST:PORT",
    is_about_callers=True,
)
def _detect_missing_offer(evidence: ExposedEvidence) -> Problems:
    offer = evidence.path.exposure.offer
    for name, state in _list_states(evidence).items():
        if state == NOT_OFFERED:
            yield _report(evidence, f"site {name} is online, but doesn't offer {offer}", offer=offer)


@SITES.add(
    "site_application_refuses",
    "a site is online, but can't connect to its application",
    symptom=SYMPTOM,
    evidence="the site reports that its own connection to the offered address is refused or fails",
    fix="on the site, start the application, or correct its address in --offer {offer}=HOST:PORT",
    is_about_callers=True,
)
def _detect_failing_offer(evidence: ExposedEvidence) -> Problems:
    offer = evidence.path.exposure.offer
    for name, state in _list_states(evidence).items():
        if state not in (READY, OFFLINE, NOT_OFFERED, UNTESTED):
            what = "refuses connections" if state == REFUSED else f"is unreachable from there ({state})"
            yield _report(evidence, f"site {name} is online, but its application {offer} {what}", offer=offer)


@SITES.add(
    "site_cannot_listen",
    "a site can't open the address of an import",
    hop=CALLING,
    symptom="calls on the site are refused, or reach another program",
    evidence="the site reports that it can't listen, or can't create the Service in its cluster",
    fix="free the address or the name, or on a machine, restart meshkit site run with: --listen NAME=PORT",
    is_about_callers=True,
)
def _detect_closed_listener(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    page = _get_page(evidence.source)
    for name in [path.site] if path.site else path.exposure.list_calling_sites(path.caller):
        status = page["sites"].get(name) if page else None
        report = status["report"] if status and status["state"] == ONLINE else None
        if report and (found := report["listeners"].get(path.key)) and found["failure"]:
            yield Problem(
                f"site {name} can't listen for {path.address} at {found['address']}: {found['failure']}",
                fix=suggest_listener(path.exposure, path.port.port),
                severity=None if path.site else "warning",
            )


@SITES.add(
    "site_denied",
    "a user has denied a site the exposed Service",
    hop=CALLING,
    symptom="the site's connections are reset",
    evidence="the hub's junction applies a denial that names the site",
    fix="lift the denial if it is wrong: meshkit allow {site} {service}",
    is_about_callers=True,
)
def _detect_denial(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    page = _get_page(evidence.source)
    if not page or not path.site:
        return
    for denial in (Denial(*each) for each in page["denials"] or ()):
        if denial.caller == get_site_caller(path.site) and denial.matches(denial.caller, path.exposure.target):
            names = {"site": path.site, "service": denial.service}
            yield Problem(f"site {path.site} is denied access to {path.address}", names=names)
