"""Create the table of access, and the view that confirms a denial or its end.

The table has the texts of ``meshkit intentions``. Each row links to the confirmation of the rule that reverses it. If
no rule can single out the row's caller, the row has the command that removes its grant instead.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from urllib.parse import urlencode

from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.grants import Grant
from meshkit.mesh.consul.config_entries import ANY, DEFAULT_DENY, Intention, find_matching_intention
from meshkit.report import access_output
from meshkit.report.formatting import count
from meshkit.report.html.markup import Content, Markup, badge, facts, join, section, sign, table, tag
from meshkit.ui.background_jobs import AppliedRule, Job
from meshkit.ui.cluster_readers import AccessTable
from meshkit.ui.views.view_parts import action, clock, command, fix, heading, is_running, link_view, progress, view

SECTION = "/services"
MAX_ROWS = 200
DEPENDS = "depends on the request"
SIGNS = {"allow": "✔", "unknown": "?"}

Rules = Sequence[Intention] | str
"""Intentions, or the reason why they can't be read."""


def list_access(found: AccessTable | str, find: str = "") -> Markup | None:
    """Return the rows that contain all words of ``find``. ``found`` is a text while there is no table."""
    if isinstance(found, str):
        return section("Access", tag("p", found, class_="card notice"))
    words = find.lower().split()
    rows = [each for each in found.grants if all(word in _get_text(each) for word in words)]
    field = tag("input", type="search", name="find", value=find, placeholder="Filter by name", aria_label="filter rows")
    total = count(len(found.grants), "row")
    summary = tag("small", f"{len(rows):,} of {total}" if words else total, role="status")
    more = fix(f"Filter these rows, or list all {len(rows):,}: meshkit intentions") if len(rows) > MAX_ROWS else None
    return section(
        "Access",
        tag("div", field, summary, class_="filter"),
        [tag("p", sign("?"), f" {note}") for note in found.notes],
        _create_table(rows[:MAX_ROWS], has_actions=True),
        more,
    )


def choose_change(grant: Grant) -> Intention | None:
    """Return the arguments of the ``allow`` or ``deny`` that reverses a row, or None if neither can."""
    names = grant.source, grant.destination
    if grant.action == "permissions" or names == (DEFAULT_DENY.source, DEFAULT_DENY.destination):
        return None
    if grant.kind in ("sidecar", "denial"):
        return Intention(*names, "deny" if grant.is_open else "allow")
    if not grant.is_open:  # the denial may have other names than the row, such as '*'
        match shlex.split(grant.undo):
            case ["meshkit", "allow", source, destination]:
                return Intention(source, destination, "allow")
        return None
    if grant.proxies.endswith(f"/{SHARED_NAMESPACE}"):
        can_deny = grant.kind in ("caller", "namespace") and grant.source != grant.proxies
    else:
        can_deny = grant.kind == "site" or grant.source == grant.proxies
    return Intention(*names, "deny") if can_deny else None


def link_change(wanted: Intention) -> Markup:
    """Return a button that opens the confirmation of a rule."""
    path = f"/intention/{wanted.action}/{wanted.source}/{wanted.destination}"
    if "/" in wanted.source + wanted.destination:
        query = urlencode({"source": wanted.source, "destination": wanted.destination}, safe="/*")
        path = f"/intention/{wanted.action}?{query}"
    title = f"{wanted.action} {wanted.source} to {wanted.destination}"
    return tag("a", wanted.action, href=path, title=title, class_="button")


def confirm_intention(wanted: Intention, intentions: Rules, control: Content) -> Markup:
    """Return the view that confirms an intention for sidecars. ``control`` is from ``create_control``."""
    names = wanted.source, wanted.destination
    current = (
        intentions if isinstance(intentions, str) else format_intention(find_matching_intention(intentions, *names))
    )
    change = facts({"current intention": current, "new intention": format_intention(wanted)})
    verb = "Allow" if wanted.action == "allow" else "Deny"
    title = f"{verb} connections from {name_service(wanted.source)} to {name_service(wanted.destination)}"
    return view(
        title,
        SECTION,
        heading(title, "This applies to new connections in all datacenters."),
        tag("div", change, control, class_="card notice"),
        link_view("Back to Services", SECTION),
    )


def confirm_denial(wanted: Intention, found: AccessTable | str, control: Content) -> Markup:
    """Return the view that confirms a denial or its end, with the Service's current rows."""
    caller = "all callers" if wanted.source == ANY else wanted.source
    service = "all Services" if wanted.destination == ANY else wanted.destination
    if wanted.action == "deny":
        title = f"Deny {caller} access to {service}"
        text = "This applies in all clusters, and ends the open connections."
    else:
        title = f"Lift the denial of {caller} for {service}"
        text = "This applies in all clusters. It restores only the access that a grant allows."
    if isinstance(found, str):
        current = tag("p", found, class_="card notice")
    else:
        rows = [each for each in found.grants if _is_concerned(each, wanted)]
        current = _create_table(rows[:MAX_ROWS], has_actions=False)
    return view(
        title,
        SECTION,
        heading(title, text),
        tag("div", control, class_="card notice"),
        link_view("Back to Services", SECTION),
        section("Access", current),
    )


def create_control(wanted: Intention, job: Job | None, now: float, *, allow_changes: bool) -> Markup:
    """Return the equivalent command, the progress or result of the last change, and the button that applies a rule."""
    button = action(
        "Apply",
        f"/api/{wanted.action}",
        primary=True,
        is_busy=is_running(job),
        source=wanted.source,
        destination=wanted.destination,
    )
    hint = tag("p", "To change access on this page, start it with meshkit ui --allow-changes.", class_="soft")
    result: Content = None
    if job and (not job.ended or job.error):
        result = progress(job, now, "waiting until all datacenters apply the change")
    elif job and job.result.wanted == wanted:
        result = _describe_result(job.result, job.ended)
    return join(
        command(shlex.join(["meshkit", wanted.action, wanted.source, wanted.destination])),
        result,
        button if allow_changes else hint,
    )


def format_intention(rule: Intention | None) -> str:
    """Return an intention as text."""
    if rule is None:
        return "none, so the default policy applies"
    verdict = DEPENDS if rule.action == "permissions" else rule.action
    return f"{name_service(rule.source)} → {name_service(rule.destination)}: {verdict}"


def name_service(service: str) -> str:
    """Return a service's name, with words for ``*``."""
    return "all services" if service == ANY else service


def _describe_result(applied: AppliedRule, at: float) -> Markup:
    lines = [tag("p", line) for line in (applied.text, *applied.notes)]
    return tag("div", badge("✔", f"applied in all datacenters at {clock(at)}"), lines, class_="card found")


def _is_concerned(grant: Grant, wanted: Intention) -> bool:
    """Return whether a row has the caller and the Service of a rule, or uses that caller's proxies."""
    is_service = wanted.destination in (ANY, grant.destination) or wanted.destination.endswith(f"/{grant.destination}")
    return grant.kind != "sidecar" and is_service and wanted.source in (ANY, grant.source, grant.proxies)


def _get_text(grant: Grant) -> str:
    return " ".join((*access_output.as_row(grant), grant.hostname)).lower()


def _create_table(grants: Sequence[Grant], *, has_actions: bool) -> Markup:
    columns = (*access_output.COLUMNS, "change") if has_actions else access_output.COLUMNS
    rows = [[*_create_cells(each), _create_action(each)] if has_actions else _create_cells(each) for each in grants]
    return table(columns, rows, shown=len(rows))


def _create_cells(grant: Grant) -> list[Content]:
    cells: dict[str, Content] = dict(zip(access_output.COLUMNS, access_output.as_row(grant), strict=True))
    if grant.hostname:
        cells["destination"] = [grant.destination, tag("small", f"as {grant.hostname}")]
    if grant.action in SIGNS:
        cells["action"] = [sign(SIGNS[grant.action]), f" {grant.action}"]
    elif not grant.is_open:
        cells["action"] = tag("b", grant.action)
    return list(cells.values())


def _create_action(grant: Grant) -> Markup | None:
    if wanted := choose_change(grant):
        return link_change(wanted)
    return command(grant.undo) if grant.undo else None
